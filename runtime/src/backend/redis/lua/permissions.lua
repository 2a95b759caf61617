-- Lists the commands that this user may not run, by trying each on a key that does not exist.
--
-- KEYS[1]  an unused key that begins with "distlock:". Omitted on a cluster node, which may not
--          serve its slot; the check still works, since Redis checks rights before the slot
-- ARGV[1]  the same key
--
-- Returns {read_only, denied, reads_settings}
--         read_only       1 if the server refuses writes as a replica does, else 0
--         denied          the names of the commands that are denied
--         reads_settings  1 if the user may run CONFIG GET; 0 if not, or before Redis 7

local key = ARGV[1]
local read_only = 0

local function is_denied(...)
  local reply = redis.pcall(...)
  if type(reply) ~= 'table' or not reply.err then
    return false
  end
  if string.find(reply.err, 'READONLY', 1, true) then
    read_only = 1
  end
  -- The error texts of Redis before 7.2, and from 7.2 on.
  return string.find(reply.err, 'user executing the script can', 1, true) ~= nil
    or string.find(reply.err, 'ACL failure in script', 1, true) ~= nil
end

local calls = {
  {'DEL', key},
  {'EXISTS', key},
  {'GET', key},
  {'HDEL', key, ''},
  {'HGET', key, ''},
  {'PEXPIRE', key, 1},
  {'PTTL', key},
  {'PUBLISH', key, ''},
  {'SET', key, '', 'XX', 'PX', 1},
  {'TIME'},
  {'ZADD', key, 'XX', 1, ''},
  {'ZRANGE', key, 0, 0},
  {'ZRANK', key, ''},
  {'ZREM', key, ''},
  {'ZREVRANGE', key, 0, 0},
  {'ZSCORE', key, ''},
}
if #KEYS == 0 then
  calls[#calls + 1] = {'SPUBLISH', key, ''}
end

local denied = {}
for _, call in ipairs(calls) do
  if is_denied(unpack(call)) then
    denied[#denied + 1] = call[1]
  end
end
-- This fails if the server lacks the function or the command.
local is_known, is_allowed = pcall(function()
  return redis.acl_check_cmd('CONFIG', 'GET', 'replica-read-only')
end)
return {read_only, denied, is_known and is_allowed and 1 or 0}
