-- Begins the scripts that take a batch of requests for shared and limited locks. Several requests may be
-- for the same lock.
--
-- For request i of n:
--
-- KEYS[i]          lock      see members.lua
-- KEYS[n + i]      queue
-- KEYS[2n + i]     waiters
-- KEYS[3n + i]     holders
-- ARGV[1]          claim_ms  see admit.lua
-- ARGV[2]          counts
-- ARGV[3]          n
-- ARGV[3 + i]      owner     "<instance>/<id>+<limit>", 0 for no limit
-- ARGV[3 + n + i]  lease_ms  absent from a release
--
-- In a cluster, all keys in KEYS must be in one hash slot. To batch locks from several slots, the
-- caller leaves KEYS empty, and appends the same keys to ARGV. These are the "undeclared" keys.

local count = tonumber(ARGV[3])
local names, before = KEYS, 0
if #KEYS == 0 then
  names, before = ARGV, #ARGV - 4 * count
end

-- The script continues in enter_free.lua or leave_alone.lua, or in renew.lua after the files that define its helpers.

