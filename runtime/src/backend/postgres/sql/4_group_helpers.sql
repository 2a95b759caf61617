-- Helpers for shared and limited locks. Clients do not call these.
--
-- A holder that is alone stands in distlock.locks, like any other. When a second one comes they become a group: the
-- row then has an empty owner, and expires with the last of the rows in distlock.holders.
--
-- No step reads all holders. A session keeps the plans that it made while the tables were nearly empty, so the
-- functions through which a call reaches distlock.holders rule out sequential scans.

-- The most holders that this owner allows, itself included; 0 for any number, NULL for an exclusive
-- lock.
CREATE OR REPLACE FUNCTION distlock.limit_of(o text) RETURNS integer LANGUAGE sql AS $$
  SELECT CASE WHEN o LIKE '%+%' AND o ~ '/[0-9a-f]{32}[+][0-9]+$'
    THEN least(split_part(o, '+', -1)::numeric, 2147483647)::integer END;
$$;

-- The `most` members of a group whose leases end last, in that order.
CREATE OR REPLACE FUNCTION distlock.members(k bytea, most integer) RETURNS TABLE (owner text, expires timestamptz)
LANGUAGE plpgsql SET enable_seqscan = off SET enable_sort = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
  RETURN QUERY
    SELECT one.owner, one.expires FROM distlock.holders one WHERE one.key = k AND isfinite(one.expires)
    ORDER BY one.expires DESC LIMIT members.most;
END
$$;

-- When the first lease in a group ends.
CREATE OR REPLACE FUNCTION distlock.first_end(k bytea) RETURNS timestamptz LANGUAGE plpgsql SET enable_sort = off AS $$
BEGIN
  RETURN (SELECT expires FROM distlock.holders WHERE key = k AND isfinite(expires) ORDER BY expires LIMIT 1);
END
$$;

-- Whether a group of `size` has room for one more holder, whose own limit is `limit_of_one`.
CREATE OR REPLACE FUNCTION distlock.has_room(k bytea, size integer, limit_of_one integer) RETURNS boolean
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
  lowest integer := (SELECT most FROM distlock.holders WHERE key = k AND most > 0 ORDER BY most LIMIT 1);
BEGIN
  RETURN size < coalesce(least(lowest, nullif(limit_of_one, 0)), 2147483647);
END
$$;

-- Locks the row of a key, removes the members whose leases have ended, and returns how many are left. A lone holder
-- becomes a member. NULL if the lock is free or exclusive; otherwise distlock.admit must follow.
CREATE OR REPLACE FUNCTION distlock.open_group(k bytea) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
  held distlock.locks;
  moment timestamptz;
  ended integer;
  known integer;
BEGIN
  SELECT * INTO held FROM distlock.locks WHERE key = k FOR UPDATE;
  moment := clock_timestamp();
  IF held.key IS NULL OR held.expires <= moment THEN
    RETURN NULL;
  ELSIF held.owner <> '' THEN
    IF distlock.limit_of(held.owner) IS NULL THEN
      RETURN NULL;
    END IF;
    DELETE FROM distlock.holders WHERE key = k;
    INSERT INTO distlock.holders VALUES (k, held.owner, distlock.limit_of(held.owner), held.expires);
    RETURN 1;
  END IF;
  DELETE FROM distlock.holders WHERE key = k AND isfinite(expires) AND expires <= moment;
  GET DIAGNOSTICS ended = ROW_COUNT;
  SELECT size INTO known FROM distlock.groups WHERE key = k AND expires > moment;
  IF FOUND THEN
    RETURN known - ended;
  END IF;
  RETURN (SELECT count(*) FROM distlock.holders WHERE key = k);
END
$$;

-- Admits waiters from the head of the queue while there is room, but stops at `own`. `is_clear` if no waiter that can
-- be reached is left ahead of `own`.
--
-- With `has_news`, members have come or gone. The first waiter that is left is then told when its wait ends at the
-- latest, which may be sooner than it knows.
CREATE OR REPLACE FUNCTION distlock.let_in(
  k bytea, claim_ms bigint, INOUT size integer, has_news boolean, own text, OUT is_clear boolean
) LANGUAGE plpgsql AS $$
DECLARE
  place distlock.places;
  most integer;
  ends timestamptz;
BEGIN
  is_clear := true;
  FOR place IN SELECT * FROM distlock.places WHERE key = k AND expires > clock_timestamp() ORDER BY ticket LOOP
    EXIT WHEN place.owner = own;
    CONTINUE WHEN NOT distlock.is_there(place);
    most := distlock.limit_of(place.owner);
    IF place.channel = '' OR most IS NULL OR NOT distlock.has_room(k, size, most) THEN
      is_clear := false;
      IF has_news THEN
        ends := CASE WHEN most IS NULL THEN (SELECT expires FROM distlock.members(k, 1)) ELSE distlock.first_end(k) END;
        PERFORM distlock.tell(place, 'next ' || distlock.until(ends));
      END IF;
      EXIT;
    END IF;
    INSERT INTO distlock.holders VALUES (k, place.owner, most, distlock.after(claim_ms)) ON CONFLICT DO NOTHING;
    size := size + FOUND::integer;
    has_news := true;
    DELETE FROM distlock.places WHERE key = k AND owner = place.owner;
    PERFORM distlock.tell(place, 'grant');
  END LOOP;
END
$$;

-- Writes a group to the row of its lock, and its size to distlock.groups.
CREATE OR REPLACE FUNCTION distlock.save_group(k bytea, size integer) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  UPDATE distlock.locks held SET owner = '', expires = last.expires FROM distlock.members(k, 1) last
  WHERE held.key = k AND (held.owner <> '' OR held.expires <> last.expires);
  -- A refusal changes nothing, and so does not wait for the disk.
  IF NOT EXISTS (
    SELECT FROM distlock.groups known
    WHERE known.key = k AND known.size = save_group.size AND known.expires > clock_timestamp()
  ) THEN
    INSERT INTO distlock.groups AS known VALUES (k, save_group.size, distlock.after(50000))
    ON CONFLICT (key) DO UPDATE SET size = excluded.size,
      expires = CASE WHEN known.expires > clock_timestamp() THEN known.expires ELSE excluded.expires END;
  END IF;
END
$$;

-- Admits waiters and saves the group. False if nobody holds the lock.
--
-- A call that began before `migrate` ends with this function too, and gives no size: so the one with two arguments
-- must not stay.
DROP FUNCTION IF EXISTS distlock.admit(bytea, bigint);
CREATE OR REPLACE FUNCTION distlock.admit(
  k bytea, claim_ms bigint, size integer DEFAULT NULL, has_news boolean DEFAULT false
) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  IF size IS NULL THEN
    size := (SELECT count(*) FROM distlock.holders WHERE key = k);
  END IF;
  IF distlock.first_end(k) IS NULL THEN
    DELETE FROM distlock.groups WHERE key = k;
    RETURN false;
  END IF;
  PERFORM distlock.save_group(k, (distlock.let_in(k, claim_ms, size, has_news, NULL)).size);
  RETURN true;
END
$$;

-- The part of distlock.release for a lock that others may hold too.
CREATE OR REPLACE FUNCTION distlock.leave(k bytea, o text, claim_ms bigint, OUT code integer, OUT next text)
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  size integer := distlock.open_group(k);
BEGIN
  IF size IS NULL THEN
    -- The lock has just expired.
    code := 2;
    PERFORM distlock.hand_on(k, NULL, claim_ms);
    RETURN;
  END IF;
  DELETE FROM distlock.holders WHERE key = k AND owner = o;
  code := CASE WHEN FOUND THEN 1 ELSE 3 END;
  IF NOT distlock.admit(k, claim_ms, size - (code = 1)::integer, true) THEN
    next := distlock.hand_on(k, '', claim_ms);
  END IF;
END
$$;

-- The part of distlock.renew for an owner with a limit. Returns the new end of its lease, or NULL if it is no holder.
CREATE OR REPLACE FUNCTION distlock.stay(k bytea, o text, lease_ms bigint, claim_ms bigint) RETURNS timestamptz
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  size integer;
  ends timestamptz;
BEGIN
  PERFORM distlock.take_turn(k);
  UPDATE distlock.locks SET expires = distlock.moved(expires, lease_ms)
  WHERE key = k AND owner = o AND expires > clock_timestamp() AND NOT EXISTS (SELECT FROM distlock.places WHERE key = k)
  RETURNING expires INTO ends;
  IF FOUND THEN
    RETURN ends;
  END IF;
  size := distlock.open_group(k);
  IF size IS NOT NULL THEN
    UPDATE distlock.holders SET expires = distlock.moved(expires, lease_ms)
    WHERE key = k AND owner = o RETURNING expires INTO ends;
    PERFORM distlock.admit(k, claim_ms, size);
  END IF;
  RETURN ends;
END
$$;

-- Takes the turns of several keys, and returns the positions of the keys in the order in which their rows must be
-- locked. Every call uses these two orders, so that no two wait for each other.
CREATE OR REPLACE FUNCTION distlock.take_turns(keys bytea[]) RETURNS SETOF bigint LANGUAGE plpgsql AS $$
DECLARE
  k bytea;
BEGIN
  FOR k IN SELECT key FROM unnest(keys) key GROUP BY key ORDER BY hashtext(encode(key, 'hex')) LOOP
    PERFORM distlock.take_turn(k);
  END LOOP;
  RETURN QUERY SELECT one.place FROM unnest(keys) WITH ORDINALITY AS one (key, place) ORDER BY one.key, one.place;
END
$$;
