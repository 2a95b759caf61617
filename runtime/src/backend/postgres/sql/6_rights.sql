-- A user of the schema may call these functions, and nothing else. See also distlock.check_right.

-- The version that `LockClient::migrate` checks. Raise it when a statement in these files changes.
CREATE OR REPLACE FUNCTION distlock.version() RETURNS integer LANGUAGE sql AS $$ SELECT 3; $$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA distlock FROM PUBLIC;
GRANT EXECUTE ON FUNCTION
  distlock.acquire, distlock.announce, distlock.bring_along, distlock.contend, distlock.draw, distlock.enter,
  distlock.enter_all, distlock.inspect, distlock.leave_all, distlock.list, distlock.look, distlock.release,
  distlock.renew, distlock.renew_all, distlock.replace, distlock.stay_all, distlock.version, distlock.wake
TO PUBLIC;
