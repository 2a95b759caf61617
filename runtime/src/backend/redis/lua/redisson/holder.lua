-- Helpers prepended to the scripts for Redisson's locks. Such a lock is a hash from owner to
-- reentrancy count. Redisson's read-write lock adds a field "mode", and enters the hash even while
-- an ordinary lock is held.

local FREE, HELD, FOREIGN = 0, 1, 2

-- Returns FREE, HELD or FOREIGN, or an error if the key cannot be read. With HELD, it also returns the
-- number of fields.
local function state_of(lock)
  local fields = redis.pcall('HLEN', lock)
  if type(fields) == 'table' then
    return fields
  end
  if fields == 0 then
    return FREE
  end
  if redis.call('PTTL', lock) ~= -1 then
    return HELD, fields
  end
  -- A hash without TTL is still a lock if a field is an owner: the next renewal restores the TTL.
  for _, field in ipairs(redis.call('HSCAN', lock, '0', 'COUNT', 4)[2]) do
    local id = string.match(field, '/(%x+)$')
    if id and #id == 32 or string.match(field, '^%x+%-%x+%-%x+%-%x+%-%x+:%d+$') then
      return HELD, fields
    end
  end
  return FOREIGN
end

-- Takes a free lock. If the TTL is refused, the lock is given back: it would stay for ever.
local function take(lock, owner, lease_ms)
  redis.call('HSET', lock, owner, 1)
  local reply = redis.pcall('PEXPIRE', lock, lease_ms)
  if type(reply) == 'table' then
    redis.call('HDEL', lock, owner)
    error(reply)
  end
end

local function is_read_write(lock)
  return redis.call('HEXISTS', lock, 'mode') == 1
end

-- Returns the holder of a held lock.
local function holder_of(lock)
  local found = redis.call('HSCAN', lock, '0', 'COUNT', 4)[2]
  for i = 1, #found, 2 do
    if found[i] ~= 'mode' then
      return found[i] .. (is_read_write(lock) and ' (a read-write lock of Redisson)' or '')
    end
  end
  return 'a read-write lock of Redisson'
end
