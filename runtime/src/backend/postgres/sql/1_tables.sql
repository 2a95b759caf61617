-- The tables of distlock. `LockClient::migrate` runs the files of this folder in the order of their names, in one
-- transaction. They may run again at any time, also while clients are at work.

CREATE SCHEMA IF NOT EXISTS distlock;

-- A lock is held if it has a row that has not expired. Keys are bytes, since a collation may treat
-- two texts as equal. `expires` has no index, which each renewal would have to update.
CREATE TABLE IF NOT EXISTS distlock.locks (
  key bytea PRIMARY KEY,
  -- Empty if several hold the lock, see distlock.holders.
  owner text COLLATE "C" NOT NULL,
  expires timestamptz NOT NULL
) WITH (fillfactor = 70);

-- The holders of shared and limited locks.
CREATE TABLE IF NOT EXISTS distlock.holders (
  key bytea NOT NULL,
  owner text COLLATE "C" NOT NULL,
  -- The most holders that this holder allows, itself included; 0 for any number.
  most integer NOT NULL,
  expires timestamptz NOT NULL,
  PRIMARY KEY (key, owner)
) WITH (fillfactor = 70);

-- The waiters. The lowest ticket is next.
CREATE TABLE IF NOT EXISTS distlock.places (
  key bytea NOT NULL,
  owner text COLLATE "C" NOT NULL,
  ticket bigint GENERATED ALWAYS AS IDENTITY,
  expires timestamptz NOT NULL,
  -- The client's LISTEN channel and its session. The channel is empty if the client polls instead.
  channel text NOT NULL,
  session integer NOT NULL,
  PRIMARY KEY (key, owner)
) WITH (fillfactor = 70);

-- The last fencing token of all keys.
CREATE SEQUENCE IF NOT EXISTS distlock.tokens AS bigint;
