-- Shared and limited locks. Each has one row in distlock.locks, with an empty owner, which expires
-- with its last holder.

-- The most holders that this owner allows, itself included; 0 for any number, NULL for an exclusive
-- lock.
CREATE OR REPLACE FUNCTION distlock.limit_of(o text) RETURNS integer LANGUAGE sql AS $$
  SELECT (regexp_match(o, '/[0-9a-f]{32}[+]([0-9]+)$'))[1]::integer;
$$;

-- Whether the lock has room for one more holder, whose own limit is `limit_of_one`.
CREATE OR REPLACE FUNCTION distlock.has_room(k bytea, limit_of_one integer) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  RETURN (
    SELECT count(*) < coalesce(least(min(nullif(most, 0)), nullif(limit_of_one, 0)), 2147483647)
    FROM distlock.holders WHERE key = k
  );
END
$$;

-- Admits waiters from the head of the queue while there is room. False if nobody holds the lock.
CREATE OR REPLACE FUNCTION distlock.admit(k bytea, claim_ms bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  place distlock.places;
  most integer;
BEGIN
  DELETE FROM distlock.holders WHERE key = k AND expires <= clock_timestamp();
  IF NOT EXISTS (SELECT FROM distlock.holders WHERE key = k) THEN
    RETURN false;
  END IF;
  FOR place IN
    SELECT * FROM distlock.places WHERE key = k AND expires > clock_timestamp() ORDER BY ticket LIMIT 64
  LOOP
    CONTINUE WHEN NOT distlock.is_there(place);
    most := distlock.limit_of(place.owner);
    EXIT WHEN place.channel = '' OR most IS NULL OR NOT distlock.has_room(k, most);
    INSERT INTO distlock.holders VALUES (k, place.owner, most, distlock.after(claim_ms));
    DELETE FROM distlock.places WHERE key = k AND owner = place.owner;
    PERFORM distlock.tell(place, 'grant');
  END LOOP;
  UPDATE distlock.locks SET expires = (SELECT max(one.expires) FROM distlock.holders one WHERE one.key = k) WHERE key = k;
  RETURN true;
END
$$;

-- Adds an owner to the holders, or else queues it if `keep_ms` is not 0. Returns the codes of
-- distlock.contend.
CREATE OR REPLACE FUNCTION distlock.enter(
  k bytea, o text, lease_ms bigint, keep_ms bigint, listens_to text, claim_ms bigint,
  OUT code integer, OUT holder text, OUT remaining_ms bigint, OUT ahead bigint
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  most integer := distlock.limit_of(o);
  held distlock.locks;
  is_behind boolean;
BEGIN
  PERFORM distlock.take_turn(k);
  LOOP
    IF distlock.take(k, '', lease_ms) THEN
      DELETE FROM distlock.holders WHERE key = k;
      code := 1;
      EXIT;
    END IF;
    SELECT * INTO held FROM distlock.locks WHERE key = k AND expires > clock_timestamp() FOR UPDATE;
    CONTINUE WHEN held.key IS NULL;
    DELETE FROM distlock.holders WHERE key = k AND expires <= clock_timestamp();
    IF held.owner = o OR EXISTS (SELECT FROM distlock.holders WHERE key = k AND owner = o) THEN
      code := 2;
    ELSE
      is_behind := EXISTS (
        SELECT FROM distlock.places place
        WHERE key = k AND expires > clock_timestamp() AND distlock.is_there(place)
          AND ticket < coalesce((SELECT ticket FROM distlock.places WHERE key = k AND owner = o), 9223372036854775807)
      );
      code := CASE WHEN held.owner = '' AND distlock.has_room(k, most) AND NOT is_behind THEN 1 ELSE 0 END;
    END IF;
    EXIT;
  END LOOP;
  IF code = 0 THEN
    SELECT found.owner, found.remaining_ms INTO holder, remaining_ms FROM distlock.inspect(k) found;
    remaining_ms := coalesce((SELECT distlock.until(min(expires)) FROM distlock.holders WHERE key = k), remaining_ms, 0);
    holder := coalesce(holder, '');
    ahead := CASE WHEN keep_ms = 0 THEN 0 ELSE distlock.wait(k, o, keep_ms, listens_to) END;
    RETURN;
  END IF;
  DELETE FROM distlock.places WHERE key = k AND owner = o;
  IF code = 1 THEN
    INSERT INTO distlock.holders VALUES (k, o, most, distlock.after(lease_ms));
    PERFORM distlock.admit(k, claim_ms);
  END IF;
END
$$;
