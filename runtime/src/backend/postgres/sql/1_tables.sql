-- The tables of distlock. `LockClient::migrate` runs the files of this folder in the order of their names, in one
-- transaction. They may run again at any time, also while clients are at work.

-- Not IF NOT EXISTS, which needs the privilege CREATE on the database even if the schema exists.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'distlock') THEN CREATE SCHEMA distlock; END IF;
END $$;

-- The functions run as their owner, so what an update adds must belong to that role, whoever runs the update.
DO $$ BEGIN
  PERFORM pg_catalog.set_config('role', pg_catalog.pg_get_userbyid(proowner), true)
  FROM pg_catalog.pg_proc WHERE oid = pg_catalog.to_regproc('distlock.acquire');
END $$;

-- A lock is held if it has a row that has not expired. Keys are bytes, since a collation may treat
-- two texts as equal. `expires` has no index, which each renewal would have to update.
CREATE TABLE IF NOT EXISTS distlock.locks (
  key bytea PRIMARY KEY,
  -- Empty if several hold the lock, see distlock.holders.
  owner text COLLATE "C" NOT NULL,
  expires timestamptz NOT NULL
) WITH (fillfactor = 70);

-- The holders of a shared or limited lock. A holder that is alone needs no row here.
CREATE TABLE IF NOT EXISTS distlock.holders (
  key bytea NOT NULL,
  owner text COLLATE "C" NOT NULL,
  -- The most holders that this holder allows, itself included; 0 for any number.
  most integer NOT NULL,
  expires timestamptz NOT NULL,
  PRIMARY KEY (key, owner)
) WITH (fillfactor = 70);

-- CREATE INDEX locks out the table's writers, even if the index exists, and they queue behind it while it waits. So it
-- runs only if it must, and never waits for long.
DO $$
DECLARE
  usual text := pg_catalog.current_setting('lock_timeout');
BEGIN
  WHILE pg_catalog.to_regclass('distlock.holders_by_end') IS NULL
     OR pg_catalog.to_regclass('distlock.holders_by_limit') IS NULL LOOP
    -- Waits for a VACUUM, and holds up no call meanwhile.
    LOCK TABLE distlock.holders IN SHARE UPDATE EXCLUSIVE MODE;
    BEGIN
      SET LOCAL lock_timeout = '50ms';
      -- The condition always holds. Only queries that name it can use the index, so none looks for an owner in it.
      CREATE INDEX IF NOT EXISTS holders_by_end ON distlock.holders (key, expires) WHERE isfinite(expires);
      CREATE INDEX IF NOT EXISTS holders_by_limit ON distlock.holders (key, most) WHERE most > 0;
      PERFORM pg_catalog.set_config('lock_timeout', usual, true);
    EXCEPTION WHEN lock_not_available THEN
      PERFORM pg_catalog.pg_sleep(0.5);
    END;
  END LOOP;
END $$;

-- How many rows a key has in distlock.holders, so that they need not be counted for each call. They are when the
-- number has expired, which is before distlock.clean may have deleted one, and also makes up for a DELETE by hand.
CREATE TABLE IF NOT EXISTS distlock.groups (
  key bytea PRIMARY KEY,
  size integer NOT NULL,
  expires timestamptz NOT NULL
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
