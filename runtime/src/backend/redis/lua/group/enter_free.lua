-- Acquires shared and limited locks, without joining their queues.
--
-- Returns 1 if all were free. Otherwise the answers of each.lua:
--         1  the owner was admitted
--         2  the owner already holds the lock
--         or as in refusal.lua; 3 also if the key holds another type

local GRANTED, MINE = 1, 2

-- Free locks come first: just defining the functions that follow takes longer than they do.
local answers = {}
for i = 1, count do
  local reply = redis.pcall('SET', names[before + i], ARGV[3 + i], 'NX', 'PX', ARGV[3 + count + i])
  if not reply or reply.err then
    break
  end
  if i == count then
    return GRANTED
  end
  answers[i] = GRANTED
end

