
-- The last part of the script that starts in release.lua: releases each lock by the general path.

local answers, count = {}, #ARGV - 1
for i = 1, count do
  local answer = release(KEYS[i], KEYS[count + i], KEYS[2 * count + i], ARGV[i + 1])
  if type(answer) == 'table' then
    return answer
  end
  answers[i] = answer
end
return #answers == 1 and answers[1] or answers
