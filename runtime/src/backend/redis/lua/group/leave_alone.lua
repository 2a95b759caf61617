-- Releases shared and limited locks, removes their owners from the queues, and admits waiting contenders. Also
-- called when an exclusive contender gives up, since the contenders behind it may now join the group.
--
-- Returns 1 if all locks were freed. Otherwise the answers of each.lua, with the codes of release.lua; 1 also if
--         other members stay.
--
-- Uses `count`, `names` and `before` from batch.lua.

local FREED, GONE, TAKEN, FOREIGN, FREED_UNTOLD, TAKEN_BY_GROUP = 1, 2, 3, 4, 5, 7

-- Lone holders for whom nobody waits come first, as in release.lua. MGET may be forbidden, and undeclared keys may
-- be in several slots.
local answers, try = {}, redis.pcall
if count > 1 and #KEYS > 0 and try('EXISTS', unpack(KEYS, count + 1, 2 * count)) == 0 then
  local values, owned = try('MGET', unpack(KEYS, 1, count)), 0
  while owned < count and values[owned + 1] == ARGV[owned + 4] do
    owned = owned + 1
  end
  if owned == count then
    redis.call('DEL', unpack(KEYS, 1, count))
    return FREED
  end
end
for i = 1, count do
  local lock = names[before + i]
  if try('GET', lock) ~= ARGV[3 + i] or try('EXISTS', names[before + count + i]) ~= 0 or try('DEL', lock) ~= 1 then
    break
  end
  if i == count then
    return FREED
  end
  answers[i] = FREED
end

-- The script continues in leave.lua, after the files that define its helpers.

