-- Adds an owner to the group that holds a lock. If it has to wait, joins the queue or refreshes its
-- place in the queue.
--
-- KEYS     as in group.lua
-- ARGV[4]  lease_ms  how long the owner's hold lasts
-- ARGV[5]  keep_ms   how long its place in the queue lasts without a refresh; 0: do not queue
-- ARGV[6]  channel   where grants to the owner are published; empty if it cannot subscribe
--
-- Returns 1  the owner was admitted
--         2  the owner already holds the lock
--         3  the key holds no lock, but a string without TTL or another type
--         a string  instead of 3: a value without TTL that has the length of a redis-py token
--         {holder, remaining_ms, ahead}  there is no room, or others come first. `holder` is the
--                                        holder that expires last; remaining_ms is the time until
--                                        the first hold expires, or -1 if the lock's TTL was
--                                        removed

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
  -- A free lock is acquired regardless of the queue. Set it now: `now_ms` needs a key with a TTL.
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
