-- Sets the TTLs of locks that their owners still hold, in any slots of one node of a cluster. No
-- key is declared, since declared keys must share a slot. A TTL is only shortened on request, as in
-- renew.lua.
--
-- KEYS[i]          none
-- ARGV[3i - 2]     lock      string: the owner
-- ARGV[3i - 1]     owner     the expected holder
-- ARGV[3i]         lease_ms  the minimum TTL; if negative, the TTL is set to exactly -lease_ms,
--                            even if that shortens it
--
-- Returns one code for each lock, in order:
--         1  renewed
--         2  nobody holds it
--         3  another owner holds it
--         4  the key holds another type
--         5  the node cannot read the key: it does not serve the slot, or not all of it
--         6  renewed, and the TTL is over a second longer than the lease

local RENEWED, GONE, TAKEN, FOREIGN, ELSEWHERE, RENEWED_FOR_LONGER = 1, 2, 3, 4, 5, 6
local SURPLUS_MS = 1000

local codes = {}
for i = 1, #ARGV / 3 do
  local lock, owner, lease_ms = ARGV[3 * i - 2], ARGV[3 * i - 1], tonumber(ARGV[3 * i])
  local holder = redis.pcall('GET', lock)
  if type(holder) == 'table' then
    codes[i] = string.sub(holder.err, 1, 9) == 'WRONGTYPE' and FOREIGN or ELSEWHERE
  elseif not holder then
    codes[i] = GONE
  elseif holder ~= owner then
    codes[i] = TAKEN
  else
    -- Write even if the TTL is unchanged: a server that refuses writes must not confirm a renewal.
    local ttl_ms = redis.call('PTTL', lock)
    local reply = redis.pcall('PEXPIRE', lock, lease_ms < 0 and -lease_ms or math.max(ttl_ms, lease_ms))
    if type(reply) == 'table' then
      codes[i] = ELSEWHERE
    elseif lease_ms > 0 and ttl_ms > lease_ms + SURPLUS_MS then
      codes[i] = RENEWED_FOR_LONGER
    else
      codes[i] = RENEWED
    end
  end
end
return codes
