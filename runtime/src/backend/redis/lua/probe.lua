-- Publishes a message that clients ignore, to see how it arrives.
--
-- KEYS[1]  any key, for a proxy to choose a server by. Omitted on a cluster node
-- ARGV[1]  channel
--
-- Returns the number of receivers.
return redis.call('PUBLISH', ARGV[1], 'probe\n')
