-- Releases locks in any slots of one node of a cluster, as release.lua does. No key is declared, since declared keys
-- must share a slot.
--
-- KEYS[i]       none
-- ARGV[1]       claim_ms  as in release.lua
-- ARGV[3i - 1]  lock      string: the owner
-- ARGV[3i]      queue     ends in "queue"; replacing that with "waiters" gives the waiters' key
-- ARGV[3i + 1]  owner     the owner that releases the lock
--
-- Returns 1 if all locks were freed. Otherwise one answer per lock, in order: as in release.lua, or
--         0 if this node cannot release the lock, for example because it does not serve the whole
--         slot

local ELSEWHERE, FREED, GONE, TAKEN, FOREIGN, FREED_UNTOLD, TAKEN_BY_GROUP = 0, 1, 2, 3, 4, 5, 7

-- The usual case comes first: nobody queues, and the lock is still its owner's.
local try, arguments, count, freed = redis.pcall, ARGV, (#ARGV - 1) / 3, 0
for at = 2, #arguments, 3 do
  local lock = arguments[at]
  if try('EXISTS', arguments[at + 1]) ~= 0 or try('GET', lock) ~= arguments[at + 2] or try('DEL', lock) ~= 1 then
    break
  end
  freed = freed + 1
end
if freed == count then
  return FREED
end
