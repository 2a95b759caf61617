-- Releases locks and removes their owners from the queues. Each lock is either freed or granted to
-- its next contender, atomically, so that no other client can take it in between.
--
-- For lock i of n:
--
-- KEYS[i]       lock      string: the owner
-- KEYS[n + i]   queue     sorted set: contender -> ticket, the lowest is next
-- KEYS[2n + i]  waiters   hash: contender -> "<deadline_ms> <channel>"
-- ARGV[1]       claim_ms  TTL of a granted lock until its new owner confirms it; 0: the lock is freed, and
--                         no contender is told
-- ARGV[i + 1]   owner     the owner that releases KEYS[i]; on a quorum "<contender>~<round>": the
--                         lock stores the whole string, the queue only the contender
--
-- Returns one answer per lock, in order; a bare answer for a single lock; or 1 if all were freed:
--         1  the lock was the owner's and is free now
--         2  nobody held it; it is still granted to the next contender
--         3  another owner holds it
--         4  the key holds no lock, but a string without TTL or another type
--         5  as 1, but contenders are queued and were not notified
--         7  it is shared or limited, and contenders are queued: run group/leave.lua to admit any that now fit
--         a string: the contender that was granted the lock
--
-- Publishes "grant\n<contender>\n<lock>" to the channel of the new owner, and
-- "next\n<claim_ms>\n<contender>\n<lock>" to that of the contender after it. A grant may also reach
-- contenders that this server considers unreachable: when they confirm it, they learn that they do
-- not hold the lock.

local FREED, GONE, TAKEN, FOREIGN, FREED_UNTOLD, TAKEN_BY_GROUP = 1, 2, 3, 4, 5, 7

-- Fast paths come first: just defining the functions of release_one.lua takes as long as they do.
if #ARGV == 2 then
  local lock, queue, waiters, claim_ms, owner = KEYS[1], KEYS[2], KEYS[3], ARGV[1], ARGV[2]
  local contended = redis.call('EXISTS', queue) == 1
  if redis.pcall('GET', lock) == owner then
    if not contended then
      redis.call('DEL', lock)
      return FREED
    end
    -- Grant the lock to the first contender if it is alive and reachable, the second (if any) is
    -- alive, and the owner is not queued itself. All other cases fall through to release_one.lua.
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
        -- Contenders in a cluster may listen on shard channels, which need SPUBLISH.
        local sharded = string.sub(channel, 1, 15) == 'distlock:shard:'
        local publish = sharded and 'SPUBLISH' or 'PUBLISH'
        local receivers = redis.pcall(publish, channel, 'grant\n' .. heir .. '\n' .. lock)
        if type(receivers) == 'number' and receivers > 0 then
          -- Dequeue first: a server that is out of memory allows SET only after the script has
          -- written.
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
    -- MGET returns nil for a key of another type, and may be forbidden. Both cases fall through to
    -- release_one.lua.
    local holders = redis.pcall('MGET', unpack(KEYS, 1, count))
    local owned = 0
    while owned < count and holders[owned + 1] == ARGV[owned + 2] do
      owned = owned + 1
    end
    if owned == count then
      if redis.call('DEL', unpack(KEYS, 1, count)) == count then
        return FREED
      end
      -- A lock appears twice in KEYS: its second release gets GONE.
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
