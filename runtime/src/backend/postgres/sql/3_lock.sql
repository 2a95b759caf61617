-- The functions for locks with one holder. Each call is one transaction, so a frozen client keeps
-- no row locked. Calls run with the rights of the tables' owner, and expect READ COMMITTED.

-- Returns the holder whose lease ends last, or NULL if the lock is free.
CREATE OR REPLACE FUNCTION distlock.inspect(k bytea, OUT owner text, OUT remaining_ms bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  SELECT held.owner, distlock.until(held.expires) INTO owner, remaining_ms
  FROM distlock.locks held WHERE held.key = k AND held.expires > clock_timestamp();
  IF owner = '' THEN
    SELECT one.owner INTO owner FROM distlock.members(k, 1) one;
  END IF;
END
$$;

-- Takes a free lock and returns NULL. Otherwise returns the holder.
CREATE OR REPLACE FUNCTION distlock.acquire(k bytea, o text, lease_ms bigint, OUT holder text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM distlock.check_right();
  LOOP
    -- Read first: a refusal then writes nothing, and does not wait for the disk.
    SELECT found.owner INTO holder FROM distlock.inspect(k) found;
    EXIT WHEN holder IS NOT NULL;
    IF distlock.take(k, o, lease_ms) THEN
      IF random() < 0.05 THEN
        PERFORM distlock.clean();
      END IF;
      EXIT;
    END IF;
  END LOOP;
END
$$;

-- Takes a free lock, or a place in its queue.
--
-- code 1  it was free
--      2  it is the owner's already
--      0  `holder` has it for `remaining_ms`, and `ahead` others wait
CREATE OR REPLACE FUNCTION distlock.contend(
  k bytea, o text, lease_ms bigint, keep_ms bigint, listens_to text,
  OUT code integer, OUT holder text, OUT remaining_ms bigint, OUT ahead bigint
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM distlock.check_right();
  PERFORM distlock.take_turn(k);
  LOOP
    IF distlock.take(k, o, lease_ms) THEN
      code := 1;
      EXIT;
    END IF;
    SELECT found.owner, found.remaining_ms INTO holder, remaining_ms FROM distlock.inspect(k) found;
    -- The lock may have expired between the two statements.
    IF holder IS NOT NULL THEN
      code := CASE WHEN holder = o THEN 2 ELSE 0 END;
      EXIT;
    END IF;
  END LOOP;
  IF code = 0 THEN
    ahead := distlock.wait(k, o, keep_ms, listens_to);
  ELSE
    DELETE FROM distlock.places WHERE key = k AND owner = o;
  END IF;
END
$$;

-- Ends an owner's hold and its place in the queue.
--
-- code 1  the lock was the owner's, and is now that of `next`, or free
--      2  nobody holds it; those who wait are served all the same
--      3  another owner holds it
CREATE OR REPLACE FUNCTION distlock.release(k bytea, o text, claim_ms bigint, OUT code integer, OUT next text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  held distlock.locks;
BEGIN
  PERFORM distlock.check_right();
  -- Does not wait for the disk. If the server crashes at this moment, the lock is the former owner's again until its
  -- lease ends. A new owner is not harmed: it renews the lock before it relies on it, which waits for both.
  PERFORM set_config('synchronous_commit', 'off', true);
  PERFORM distlock.take_turn(k);
  DELETE FROM distlock.places WHERE key = k AND owner = o;
  SELECT * INTO held FROM distlock.locks WHERE key = k FOR UPDATE;
  IF held.key IS NULL OR held.expires <= clock_timestamp() THEN
    code := 2;
    IF EXISTS (SELECT FROM distlock.places WHERE key = k) THEN
      PERFORM distlock.hand_on(k, NULL, claim_ms);
    END IF;
  ELSIF held.owner = o THEN
    code := 1;
    next := distlock.hand_on(k, o, claim_ms);
  ELSIF held.owner = '' OR distlock.limit_of(held.owner) IS NOT NULL THEN
    SELECT * INTO code, next FROM distlock.leave(k, o, claim_ms);
  ELSE
    code := 3;
  END IF;
END
$$;

-- Tells the first waiter that the lock may be free, and the second when to ask if the first does
-- not take it. Returns whether a waiter was notified.
CREATE OR REPLACE FUNCTION distlock.wake(k bytea, claim_ms bigint, OUT was_told boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  place distlock.places;
BEGIN
  PERFORM distlock.check_right();
  was_told := false;
  FOR place IN
    SELECT * FROM distlock.places WHERE key = k AND expires > clock_timestamp() AND channel <> '' ORDER BY ticket LIMIT 64
  LOOP
    CONTINUE WHEN NOT distlock.is_there(place);
    PERFORM distlock.tell(place, 'next ' || CASE WHEN was_told THEN claim_ms ELSE 0 END);
    EXIT WHEN was_told;
    was_told := true;
  END LOOP;
END
$$;

-- Renews a hold for at least `lease_ms`, or exactly -`lease_ms` if that is negative.
--
-- code 1  renewed
--      2  nobody holds the lock
--      3  another owner does
--      6  renewed, and the lease ends over a second later than was asked for
CREATE OR REPLACE FUNCTION distlock.renew(k bytea, o text, lease_ms bigint, claim_ms bigint, OUT code integer)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  ends timestamptz;
BEGIN
  PERFORM distlock.check_right();
  IF distlock.limit_of(o) IS NULL THEN
    UPDATE distlock.locks SET expires = distlock.moved(expires, lease_ms)
    WHERE key = k AND owner = o AND expires > clock_timestamp() RETURNING expires INTO ends;
  ELSE
    ends := distlock.stay(k, o, lease_ms, claim_ms);
  END IF;
  IF ends IS NULL THEN
    code := CASE WHEN EXISTS (SELECT FROM distlock.locks WHERE key = k AND expires > clock_timestamp()) THEN 3 ELSE 2 END;
    RETURN;
  END IF;
  code := CASE WHEN ends > distlock.after(abs(lease_ms) + 1000) THEN 6 ELSE 1 END;
END
$$;

-- Renews several locks that have one holder each, in one transaction. `codes` are in the order of the arguments.
CREATE OR REPLACE FUNCTION distlock.renew_all(keys bytea[], owners text[], leases_ms bigint[], OUT codes text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  found integer[] := array_fill(0, ARRAY[cardinality(keys)]);
  place bigint;
BEGIN
  -- In the order of their keys, so that no two of these calls wait for each other.
  FOR place IN SELECT one.place FROM unnest(keys) WITH ORDINALITY AS one (key, place) ORDER BY one.key LOOP
    found[place] := distlock.renew(keys[place], owners[place], leases_ms[place], 0);
  END LOOP;
  codes := array_to_string(found, ',');
END
$$;

-- The next fencing token: higher than all before, and about 2048 times the milliseconds since 1970, as in Redis. So tokens
-- also grow from one server to the next: after a failover that has lost the latest ones, or a change of the store.
CREATE OR REPLACE FUNCTION distlock.next_token() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  by_clock bigint := floor(extract(epoch FROM clock_timestamp()) * 1000) * 2048;
  token bigint := nextval('distlock.tokens');
BEGIN
  IF token > by_clock - 100 * 2048 THEN
    RETURN token;
  END IF;
  -- The sequence is behind the clock by more than 100 ms. One at a time, so that nobody sets it back.
  PERFORM pg_advisory_xact_lock(1684632685, 0);
  IF (SELECT last_value FROM distlock.tokens) < by_clock THEN
    PERFORM setval('distlock.tokens', by_clock);
  END IF;
  RETURN nextval('distlock.tokens');
END
$$;

-- Draws a fencing token for the owner of a lock. Takes a free lock first, unless `lease_ms` is 0.
-- If the owner does not hold the lock, returns the holder, or NULL if it is free.
CREATE OR REPLACE FUNCTION distlock.draw(k bytea, o text, lease_ms bigint, OUT token bigint, OUT holder text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM distlock.check_right();
  IF lease_ms <> 0 THEN
    holder := distlock.acquire(k, o, lease_ms);
  END IF;
  -- While the row is locked, nobody else can get the lock: tokens are in the order of the grants.
  PERFORM FROM distlock.locks WHERE key = k AND owner = o AND expires > clock_timestamp() FOR UPDATE;
  IF FOUND THEN
    holder := NULL;
    token := distlock.next_token();
  ELSE
    SELECT found.owner INTO holder FROM distlock.inspect(k) found;
  END IF;
END
$$;
