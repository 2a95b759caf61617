//! Locks behind a real Pgpool-II, which tracks transactions by the first statement of each message.

use testkit::{PostgresServer, eventually, patient, postgres_query};

use super::{client, empty_database, value};
use crate::common::{LONG, LockText};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Pgpool-II: .ci/run all_stores"]
async fn empty_database_is_migrated_and_its_lock_is_handed_over() {
    let server = PostgresServer::shared();
    let name = empty_database(&server);
    let (direct, url) = (server.url(&name), PostgresServer::url_through_pgpool(&name));
    postgres_query(&direct, &format!("CREATE ROLE {name} LOGIN"));
    let app = patient(url.replace("postgres@", &format!("{name}@"))).wait(LONG).build().unwrap();

    let error = app.migrate().await.unwrap_err();
    assert!(error.to_string().contains("GRANT CREATE") && !error.is_retryable(), "{error}");
    let owner = client(&url).await;
    let error = app.on("k").acquire().await.unwrap_err();
    assert!(error.to_string().contains("GRANT USAGE") && !error.is_retryable(), "{error}");
    postgres_query(&direct, &format!("GRANT USAGE ON SCHEMA distlock TO {name}"));

    let first = owner.on("k").lease(10 * LONG).wait(LONG).fencing().acquire().await.unwrap();
    let token = first.fencing_token().await.unwrap();
    let waiting = tokio::spawn(app.on("k").fencing().acquire());
    let is_queued = async || value(&direct, "SELECT count(*) FROM distlock.places") == "1";
    eventually("the waiter has queued", LONG, is_queued).await;
    assert!(!waiting.is_finished());
    first.release().await.unwrap();

    let second = waiting.await.unwrap().unwrap();
    assert!(second.fencing_token().await.unwrap() > token);
    second.release().await.unwrap();
}
