
-- The release of one lock in whatever state, for release.lua and release_together.lua.

-- So many places are read for one lock, so that a long queue cannot block the server.
local PLACES = 64
local claim_ms = ARGV[1]

-- Nobody holds the lock, by the word of a master. A replica may only not have heard of it yet, and refuses
-- this write, which changes nothing elsewhere.
local function gone(lock)
  local reply = redis.pcall('DEL', lock)
  return type(reply) == 'table' and reply or GONE
end

local function free(lock)
  redis.call('DEL', lock)
  return FREED
end

local function forget(queue, waiters, contender)
  redis.call('ZREM', queue, contender)
  redis.call('HDEL', waiters, contender)
end

-- A contender in a cluster names a channel of its shard.
local function publish(channel, message)
  local sharded = string.sub(channel, 1, 15) == 'distlock:shard:'
  return redis.pcall(sharded and 'SPUBLISH' or 'PUBLISH', channel, message)
end

-- Grants a lock to the next living contender that messages reach.
local function pass_on(lock, queue, waiters)
  local places = redis.call('ZRANGE', queue, 0, PLACES - 1)
  if #places == 0 then
    return free(lock)
  end
  local now = now_ms(queue)

  -- The living contenders in ticket order, up to the one after the chosen one.
  local live, chosen = {}, nil
  for _, contender in ipairs(places) do
    local place = redis.call('HGET', waiters, contender) or ''
    local deadline_ms, channel = string.match(place, '^(%d+) (.*)$')
    if not deadline_ms or tonumber(deadline_ms) <= now then
      forget(queue, waiters, contender)
    else
      live[#live + 1] = {owner = contender, channel = channel}
      if chosen then
        break
      end
      if channel == '' and #live == 1 then
        -- The next contender cannot subscribe. A grant to it would lie idle for the whole claim, and a grant
        -- to a later one would starve it: contenders go by their timers.
        return free(lock)
      end
      if channel ~= '' then
        local receivers = publish(channel, 'grant\n' .. contender .. '\n' .. lock)
        if type(receivers) == 'table' then
          -- Publishing is forbidden here, so no contender would hear of a grant.
          return free(lock)
        end
        if receivers > 0 then
          chosen = #live
        end
      end
    end
  end
  if #live == 0 then
    return free(lock)
  end

  -- No contender was reached. But this node counts its own subscribers only, and a client may be about to
  -- reconnect. So the first one gets the lock all the same, for the short claim.
  chosen = chosen or 1
  local heir = live[chosen].owner
  redis.call('SET', lock, heir, 'PX', claim_ms)
  forget(queue, waiters, heir)
  local after = live[chosen + 1]
  if after and after.channel ~= '' then
    publish(after.channel, 'next\n' .. claim_ms .. '\n' .. after.owner .. '\n' .. lock)
  end
  return heir
end

local function release(lock, queue, waiters, owner)
  local contended = redis.call('EXISTS', queue) == 1
  if contended then
    forget(queue, waiters, string.match(owner, '^(.*)~%d+$') or owner)
  end
  local holder = redis.pcall('GET', lock)
  if holder == owner then
    if not contended then
      return free(lock)
    end
    if claim_ms ~= '0' then
      return pass_on(lock, queue, waiters)
    end
    free(lock)
    return redis.call('EXISTS', queue) == 1 and FREED_UNTOLD or FREED
  end
  if not holder then
    local answer = gone(lock)
    -- It ended, or somebody deleted it: nobody else would tell those who queue for it.
    if answer == GONE and contended and claim_ms ~= '0' then
      pass_on(lock, queue, waiters)
    end
    return answer
  end
  if type(holder) == 'string' then
    if contended and string.sub(holder, 1, 7) == 'shared+' then
      return TAKEN_BY_GROUP
    end
    if redis.call('PTTL', lock) ~= -1 then
      return TAKEN
    end
    -- An owner string without TTL is a lock whose next renewal brings the TTL back.
    local id = string.match(string.match(holder, '^(.*)~%d+$') or holder, '^.+/(%x+)%+?%d*$')
    return id and #id == 32 and TAKEN or FOREIGN
  end
  -- An error: the key holds another type, or what forbids this read forbids all of them.
  return string.sub(holder.err, 1, 9) == 'WRONGTYPE' and FOREIGN or holder
end
