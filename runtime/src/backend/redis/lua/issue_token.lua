-- Issues the next fencing token for the owner of a lock. Optionally acquires a free lock first.
--
-- KEYS[1]  lock      string: the owner
-- KEYS[2]  fence     stream, always empty: its last identifier is the last token
-- ARGV[1]  owner
-- ARGV[2]  lease_ms  TTL with which a free lock is acquired; 0 leaves it free
--
-- Returns the token if the owner holds the lock. Otherwise the holder, or nil if the lock is free.

local PER_MILLI = 2048

local lock, fence = KEYS[1], KEYS[2]
local owner, lease_ms = ARGV[1], ARGV[2]

-- GET comes first: on Kvrocks, SET with NX overwrites a value of another type.
local holder = redis.pcall('GET', lock)
local taken = type(holder) ~= 'table' and lease_ms ~= '0' and redis.call('SET', lock, owner, 'NX', 'PX', lease_ms)
if not taken and holder ~= owner then
  -- The holder, nil, or an error (the key holds another type), which is returned unchanged.
  return holder
end

local id = redis.pcall('XADD', fence, 'NOMKSTREAM', 'MAXLEN', 0, '*', '', '')
if type(id) == 'table' then
  -- The prefix FENCE tells the client that the counter has the wrong type, not the lock.
  return string.find(id.err, 'WRONGTYPE ') and redis.error_reply('FENCE ' .. id.err) or id
end
local ms, number
if id then
  ms, number = string.match(id, '^(%d+)-(%d+)$')
  ms, number = tonumber(ms), tonumber(number)
else
  -- The counter is missing, and may have been lost within this millisecond. So the new counter
  -- starts from the clock's microseconds, at two numbers per microsecond: a token uses one number
  -- and takes longer than half a microsecond.
  local time = redis.pcall('TIME')
  if not time.err then
    ms = time[1] * 1000 + math.floor(time[2] / 1000)
    number = time[2] % 1000 * 2
  else
    -- Some providers forbid TIME in scripts. PEXPIRETIME minus PTTL is the current millisecond.
    local end_ms = redis.pcall('PEXPIRETIME', lock)
    if type(end_ms) == 'table' or end_ms < 0 then
      return time
    end
    ms, number = end_ms - redis.call('PTTL', lock), 0
  end
end
if number >= PER_MILLI then
  -- This millisecond's numbers are used up, because the clock has stalled or is behind the counter.
  -- Carry over into the next millisecond.
  ms, number = ms + math.floor(number / PER_MILLI), number % PER_MILLI
  id = false
end
if not id then
  redis.call('XADD', fence, 'MAXLEN', 0, string.format('%.0f-%.0f', ms, number), '', '')
end
return ms * PER_MILLI + number
