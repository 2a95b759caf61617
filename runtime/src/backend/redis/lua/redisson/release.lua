-- Releases an owner's lock and notifies the waiters.
--
-- KEYS[1]  lock     hash: owner -> entries
-- ARGV[1]  owner    empty to release nothing, and only notify the waiters that the TTL is shorter now
-- ARGV[2]  channel  the channel that this lock's waiters subscribe to
-- ARGV[3]  command  PUBLISH, or SPUBLISH in a cluster
--
-- Returns 1  the lock was the owner's and is free now
--         2  nobody holds it
--         3  another owner holds it
--         4  the key holds no lock
--
-- Publishes "0", the only message that wakes a thread waiting in Redisson.
--
-- Uses `FREE`, `FOREIGN` and `state_of` from holder.lua.

local lock, owner, channel, publish = KEYS[1], ARGV[1], ARGV[2], ARGV[3]

local function tell()
  if type(redis.pcall(publish, channel, '0')) == 'table' and publish == 'SPUBLISH' then
    -- Before Redis 7 there are no sharded channels, and Redisson listens to ordinary ones.
    redis.pcall('PUBLISH', channel, '0')
  end
end

local state, fields = state_of(lock)
if type(state) == 'table' then
  return string.find(state.err, 'WRONGTYPE ') and 4 or state
elseif state == FOREIGN then
  return 4
elseif state == FREE then
  -- Check that this is a master, since a replica may not have received the lock yet. A replica
  -- refuses this write; on a master it changes nothing.
  local reply = redis.pcall('DEL', lock)
  if type(reply) == 'table' then
    return reply
  end
  -- The lock expired or was deleted, so no other release will notify the waiters.
  tell()
  return 2
elseif owner == '' then
  tell()
  return 3
end
-- The key is not read again: while its slot moves, a command on a deleted key is an error.
if redis.call('HDEL', lock, owner) == 0 or fields > 1 then
  return 3
end
tell()
return 1
