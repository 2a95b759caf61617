-- Renews the hold of one member of a group.
--
-- KEYS     as in group.lua
-- ARGV[4]  lease_ms  the minimum lease; if negative, the lease is set to exactly -lease_ms, even if
--                    that shortens it
--
-- Returns 1  renewed
--         2  nobody holds the lock
--         3  others hold it
--         4  the key holds another type
--         6  renewed, and the hold lasts over a second longer than the lease

local RENEWED, GONE, TAKEN, FOREIGN, RENEWED_FOR_LONGER = 1, 2, 3, 4, 6
local SURPLUS_MS = 1000
local lease_ms = tonumber(ARGV[4])

local holder = redis.pcall('GET', lock)
if type(holder) == 'table' then
  return string.sub(holder.err, 1, 9) == 'WRONGTYPE' and FOREIGN or holder
end
if not holder then
  -- Check that this is a master, since a replica may not have received the lock yet. A replica
  -- refuses this write; on a master it changes nothing.
  local reply = redis.pcall('DEL', lock)
  return type(reply) == 'table' and reply or GONE
end
local now, group, ends_ms = now_ms(lock), nil, nil
if holder == owner then
  -- A release granted this owner the whole lock. Start a group, so that the next contenders can
  -- join.
  group, ends_ms = new_group(), now + redis.call('PTTL', lock)
else
  group = group_of(holder)
  if not group then
    return TAKEN
  end
  end_places(group, now)
  ends_ms = tonumber(redis.call('ZSCORE', holders, owner) or nil)
  if not ends_ms then
    return TAKEN
  end
end
local asked_ms = now + math.abs(lease_ms)
ends_ms = lease_ms < 0 and asked_ms or math.max(ends_ms, asked_ms)
add(group, owner, limit_of(owner), ends_ms)
admit(group, now)
save(group, now)
return ends_ms > asked_ms + SURPLUS_MS and RENEWED_FOR_LONGER or RENEWED
