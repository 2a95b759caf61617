-- Ends owners' holds and their places in the queues. Each lock is granted to its next contender in the same
-- step, so that no other client comes in between, or is freed.
--
-- Of n locks, the i-th:
--
-- KEYS[i]       lock      string: the owner
-- KEYS[n + i]   queue     sorted set: contender -> ticket, the lowest is next
-- KEYS[2n + i]  waiters   hash: contender -> "<deadline_ms> <channel>"
-- ARGV[1]       claim_ms  TTL of a granted lock until its new owner confirms it; 0: the lock is freed, and
--                         no contender is told
-- ARGV[i + 1]   owner     who gives up KEYS[i]; on a quorum "<contender>~<round>": the lock is that of the
--                         whole, the place that of the contender
--
-- Returns one answer for each lock, in order, or the answer itself for a single lock, or 1 for all of them:
--         1  the lock was the owner's and is free now
--         2  nobody holds it; it is granted to the next contender all the same
--         3  another owner holds it
--         4  the key holds no lock, but a string without TTL or another type
--         5  the lock was the owner's and is free now, and contenders queue for it that were not told
--         7  several others hold it, and others queue for it: leave.lua lets in those who have room now
--         a string: the contender whose lock it is now
--
-- Publishes "grant\n<contender>\n<lock>" to the channel of the new owner, and
-- "next\n<claim_ms>\n<contender>\n<lock>" to that of the contender after it. A grant may also reach contenders
-- that this server takes for unreachable: they find at their confirmation that they do not hold the lock.

local FREED, GONE, TAKEN, FOREIGN, FREED_UNTOLD, TAKEN_BY_GROUP = 1, 2, 3, 4, 5, 7

-- The usual cases come first: to define the functions of release_one.lua takes as long as all of this.
if #ARGV == 2 then
  local lock, queue, waiters, claim_ms, owner = KEYS[1], KEYS[2], KEYS[3], ARGV[1], ARGV[2]
  local contended = redis.call('EXISTS', queue) == 1
  if redis.pcall('GET', lock) == owner then
    if not contended then
      redis.call('DEL', lock)
      return FREED
    end
    -- Grants the lock to the first contender, if it is alive and reachable, the second one is alive if there
    -- is one, and the owner itself has no place. All other cases are decided below, from the beginning.
    local line = redis.call('ZRANGE', queue, 0, 1)
    local heir, after = line[1], line[2]
    local has_place = heir == owner or after and redis.call('HGET', waiters, owner)
    if claim_ms ~= '0' and not has_place and not string.find(owner, '~', 1, true) then
      local place = '^(%d+) (.+)$'
      local until_ms, channel = string.match(redis.call('HGET', waiters, heir) or '', place)
      local after_until_ms, after_channel = until_ms, nil
      if after then
        after_until_ms, after_channel = string.match(redis.call('HGET', waiters, after) or '', place)
      end
      local now = now_ms(lock)
      if tonumber(until_ms or 0) > now and tonumber(after_until_ms or 0) > now then
        -- A contender in a cluster names a channel of its shard.
        local sharded = string.sub(channel, 1, 15) == 'distlock:shard:'
        local publish = sharded and 'SPUBLISH' or 'PUBLISH'
        local receivers = redis.pcall(publish, channel, 'grant\n' .. heir .. '\n' .. lock)
        if type(receivers) == 'number' and receivers > 0 then
          -- Before the SET: a server out of memory allows SET only to a script that has written before.
          if after then
            redis.call('ZREM', queue, heir)
            redis.call('HDEL', waiters, heir)
          else
            redis.call('DEL', queue, waiters)
          end
          redis.call('SET', lock, heir, 'PX', claim_ms)
          if after then
            local news = 'next\n' .. claim_ms .. '\n' .. after .. '\n' .. lock
            redis.pcall(publish, after_channel, news)
          end
          return heir
        end
      end
    end
  end
else
  -- If no contender queues and all locks are still their owners', three commands free them all.
  local count = #ARGV - 1
  if redis.call('EXISTS', unpack(KEYS, count + 1, 2 * count)) == 0 then
    -- Shows no owner for a key that holds another type, and none at all where MGET is forbidden. Then all is
    -- decided below, from the beginning.
    local holders = redis.pcall('MGET', unpack(KEYS, 1, count))
    local owned = 0
    while owned < count and holders[owned + 1] == ARGV[owned + 2] do
      owned = owned + 1
    end
    if owned == count then
      if redis.call('DEL', unpack(KEYS, 1, count)) == count then
        return FREED
      end
      -- A lock that is named twice is gone for the second release.
      local answers, freed = {}, {}
      for i = 1, count do
        local lock = KEYS[i]
        answers[i] = freed[lock] and GONE or FREED
        freed[lock] = true
      end
      return answers
    end
  end
end
