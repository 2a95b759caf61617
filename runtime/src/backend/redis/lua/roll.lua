-- Adds a client's answer to a roll call. The collected answers expire on their own.
--
-- KEYS[1]       roll    sorted set: the key of a lock -> for how long it has been held or waited for
-- ARGV[2i - 1]  age_ms
-- ARGV[2i]      key
--
-- Returns nothing.

redis.call('ZADD', KEYS[1], 'GT', unpack(ARGV))
redis.call('PEXPIRE', KEYS[1], 5000)
