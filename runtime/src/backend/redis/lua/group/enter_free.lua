-- Acquires shared and limited locks, without joining their queues.
--
-- Returns 1 if all were free. Otherwise the answers of each.lua:
--         1  the owner was admitted
--         2  the owner already holds the lock
--         or as in refusal.lua; 3 also if the key holds another type
--
-- Uses `count`, `names` and `before` from batch.lua.

local GRANTED, MINE = 1, 2

-- Free locks come first: just defining the functions that follow takes longer than they do.
local answers = {}
for i = 1, count do
  -- Not SET with NX alone: on Kvrocks that overwrites a value of another type.
  local lock = names[before + i]
  local reply = redis.pcall('EXISTS', lock) == 0 and redis.pcall('SET', lock, ARGV[3 + i], 'PX', ARGV[3 + count + i])
  if not reply or reply.err then
    break
  end
  if i == count then
    return GRANTED
  end
  answers[i] = GRANTED
end

-- The script continues in enter.lua, after the files that define its helpers.

