-- Releases locks in any slots of one node of a cluster, as release.lua does. No key is declared, since declared keys
-- must share a slot.
--
-- KEYS[i]       none
-- ARGV[1]       claim_ms  as in release.lua
-- ARGV[3i - 1]  lock      string: the owner
-- ARGV[3i]      queue     its name ends in "queue", and that of the waiters in "waiters"
-- ARGV[3i + 1]  owner     who gives the lock up
--
-- Returns 1 if all locks were their owners' and are free now. Otherwise one answer for each lock, in order: those of
--         release.lua, or 0 if the node cannot release it here, as when it does not serve all of the slot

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
