//! Tests with frozen clients, lost replies, server restarts and locked rows.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use mysql_async::OptsBuilder;
use mysql_async::prelude::Queryable;
use tokio::time::timeout;

use super::Database;
use crate::backend::contract::{
    CLAIM, Contender, KEEP, LEASE, TestStore, eventually, hold, kind_of, lock,
};
use crate::backend::mysql::{MysqlBackend, MysqlConfig};
use crate::backend::{
    Acquired, Backend, BoxFuture, Channel, Contended, Issued, Lock, Released, Renewal, Renewed,
    StoreErrorKind, StoreResult,
};

async fn open(database: &Database) -> Arc<dyn Channel> {
    database.backend().open().await.unwrap()
}

/// Sends a request on a separate runtime, which then freezes until the returned sender is dropped.
fn freeze_after<T: 'static>(
    database: &Database,
    request: impl FnOnce(Arc<dyn Channel>) -> BoxFuture<StoreResult<T>> + Send + 'static,
) -> mpsc::Sender<()> {
    let backend = database.backend();
    let ((thaw, frozen), (sent, is_sent)) = (mpsc::channel(), mpsc::channel());
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let channel = runtime.block_on(backend.open()).unwrap();
        let _context = runtime.enter();
        let mut request = request(channel);
        assert!(request.as_mut().now_or_never().is_none());
        sent.send(()).unwrap();
        let _ = frozen.recv();
    });
    is_sent.recv().unwrap();
    thaw
}

/// The database completes every kind of step without the frozen client.
#[tokio::test]
async fn the_next_caller_is_in_when_the_lease_of_a_frozen_one_ends() {
    let database = Database::new();
    let lease = Duration::from_secs(1);
    let ours = |key| lock(key, "frozen");
    let contender = Contender::on(database.backend()).await;
    for key in ["replaced", "renewed", "released"] {
        contender.channel().acquire(&ours(key), lease).await.unwrap();
    }
    let _frozen = [
        freeze_after(&database, move |it| it.acquire(&ours("taken"), lease)),
        freeze_after(&database, move |it| it.issue_token(&ours("fenced"), Some(lease))),
        freeze_after(&database, move |it| it.renew(&[Renewal::new(ours("renewed"), lease)])),
        freeze_after(&database, move |it| it.release(&ours("released"), CLAIM)),
        freeze_after(&database, move |it| {
            it.into_admin().unwrap().replace(None, &lock("replaced", "new"), lease)
        }),
    ];
    // Read the rows whether or not their leases have ended: opening the connections above may take
    // longer than a lease.
    let is_written = |key: &str| {
        let row = format!("SELECT 1 FROM distlock_locks WHERE name = '{key}' AND owner = 'frozen'");
        !database.run(&row).is_empty()
    };
    eventually("all steps take effect", || {
        is_written("taken") && is_written("fenced") && database.get("released").is_none()
    })
    .await;

    for key in ["taken", "fenced", "renewed", "released", "replaced"] {
        let next = lock(key, "next");
        let getting_in = async { while contender.contend(&next).await != Contended::Granted {} };
        // A transaction that is left open would last until the connection ends.
        timeout(10 * lease, getting_in).await.unwrap_or_else(|_| panic!("{key} is still held"));
    }
}

#[tokio::test]
async fn a_lock_whose_grant_was_not_heard_is_found_by_its_owner() {
    let database = Database::new();
    let (ours, theirs) = (lock("k", "ours"), lock("k", "theirs"));
    let silent = open(&database).await;
    let mut asking = silent.acquire(&ours, LEASE);
    assert!(asking.as_mut().now_or_never().is_none());
    // Block the test's runtime, so that it cannot read the reply.
    while database.get("k").is_none() {
        thread::yield_now();
    }
    silent.retire("k");
    assert_eq!(kind_of(asking.await), StoreErrorKind::Unavailable);

    let contender = Contender::on(database.backend()).await;
    assert!(matches!(contender.contend(&theirs).await, Contended::Held { .. }));
    assert_eq!(contender.contend(&ours).await, Contended::Mine);
    let again = contender.channel().acquire(&ours, LEASE).await.unwrap();
    assert_eq!(again, Acquired::HeldBy("ours".into()));
    assert_eq!(contender.channel().release(&ours, CLAIM).await.unwrap(), Released::Freed);
    assert_eq!(contender.contend(&theirs).await, Contended::Granted);
}

#[tokio::test]
async fn locks_and_tokens_outlast_a_restart_of_the_server() {
    let database = Database::on_own_server();
    let backend = database.backend();
    let channel = backend.open().await.unwrap();
    let (ours, theirs) = (lock("k", "ours"), lock("k", "theirs"));
    let Issued::Token(first) = channel.issue_token(&ours, Some(LEASE)).await.unwrap() else {
        panic!("no token")
    };

    database.restart_server();

    // The first request discovers that the connection is lost.
    assert_eq!(kind_of(channel.inspect(&ours.key).await), StoreErrorKind::Unavailable);
    assert!(!channel.is_open());
    let channel = backend.open().await.unwrap();
    let refused = channel.acquire(&theirs, LEASE).await.unwrap();
    assert_eq!(refused, Acquired::HeldBy("ours".into()));
    let renewal = Renewal::new(ours.clone(), LEASE);
    assert_eq!(channel.renew(&[renewal]).await.unwrap(), [Renewed::Renewed]);
    channel.release(&ours, CLAIM).await.unwrap();
    let Issued::Token(second) = channel.issue_token(&theirs, Some(LEASE)).await.unwrap() else {
        panic!("no token")
    };
    assert!(second > first, "{second} after {first}");
}

/// Simulates an administrator who selects a row `FOR UPDATE` and leaves the transaction open.
#[tokio::test]
async fn a_row_that_somebody_keeps_locked_holds_up_no_other_renewal() {
    let database = Database::new();
    let channel = open(&database).await;
    let [blocked, other] = ["blocked", "other"].map(|key| lock(key, "ours"));
    for lock in [&blocked, &other] {
        hold(&*channel, lock).await;
    }
    let mut somebody = database.connect().await;
    somebody.query_drop("START TRANSACTION").await.unwrap();
    let row = "SELECT * FROM distlock_locks WHERE name = 'blocked' FOR UPDATE";
    somebody.query_drop(row).await.unwrap();

    let renewals = [&blocked, &other].map(|lock| Renewal::new(lock.clone(), 3 * LEASE));
    // A caller's own renewal waits for its row. A batch does not.
    let extending = tokio::spawn(channel.renew(&renewals[..1]));
    assert_eq!(channel.renew(&renewals).await.unwrap(), [Renewed::Unanswered, Renewed::Renewed]);
    assert!(channel.inspect(&other.key).await.unwrap().unwrap().remaining > 2 * LEASE);
    assert!(!extending.is_finished());

    somebody.query_drop("COMMIT").await.unwrap();
    assert_eq!(extending.await.unwrap().unwrap(), [Renewed::Renewed]);
}

/// Each lock wait ends with an error reply, which shows that the connection works.
#[tokio::test]
async fn a_row_that_stays_locked_fails_the_request_but_not_the_connection() {
    let database = Database::new();
    let mut config = database.config();
    config.settings.response_timeout = Duration::from_secs(4);
    let channel = MysqlBackend::new(config).open().await.unwrap();
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    let mut somebody = database.connect().await;
    somebody.query_drop("START TRANSACTION").await.unwrap();
    somebody.query_drop("SELECT * FROM distlock_locks FOR UPDATE").await.unwrap();

    assert_eq!(kind_of(channel.release(&ours, CLAIM).await), StoreErrorKind::Unavailable);

    channel.inspect(&ours.key).await.unwrap();
    assert!(channel.is_open());
}

/// The wait for the row lock does not count against the lease.
#[tokio::test]
async fn a_lease_begins_when_the_row_is_reached() {
    let database = Database::new();
    let channel = open(&database).await;
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    channel.release(&ours, CLAIM).await.unwrap();
    let mut somebody = database.connect().await;
    somebody.query_drop("START TRANSACTION").await.unwrap();
    somebody.query_drop("SELECT * FROM distlock_locks FOR UPDATE").await.unwrap();

    let taking = tokio::spawn(channel.acquire(&ours, LEASE));
    // This is answered after the acquire has found its row locked.
    tokio::task::yield_now().await;
    channel.inspect(&ours.key).await.unwrap();
    assert!(!taking.is_finished());
    let freed_at: Option<String> =
        somebody.query_first("SELECT CAST(UTC_TIMESTAMP(6) AS CHAR)").await.unwrap();
    somebody.query_drop("COMMIT").await.unwrap();

    assert_eq!(taking.await.unwrap().unwrap(), Acquired::Granted);
    let (freed_at, lease) = (freed_at.unwrap(), LEASE.as_secs());
    let whole = format!(
        "SELECT 1 FROM distlock_locks WHERE expires - INTERVAL {lease} SECOND >= '{freed_at}'"
    );
    assert!(!database.run(&whole).is_empty(), "the lease began before {freed_at}");
}

#[tokio::test]
async fn a_client_with_another_count_of_rows_gets_the_same_answers() {
    let database = Database::new();
    let config = database.config();
    let server = OptsBuilder::from_opts(config.server.clone()).client_found_rows(true).into();
    let config = MysqlConfig { server, ..config };
    let contender = Contender::on(Arc::new(MysqlBackend::new(config))).await;
    let channel = contender.channel();
    let [ours, theirs] = ["ours", "theirs"].map(|owner| lock("k", owner));
    let release = async |lock: &Lock| channel.release(lock, CLAIM).await.unwrap();
    assert_eq!(release(&ours).await, Released::Gone);
    hold(channel, &ours).await;
    assert_eq!(channel.acquire(&theirs, LEASE).await.unwrap(), Acquired::HeldBy("ours".into()));
    let held = channel.contend(&theirs, LEASE, KEEP).await.unwrap();
    assert!(matches!(held, Contended::Held { .. }), "{held:?}");
    assert_eq!(release(&theirs).await, Released::Taken);
    assert_eq!(release(&ours).await, Released::Freed);
    assert_eq!(release(&ours).await, Released::Gone);
}
