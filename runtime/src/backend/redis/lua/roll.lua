-- Adds a client's answer to a roll call. The collected answers expire on their own.
--
-- KEYS[1]       roll     sorted set: a line of an answer -> the age of what it names
-- ARGV[1]       keep_ms
-- ARGV[2i]      age_ms
-- ARGV[2i + 1]  line
--
-- Returns nothing.

local roll, keep_ms = KEYS[1], ARGV[1]

if type(redis.pcall('ZADD', roll, 'GT', unpack(ARGV, 2))) == 'table' then
  -- The memory may be full, and a holder that said nothing would be taken for dead. After another
  -- write the server takes the first line all the same.
  redis.call('PEXPIRE', roll, keep_ms)
  redis.call('ZADD', roll, 'GT', ARGV[2], ARGV[3])
end
redis.call('PEXPIRE', roll, keep_ms)
