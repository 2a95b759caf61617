-- The functions for shared and limited locks. distlock.release and distlock.renew serve them too.

-- Adds an owner to the holders, or else queues it if `keep_ms` is not 0. Returns the codes of
-- distlock.contend.
CREATE OR REPLACE FUNCTION distlock.enter(
  k bytea, o text, lease_ms bigint, keep_ms bigint, listens_to text, claim_ms bigint,
  OUT code integer, OUT holder text, OUT remaining_ms bigint, OUT ahead bigint
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
  size integer;
  is_clear boolean;
BEGIN
  PERFORM distlock.check_right();
  PERFORM distlock.take_turn(k);
  code := 0;
  LOOP
    IF distlock.take(k, o, lease_ms) THEN
      code := 1;
      IF keep_ms <> 0 AND EXISTS (SELECT FROM distlock.places WHERE key = k AND owner <> o) THEN
        size := distlock.open_group(k);
      END IF;
      EXIT;
    END IF;
    size := distlock.open_group(k);
    IF size IS NULL THEN
      SELECT found.owner, found.remaining_ms INTO holder, remaining_ms FROM distlock.inspect(k) found;
      -- The lock may have expired between the statements.
      CONTINUE WHEN holder IS NULL;
    ELSIF EXISTS (SELECT FROM distlock.holders WHERE key = k AND owner = o) THEN
      code := 2;
    ELSE
      SELECT * INTO size, is_clear FROM distlock.let_in(k, claim_ms, size, false, o);
      IF is_clear AND distlock.has_room(k, size, distlock.limit_of(o)) THEN
        INSERT INTO distlock.holders VALUES (k, o, distlock.limit_of(o), distlock.after(lease_ms));
        size := size + 1;
        code := 1;
      ELSE
        holder := coalesce((SELECT owner FROM distlock.members(k, 1)), '');
        remaining_ms := distlock.until(distlock.first_end(k));
      END IF;
    END IF;
    EXIT;
  END LOOP;
  IF code = 0 THEN
    ahead := CASE WHEN keep_ms = 0 THEN 0 ELSE distlock.wait(k, o, keep_ms, listens_to) END;
  ELSE
    DELETE FROM distlock.places WHERE key = k AND owner = o;
  END IF;
  IF size IS NULL THEN
    RETURN;
  ELSIF code = 1 THEN
    PERFORM distlock.admit(k, claim_ms, size, true);
  ELSE
    PERFORM distlock.save_group(k, size);
  END IF;
END
$$;

-- Renews a holder as distlock.renew does. Then adds `others` in their order while there is room, whatever the queue
-- says. `brought` is how many of them are holders now.
CREATE OR REPLACE FUNCTION distlock.bring_along(
  k bytea, o text, lease_ms bigint, claim_ms bigint, others text[], leases_ms bigint[],
  OUT code integer, OUT brought integer
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
  size integer;
  other text;
BEGIN
  code := distlock.renew(k, o, lease_ms, claim_ms);
  brought := 0;
  size := CASE WHEN code IN (1, 6) THEN distlock.open_group(k) END;
  IF size IS NULL THEN
    RETURN;
  END IF;
  FOREACH other IN ARRAY others LOOP
    -- An owner is a holder already if this request was sent before.
    UPDATE distlock.holders SET expires = distlock.moved(expires, leases_ms[brought + 1])
    WHERE key = k AND owner = other;
    IF NOT FOUND THEN
      EXIT WHEN NOT distlock.has_room(k, size, distlock.limit_of(other));
      INSERT INTO distlock.holders VALUES (k, other, distlock.limit_of(other), distlock.after(leases_ms[brought + 1]));
      size := size + 1;
    END IF;
    brought := brought + 1;
  END LOOP;
  PERFORM distlock.save_group(k, size);
END
$$;

-- The three functions below do the work of several calls in one transaction. Each returns a row for each call, which
-- ends with the call's position in the arguments, from 1.

-- distlock.enter, without queueing.
CREATE OR REPLACE FUNCTION distlock.enter_all(keys bytea[], owners text[], leases_ms bigint[], claim_ms bigint)
RETURNS TABLE (code integer, holder text, remaining_ms bigint, ahead bigint, place bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  FOR place IN SELECT * FROM distlock.take_turns(keys) LOOP
    RETURN QUERY SELECT *, place FROM distlock.enter(keys[place], owners[place], leases_ms[place], 0, '', claim_ms);
  END LOOP;
END
$$;

-- distlock.renew.
CREATE OR REPLACE FUNCTION distlock.stay_all(keys bytea[], owners text[], leases_ms bigint[], claim_ms bigint)
RETURNS TABLE (code integer, place bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  FOR place IN SELECT * FROM distlock.take_turns(keys) LOOP
    code := distlock.renew(keys[place], owners[place], leases_ms[place], claim_ms);
    RETURN NEXT;
  END LOOP;
END
$$;

-- distlock.release.
CREATE OR REPLACE FUNCTION distlock.leave_all(keys bytea[], owners text[], claim_ms bigint)
RETURNS TABLE (code integer, heir text, place bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  FOR place IN SELECT * FROM distlock.take_turns(keys) LOOP
    RETURN QUERY SELECT *, place FROM distlock.release(keys[place], owners[place], claim_ms);
  END LOOP;
END
$$;
