-- Part of the scripts that need the time.

-- The server's time in milliseconds. Some providers forbid TIME in scripts: the fallback is
-- PEXPIRETIME minus PTTL, so `key` must have a TTL.
local function now_ms(key)
  local time = redis.pcall('TIME')
  if not time.err then
    return time[1] * 1000 + math.floor(time[2] / 1000)
  end
  local end_ms = redis.pcall('PEXPIRETIME', key)
  if type(end_ms) == 'table' or end_ms < 0 then
    -- Raise the error of TIME, which is more informative.
    redis.call('TIME')
  end
  return end_ms - redis.call('PTTL', key)
end

