-- Removes an owner from the group and from the queue, and admits waiting contenders. Also called
-- when an exclusive contender gives up, since the contenders behind it may now join the group.
--
-- KEYS     as in group.lua
--
-- Returns 1  the owner held the lock and has left
--         2  nobody holds the lock
--         3  others hold it
--         4  the key holds no lock, but a string without TTL or another type
--         7  contenders are queued, and the caller must run release.lua: the owner was the last
--            member and now holds the lock exclusively, or the lock is free

local LEFT, GONE, TAKEN, FOREIGN, TO_RELEASE = 1, 2, 3, 4, 7

forget(owner)
local holder = redis.pcall('GET', lock)
if type(holder) == 'table' then
  return string.sub(holder.err, 1, 9) == 'WRONGTYPE' and FOREIGN or holder
end
local is_awaited = redis.call('EXISTS', queue) == 1
if not holder then
  if is_awaited then
    return TO_RELEASE
  end
  local reply = redis.pcall('DEL', lock)
  return type(reply) == 'table' and reply or GONE
end
if holder == owner then
  if is_awaited then
    return TO_RELEASE
  end
  redis.call('DEL', lock)
  return LEFT
end
local group = group_of(holder)
if not group then
  if redis.call('PTTL', lock) ~= -1 then
    return TAKEN
  end
  -- As in release_one.lua.
  local id = string.match(string.match(holder, '^(.*)~%d+$') or holder, '^.+/(%x+)%+?%d*$')
  return id and #id == 32 and TAKEN or FOREIGN
end

local now = now_ms(lock)
local was_in = remove(group, owner)
end_places(group, now)
if count() > 0 then
  admit(group, now)
  save(group, now)
  return was_in and LEFT or TAKEN
end
if is_awaited then
  redis.call('DEL', holders)
  if was_in then
    redis.call('SET', lock, owner, 'PX', claim_ms)
  else
    redis.call('DEL', lock)
  end
  return TO_RELEASE
end
redis.call('DEL', lock, holders)
return was_in and LEFT or GONE
