-- Raises the counter of fencing tokens to a token, if the lock is the owner's. A quorum settles on one of the
-- tokens that its nodes issued, and no node may issue a lower one after that.
--
-- KEYS[1]  lock      string: the owner
-- KEYS[2]  fence     stream, always empty: its last identifier is the last token
-- ARGV[1]  owner
-- ARGV[2]  token     the counter's new minimum
--
-- Returns the token if the owner holds the lock. Otherwise the holder, or nil if the lock is free.

local PER_MILLI = 2048

local lock, fence = KEYS[1], KEYS[2]
local owner, token = ARGV[1], tonumber(ARGV[2])

local holder = redis.pcall('GET', lock)
if holder ~= owner then
  -- The holder, nil, or an error (the key holds another type), which is returned unchanged.
  return holder
end
local id = string.format('%.0f-%.0f', math.floor(token / PER_MILLI), token % PER_MILLI)
local raised = redis.pcall('XADD', fence, 'MAXLEN', 0, id, '', '')
-- "equal or smaller" means that the counter has already reached the token.
if type(raised) == 'table' and not string.find(raised.err, 'equal or smaller', 1, true) then
  -- The prefix FENCE tells the client that the counter has the wrong type, not the lock.
  local misplaced = string.find(raised.err, 'WRONGTYPE ')
  return misplaced and redis.error_reply('FENCE ' .. raised.err) or raised
end
return token
