//! `migrate` while the database starts.

use std::time::Instant;

use distlock::LockErrorKind;
use testkit::{Proxy, StoreServer, patient, woken_within};
use tokio::time::timeout;

use crate::common::{LONG, LockText, ms};

async fn migration_is_retried_within_wait(store: &str) {
    let server = StoreServer::start(store).unwrap();
    let proxy = Proxy::blind(server.addresses()[0]);
    let client = |wait| patient(server.url_by(&[proxy.address()])).wait(wait).build().unwrap();
    proxy.refuse();

    let start = Instant::now();
    let error = woken_within(LONG, client(ms(300)).migrate()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    assert!(start.elapsed() >= ms(300), "{error}");

    let locks = client(LONG);
    let mut migrating = Box::pin(locks.migrate());
    timeout(ms(300), &mut migrating).await.expect_err("it keeps trying");
    proxy.heal();
    migrating.await.unwrap();
    locks.on("k").run(|_| async {}).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn migration_is_retried_within_wait_on_postgres() {
    migration_is_retried_within_wait("postgres").await;
}

#[tokio::test]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
async fn migration_is_retried_within_wait_on_mysql() {
    migration_is_retried_within_wait("mysql").await;
}
