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

local RENEWED, GONE, TAKEN, FOREIGN, ELSEWHERE = 1, 2, 3, 4, 5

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
    codes[i] = type(reply) == 'table' and ELSEWHERE or RENEWED
  end
end
return codes
