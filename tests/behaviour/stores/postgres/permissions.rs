//! Who may change locks, and who may only look.

use testkit::{PostgresServer, patient, postgres_query, try_postgres_query};

use super::{client, new_database, value};
use crate::common::{LONG, LockText, literal};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn role_that_may_read_all_data_looks_and_changes_nothing() {
    let server = PostgresServer::shared();
    let admin = server.url(&new_database(&server).await);
    postgres_query(&admin, "CREATE ROLE analyst LOGIN IN ROLE pg_read_all_data");
    let url = admin.replace("postgres@", "analyst@");
    let guard = client(&admin).await.on("k").lease(LONG).wait(LONG).acquire().await.unwrap();

    let viewer = patient(&url).read_only().wait(LONG).connect().await.unwrap();
    assert_eq!(viewer.holder(literal("k")).await.unwrap().unwrap().0, guard.owner());
    assert_eq!(viewer.inspect(literal("k")).await.unwrap().waiting_total(), Some(0));

    let analyst = patient(&url).wait(LONG).build().unwrap();
    let error = analyst.on("free").acquire().await.unwrap_err();
    assert!(error.to_string().contains("GRANT USAGE") && !error.is_retryable(), "{error}");

    // From the catalog, so that a function which is added later is tried too.
    let calls = "SELECT format('SELECT distlock.%I(%s)', proname, (
          SELECT string_agg(format('%L::%s', CASE WHEN it::text LIKE '%[]' THEN '{1}' ELSE '1' END, it), ',' ORDER BY at)
          FROM unnest(proargtypes::oid[]::regtype[]) WITH ORDINALITY AS one (it, at)))
        FROM pg_proc WHERE pronamespace = 'distlock'::regnamespace AND has_function_privilege('analyst', oid, 'EXECUTE')
        AND proname NOT IN ('inspect', 'list', 'look', 'version')";
    let calls = postgres_query(&admin, calls);
    assert!(calls.len() >= 14);
    for call in calls.iter().map(|row| row.get(0).unwrap()) {
        for (url, call) in [(&url, call), (&admin, &format!("SET ROLE analyst; {call}"))] {
            let error = try_postgres_query(url, call).expect_err(call);
            assert_eq!(error.code().unwrap().code(), "42501", "{call}: {error:?}");
        }
    }
    // This role needs SET ROLE to find the function, and is itself again when that runs.
    postgres_query(&admin, "CREATE ROLE visitor LOGIN NOINHERIT IN ROLE pg_read_all_data");
    for call in calls.iter().map(|row| row.get(0).unwrap()) {
        let call = call.replacen("SELECT", "SELECT set_config('role', 'none', true),", 1);
        let call = format!("SET ROLE pg_read_all_data; {call}");
        let error = try_postgres_query(&admin.replace("postgres@", "visitor@"), &call);
        assert_eq!(error.expect_err(&call).code().unwrap().code(), "42501", "{call}");
    }
    assert_eq!(value(&admin, "SELECT count(*) FROM distlock.locks"), "1");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn role_that_may_read_all_data_takes_locks_once_it_is_given_the_permission() {
    let server = PostgresServer::shared();
    for (role, grant) in [
        ("named", "GRANT USAGE ON SCHEMA distlock TO named"),
        ("anybody", "GRANT USAGE ON SCHEMA distlock TO PUBLIC"),
        ("heir", "CREATE ROLE team ROLE heir; GRANT USAGE ON SCHEMA distlock TO team"),
        ("writer", "GRANT pg_write_all_data TO writer"),
        ("proprietor", "ALTER SCHEMA distlock OWNER TO proprietor"),
    ] {
        let admin = server.url(&new_database(&server).await);
        let create = format!("CREATE ROLE {role} LOGIN IN ROLE pg_read_all_data; {grant}");
        postgres_query(&admin, &create);

        let locks = client(&admin.replace("postgres@", &format!("{role}@"))).await;

        locks.on("k").wait(LONG).acquire().await.expect(grant).release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owner_of_an_empty_schema_migrates_without_a_privilege_on_the_database() {
    let server = PostgresServer::shared();
    let admin = server.url(&new_database(&server).await);
    let prepare = "DROP SCHEMA distlock CASCADE; CREATE ROLE tenant LOGIN; \
                   CREATE SCHEMA distlock AUTHORIZATION tenant";
    postgres_query(&admin, prepare);
    let locks = patient(admin.replace("postgres@", "tenant@")).wait(LONG).build().unwrap();

    locks.migrate().await.unwrap();

    locks.check().await.unwrap();
}
