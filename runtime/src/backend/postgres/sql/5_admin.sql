-- The functions for operators and tools.

-- Returns up to `most` holders, latest expiry first; up to `most` waiters, in queue order; and the
-- number of all waiters.
CREATE OR REPLACE FUNCTION distlock.look(k bytea, most integer)
RETURNS TABLE (what text, owner text, number bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
BEGIN
  RETURN QUERY
    SELECT 'holder', one.owner, distlock.until(one.expires)
    FROM distlock.held_by(k, most) one ORDER BY one.expires DESC, one.owner DESC;
  RETURN QUERY
    SELECT 'waiting', place.owner, place.ticket
    FROM distlock.places place WHERE place.key = k AND place.expires > clock_timestamp() ORDER BY place.ticket LIMIT most;
  RETURN QUERY
    SELECT 'total', '', count(*) FROM distlock.places place WHERE place.key = k AND place.expires > clock_timestamp();
END
$$;

-- The `most` current holders of a lock whose leases end last.
DROP FUNCTION IF EXISTS distlock.held_by(bytea);
CREATE OR REPLACE FUNCTION distlock.held_by(k bytea, most integer DEFAULT 2147483647)
RETURNS TABLE (owner text, expires timestamptz) LANGUAGE plpgsql AS $$
BEGIN
  SELECT held.owner, held.expires INTO owner, expires
  FROM distlock.locks held WHERE held.key = k AND held.expires > clock_timestamp() AND most > 0;
  IF owner = '' THEN
    RETURN QUERY SELECT * FROM distlock.members(k, most) one WHERE one.expires > clock_timestamp();
  ELSIF FOUND THEN
    RETURN NEXT;
  END IF;
END
$$;

-- A page of the locks with `first` <= key < `last`, in key order. An empty `last` is no bound. An
-- expired lock has no owner.
CREATE OR REPLACE FUNCTION distlock.list(first bytea, last bytea, page integer, most integer)
RETURNS TABLE (key text, owner text, remaining_ms bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
BEGIN
  RETURN QUERY
    SELECT encode(held.key, 'hex'), one.owner, distlock.until(one.expires)
    FROM (
      SELECT row.key FROM distlock.locks row
      WHERE row.key >= first AND (last = '' OR row.key < last) ORDER BY row.key LIMIT page
    ) held
    LEFT JOIN LATERAL distlock.held_by(held.key, most) one ON true
    ORDER BY held.key, one.expires DESC, one.owner DESC;
END
$$;

-- Transfers the hold of `former` to another owner. An empty `former` replaces all holders.
--
-- code 1  done; the former owner had `remaining_ms` left, NULL if the new one had the lock already
--      2  nobody holds the lock
--      3  `holder` has it, and not `former`
CREATE OR REPLACE FUNCTION distlock.replace(
  k bytea, former text, o text, lease_ms bigint, OUT code integer, OUT holder text, OUT remaining_ms bigint
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
  held distlock.locks;
  ends timestamptz;
BEGIN
  PERFORM distlock.check_right();
  PERFORM distlock.take_turn(k);
  SELECT * INTO held FROM distlock.locks WHERE key = k AND expires > clock_timestamp() FOR UPDATE;
  SELECT one.owner INTO holder FROM distlock.held_by(k, 1) one;
  IF holder IS NULL THEN
    code := 2;
    RETURN;
  END IF;
  ends := distlock.end_of_hold(held, o);
  IF ends IS NOT NULL THEN
    -- An earlier send of this request did it. The lease only gets longer.
    ends := greatest(ends, distlock.after(lease_ms));
  ELSE
    ends := CASE WHEN former = '' THEN held.expires ELSE distlock.end_of_hold(held, former) END;
    IF ends IS NULL THEN
      code := 3;
      RETURN;
    END IF;
    remaining_ms := distlock.until(ends);
    ends := distlock.after(lease_ms);
  END IF;
  code := 1;
  IF held.owner <> '' OR (former = '' AND remaining_ms IS NOT NULL) THEN
    DELETE FROM distlock.holders WHERE key = k;
    UPDATE distlock.locks SET owner = o, expires = ends WHERE key = k;
  ELSE
    UPDATE distlock.holders SET owner = o, expires = ends
    WHERE key = k AND owner = CASE WHEN remaining_ms IS NULL THEN o ELSE former END;
    UPDATE distlock.locks SET expires = (SELECT one.expires FROM distlock.members(k, 1) one) WHERE key = k;
  END IF;
END
$$;

-- When the hold of an owner ends. NULL if it is none of the holders of this lock.
CREATE OR REPLACE FUNCTION distlock.end_of_hold(held distlock.locks, o text) RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
  IF held.owner <> '' THEN
    RETURN CASE WHEN held.owner = o THEN held.expires END;
  END IF;
  RETURN (SELECT expires FROM distlock.holders WHERE key = held.key AND owner = o AND expires > clock_timestamp());
END
$$;

-- Tells all clients that a lock has another owner.
CREATE OR REPLACE FUNCTION distlock.announce(k bytea, OUT done boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM distlock.check_right();
  PERFORM pg_notify('distlock', concat_ws(chr(10), 'replaced', encode(k, 'hex'), ''));
  done := true;
END
$$;
