-- Reads the holder of a lock and its remaining lease.
--
-- KEYS[1]  lock     string: the owner
-- KEYS[2]  holders  sorted set: owner -> expiry of its hold, if a group holds the lock. Omitted
--                   while a cluster slot is moving, when no script can use two keys
--
-- Returns nil if nobody holds it, else {owner, remaining_ms}; remaining_ms is -1 without TTL. For a
-- group, `owner` is the member that expires last, together with the lock.

local holder = redis.pcall('GET', KEYS[1])
if not holder then
  return false
end
if type(holder) == 'table' then
  return holder
end
if KEYS[2] and string.sub(holder, 1, 7) == 'shared+' then
  holder = redis.call('ZREVRANGE', KEYS[2], 0, 0)[1] or holder
end
return {holder, redis.call('PTTL', KEYS[1])}
