
-- The last part of the script that starts in release_together.lua: releases the remaining locks.

local answers = {}
for i = 1, freed do
  answers[i] = FREED
end
for i = freed + 1, count do
  local lock, queue, owner = ARGV[3 * i - 1], ARGV[3 * i], ARGV[3 * i + 1]
  local is_done, answer = pcall(release, lock, queue, string.sub(queue, 1, -#'queue' - 1) .. 'waiters', owner)
  answers[i] = is_done and type(answer) ~= 'table' and answer or ELSEWHERE
end
return answers
