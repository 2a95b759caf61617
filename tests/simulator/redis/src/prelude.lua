-- What Redis gives a script, built around one function that executes a command.
--
-- Returns a function that runs a compiled script, and the environment to compile scripts in.

local execute = ...
local error, pcall, type = error, pcall, type

local function is_error(value)
  return type(value) == 'table' and value.err
end

local redis = {pcall = execute}

function redis.call(...)
  local reply = execute(...)
  if is_error(reply) then
    error(reply)
  end
  return reply
end

function redis.error_reply(text)
  return {err = string.find(text, ' ', 1, true) and text or 'ERR ' .. text}
end

function redis.acl_check_cmd()
  return true
end

-- A script that catches the error of a command gets its text.
local function caught(is_done, ...)
  if not is_done and is_error((...)) then
    return false, (...).err
  end
  return is_done, ...
end

-- Without `pairs`, `next` and `math.random`, whose results could differ from run to run.
local globals = {
  error = error, ipairs = ipairs, select = select, tonumber = tonumber, tostring = tostring,
  type = type, unpack = unpack, math = math, redis = redis, string = string, table = table,
  pcall = function(...)
    return caught(pcall(...))
  end,
}
math.random = nil

setmetatable(globals, {__index = function(_, name)
  error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
end})
local environment = setmetatable({}, {__index = globals, __newindex = function()
  error('Attempt to modify a readonly table', 2)
end})

local function run(script, keys, arguments)
  globals.KEYS, globals.ARGV = keys, arguments
  local is_done, result = pcall(script)
  return is_done, is_done and result or not is_done and (is_error(result) or 'ERR ' .. tostring(result))
end

return run, environment
