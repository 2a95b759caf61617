-- Prepended to enter.lua, stay.lua and leave.lua: helpers for a lock that a group of owners holds.
-- Each member's hold expires separately.
--
-- KEYS[1]  lock      string: "shared+<limit>/<id>" for a group, with the lowest limit of its
--                    members (0: no limit); or the owner, for an exclusive hold
-- KEYS[2]  queue     sorted set: contender -> ticket, the lowest is next
-- KEYS[3]  waiters   hash: contender -> "<deadline_ms> <channel>"
-- KEYS[4]  holders   sorted set: owner -> expiry of its hold, in ms of this server's clock
-- ARGV[1]  owner     "<instance>/<id>+<limit>", 0 for no limit
-- ARGV[2]  claim_ms  how long a contender has to confirm a grant
-- ARGV[3]  counts    1 if PUBLISH counts all receivers, 0 if it only counts those on one node
--
-- Publishes "grant\n<contender>\n<lock>" to admitted contenders, and "probe\n", which clients
-- ignore.

-- The maximum number of entries that one scan reads, as in release_one.lua.
local PLACES = 64

local lock, queue, waiters, holders = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local owner, claim_ms, counts = ARGV[1], tonumber(ARGV[2]), ARGV[3] == '1'

local function forget(contender)
  redis.call('ZREM', queue, contender)
  redis.call('HDEL', waiters, contender)
end

-- Returns the limit in an owner string, or nil if the owner wants an exclusive hold.
local function limit_of(text)
  local id, limit = string.match(text, '/(%x+)%+(%d+)$')
  return id and #id == 32 and tonumber(limit) or nil
end

-- Publishes a message. Returns the number of receivers: 1 if they cannot be counted, nil if
-- publishing is forbidden.
local function tell(channel, message)
  -- Contenders in a cluster may listen on shard channels, which need SPUBLISH.
  local sharded = string.sub(channel, 1, 15) == 'distlock:shard:'
  local receivers = redis.pcall(sharded and 'SPUBLISH' or 'PUBLISH', channel, message)
  if type(receivers) == 'table' then
    return nil
  end
  return (sharded or not counts) and 1 or receivers
end

-- Parses the lock's value as a group. Returns nil if it is a single owner.
local function group_of(value)
  local limit, id = string.match(value, '^shared%+(%d+)/(%x+)$')
  return limit and redis.call('EXISTS', holders) == 1 and {limit = tonumber(limit), id = id} or nil
end

-- Starts an empty group.
local function new_group()
  redis.call('DEL', holders)
  return {limit = 0, id = string.match(owner, '/(%x+)%+%d+$')}
end

local function count()
  local last = redis.call('ZREVRANGE', holders, 0, 0)[1]
  return last and redis.call('ZRANK', holders, last) + 1 or 0
end

local function has_room(group, limit)
  local inside = count()
  return (limit == 0 or inside < limit) and (group.limit == 0 or inside < group.limit)
end

local function add(group, member, limit, ends_ms)
  redis.call('ZADD', holders, string.format('%.0f', ends_ms), member)
  if limit > 0 and (group.limit == 0 or limit < group.limit) then
    group.limit = limit
  end
end

-- Removes an owner from the group. Returns whether it was a member.
local function remove(group, member)
  local was_in = redis.call('ZREM', holders, member) == 1
  if was_in and group.limit > 0 and limit_of(member) == group.limit then
    -- Recompute the lowest limit. The old limit bounds the number of members to read.
    group.limit = 0
    for _, other in ipairs(redis.call('ZRANGE', holders, 0, -1)) do
      local limit = limit_of(other) or 0
      if limit > 0 and (group.limit == 0 or limit < group.limit) then
        group.limit = limit
      end
    end
  end
  return was_in
end

local function end_places(group, now)
  for _ = 1, PLACES do
    local first = redis.call('ZRANGE', holders, 0, 0, 'WITHSCORES')
    if not first[1] or tonumber(first[2]) > now then
      return
    end
    remove(group, first[1])
  end
end

-- Admits contenders from the head of the queue while there is room. Unreachable contenders are
-- skipped, but keep their places.
local function admit(group, now)
  if redis.call('EXISTS', queue) == 0 then
    return
  end
  for _, contender in ipairs(redis.call('ZRANGE', queue, 0, PLACES - 1)) do
    local place = redis.call('HGET', waiters, contender) or ''
    local deadline_ms, channel = string.match(place, '^(%d+) (.*)$')
    local limit = limit_of(contender)
    if not deadline_ms or tonumber(deadline_ms) <= now then
      forget(contender)
    elseif channel == '' then
      -- This contender is not subscribed, so it polls.
      return
    elseif limit and has_room(group, limit) then
      local receivers = tell(channel, 'grant\n' .. contender .. '\n' .. lock)
      if not receivers then
        return
      end
      if receivers > 0 then
        add(group, contender, limit, now + claim_ms)
        forget(contender)
      end
    elseif tell(channel, 'probe\n') ~= 0 then
      return
    end
  end
end

-- Whether a reachable contender is ahead of the owner in the queue.
local function is_behind_others(now)
  for _, contender in ipairs(redis.call('ZRANGE', queue, 0, PLACES - 1)) do
    if contender == owner then
      return false
    end
    local place = redis.call('HGET', waiters, contender) or ''
    local deadline_ms, channel = string.match(place, '^(%d+) (.*)$')
    if not deadline_ms or tonumber(deadline_ms) <= now then
      forget(contender)
    elseif channel == '' or tell(channel, 'probe\n') ~= 0 then
      return true
    end
  end
  return false
end

-- Writes the group to the lock's key, which expires together with the last hold.
local function save(group, now)
  local last = redis.call('ZREVRANGE', holders, 0, 0, 'WITHSCORES')
  local ttl_ms = string.format('%.0f', math.max(1, tonumber(last[2]) - now))
  redis.call('SET', lock, 'shared+' .. group.limit .. '/' .. group.id, 'PX', ttl_ms)
  redis.call('PEXPIRE', holders, ttl_ms)
end

