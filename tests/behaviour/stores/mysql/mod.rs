//! Behaviour that is specific to locks in MariaDB and MySQL.

use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::{LockClient, LockErrorKind, LockKey};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use testkit::{mysql_url, patient, unique_key};

use crate::access::accounts::{as_app, shop};

mod handshakes;
mod proxies;
mod roles;
mod rows;
mod sessions;
mod settings;
pub(crate) mod tls;

/// For example, an administrator selects the row `FOR UPDATE` and commits later.
#[tokio::test(flavor = "multi_thread")]
async fn row_that_somebody_keeps_locked_is_no_error_of_a_call_that_waits() {
    let client = patient(mysql_url()).connect().await.unwrap();
    let [blocked, other] = ["blocked", "other"].map(unique_key);
    let lock = |key: &str| client.lock(LockKey::literal(key.to_owned()));
    lock(&blocked).acquire().await.unwrap().release().await.unwrap();
    let mut somebody = Conn::new(Opts::from_url(mysql_url()).unwrap()).await.unwrap();
    somebody.query_drop("START TRANSACTION").await.unwrap();
    let row = format!("SELECT * FROM distlock_locks WHERE name = '{blocked}' FOR UPDATE");
    somebody.query_drop(row).await.unwrap();

    let waiting = tokio::spawn(lock(&blocked).wait(Duration::from_mins(1)).acquire());
    // Longer than the database waits for the row, and than the client waits for the database.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    let elsewhere = lock(&other).wait(Duration::from_mins(1)).acquire().await;
    elsewhere.unwrap().release().await.unwrap();
    assert!(!waiting.is_finished());

    somebody.query_drop("COMMIT").await.unwrap();
    waiting.await.unwrap().unwrap().release().await.unwrap();
}

/// MariaDB cannot notify the holder any earlier.
#[tokio::test(flavor = "multi_thread")]
async fn holder_whose_lock_was_taken_learns_of_it_by_its_next_renewal() {
    let [client, operator, other] = [(); 3].map(|()| patient(mysql_url()).build().unwrap());
    let key = LockKey::literal(unique_key("taken"));
    let stuck = client.lock(&key).lease(Duration::from_secs(3)).acquire().await.unwrap();
    let status = operator.inspect(&key).await.unwrap();
    assert_eq!((status.holders().len(), status.waiting_total()), (1, None));

    assert!(operator.force_unlock(&key).await.unwrap().was_held());

    let next = other.lock(&key).acquire().await.unwrap();
    stuck.lost().await;
    next.check().unwrap();
    next.release().await.unwrap();
}

#[tokio::test]
async fn what_the_database_does_not_have_is_refused_by_the_call() {
    let client = patient(mysql_url()).connect().await.unwrap();
    for options in [LockOptions::new().shared(), LockOptions::new().max_holders(3)] {
        let key = LockKey::literal(unique_key("refused"));
        let error = client.lock(key).options(options).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
        assert!(error.to_string().contains("use Redis"), "{error}");
    }
}

#[test]
fn settings_that_cannot_work_are_refused_when_the_client_is_built() {
    let url = "mysql://app:secret@db.example/shop";
    let refused = [
        (patient(url).min_replicas(1), "semi-synchronous"),
        (LockClient::builder().quorum([url, "memory:", "memory:"]), "cannot be a MariaDB"),
        (LockClient::builder().url("mariadb://app:secret@db.example"), "no database"),
    ];
    for (builder, reason) in refused {
        let error = builder.build().unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config);
        assert!(error.to_string().contains(reason), "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}
