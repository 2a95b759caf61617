-- Acquires a free lock, or returns its holder, on servers older than Redis 7. Newer servers need
-- only one command, `SET lock owner NX GET PX lease_ms`.
--
-- KEYS[1]  lock      string: the owner
-- ARGV[1]  owner
-- ARGV[2]  lease_ms  TTL of the lock
--
-- Returns nil if the lock was acquired, otherwise its holder.

local holder = redis.pcall('GET', KEYS[1])
if holder then
  -- The holder, or an error (the key holds another type), which is returned unchanged.
  return holder
end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return false
