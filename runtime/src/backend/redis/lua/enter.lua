-- Lets an owner in that holds a lock with others, or takes or refreshes its place in the queue.
--
-- KEYS     as in group.lua
-- ARGV[4]  lease_ms  how long the owner's place lasts
-- ARGV[5]  keep_ms   how long its place in the queue lasts unless it is refreshed; 0 to take none
-- ARGV[6]  channel   where it hears of a grant; empty if it cannot subscribe
--
-- Returns 1  the owner is in
--         2  it was in already
--         3  the key holds no lock, but a string without TTL or another type
--         a string  in place of 3: one without TTL that is as long as the token of a lock of redis-py
--         {holder, remaining_ms, ahead}  there is no room, or others come first: with the holder whose place ends
--                                        last, and the time until the first place ends; -1 if somebody took the TTL
--                                        of the lock away

local GRANTED, MINE, FOREIGN = 1, 2, 3
local contender, lease_ms, keep_ms, channel = owner, tonumber(ARGV[4]), ARGV[5], ARGV[6]
local limit = limit_of(owner)

local holder = redis.pcall('GET', lock)
if type(holder) == 'table' then
  return string.sub(holder.err, 1, 9) == 'WRONGTYPE' and FOREIGN or holder
end
if holder == owner then
  forget(owner)
  return MINE
end
local group = holder and group_of(holder)
if group then
  end_places(group, now_ms(lock))
  if count() == 0 then
    group, holder = nil, false
  elseif redis.call('ZSCORE', holders, owner) then
    forget(owner)
    return MINE
  end
end

local remaining_ms
if not holder then
  -- A free lock is taken whatever the queue says. It needs a TTL before the time can be asked for.
  redis.call('SET', lock, owner, 'PX', ARGV[4])
  group = new_group()
end
if group then
  local now = now_ms(lock)
  if not holder or has_room(group, limit) and not is_behind_others(now) then
    add(group, owner, limit, now + lease_ms)
    forget(owner)
    admit(group, now)
    save(group, now)
    return GRANTED
  end
  save(group, now)
  holder = redis.call('ZREVRANGE', holders, 0, 0)[1]
  remaining_ms = math.max(0, redis.call('ZRANGE', holders, 0, 0, 'WITHSCORES')[2] - now)
else
  remaining_ms = redis.call('PTTL', lock)
  if remaining_ms == -1 then
    -- As in contend.lua.
    local id = string.match(string.match(holder, '^(.*)~%d+$') or holder, '^.+/(%x+)%+?%d*$')
    if not id or #id ~= 32 then
      return #holder == 32 and holder or FOREIGN
    end
  end
end
if keep_ms == '0' then
  return {holder, remaining_ms < -1 and 0 or remaining_ms, 0}
end
