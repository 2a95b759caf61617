//! A request reads few pages, even if its session planned it while the tables were nearly empty.

use distlock::{LockClient, LockGuard, LockRequest};
use futures_util::future::{join_all, try_join_all};
use testkit::{PostgresServer, eventually, patient, unique_key};
use tokio_postgres::{Client, NoTls};

use crate::common::{LONG, LockText, RENEWED, literal, renews};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_do_not_grow_with_the_tables() {
    let server = start();
    assert_reads_do_not_grow(&server, &server.url("postgres")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_do_not_grow_with_the_tables_behind_a_pooler() {
    let server = start();
    // With more sessions, one that was rarely used would make its plans only for the grown tables.
    assert_reads_do_not_grow(&server, &server.url_through_pooler("postgres", 1)).await;
}

fn start() -> PostgresServer {
    // Another vacuum would make the sessions plan again, and so hide the fault.
    let settings =
        ["listen_addresses=", "shared_preload_libraries=pg_stat_statements", "autovacuum=off"];
    PostgresServer::start_with(&settings, &[])
}

async fn assert_reads_do_not_grow(server: &PostgresServer, url: &str) {
    let (admin, connection) =
        tokio_postgres::connect(&server.url("postgres"), NoTls).await.unwrap();
    tokio::spawn(connection);
    let clients = [(); 2].map(|()| patient(url).wait(LONG).lease(60 * LONG).build().unwrap());
    clients[0].migrate().await.unwrap();
    admin.batch_execute("CREATE EXTENSION pg_stat_statements").await.unwrap();
    grow_to(&admin, 1).await;
    admin.batch_execute("VACUUM ANALYZE").await.unwrap();
    // PostgreSQL keeps a statement's plan from its sixth execution on.
    fewest_reads(&admin, &clients, 12).await;

    grow_to(&admin, 2_000).await;
    let before = fewest_reads(&admin, &clients, 4).await;
    grow_to(&admin, 20_000).await;
    let after = fewest_reads(&admin, &clients, 4).await;

    let reads = KINDS.iter().zip(before.into_iter().zip(after));
    let doubled: Vec<_> = reads.filter(|(_, (before, after))| *after >= 2 * before).collect();
    assert!(doubled.is_empty(), "pages read with 2 000 and 20 000 rows: {doubled:?}");
}

/// Fills each table with the rows of other keys.
async fn grow_to(admin: &Client, rows: u32) {
    let (owner, end) = ("repeat('o', 60)", "now() + interval '1 hour'");
    for (table, values) in [
        ("locks", format!("{owner}, {end}")),
        ("holders", format!("{owner}, 3, {end}")),
        ("groups", format!("1, {end}")),
        ("places (key, owner, expires, channel, session)", format!("{owner}, {end}, '', 0")),
    ] {
        let insert = format!(
            "INSERT INTO distlock.{table} SELECT md5(n::text)::bytea, {values}
             FROM generate_series(1, {rows}) n ON CONFLICT DO NOTHING"
        );
        admin.batch_execute(&insert).await.unwrap();
    }
}

/// The pages that each kind of request reads in its best round. Other rounds can include a random
/// clean-up, further polls, or a new session that loads the catalog.
async fn fewest_reads(
    admin: &Client,
    clients: &[LockClient; 2],
    rounds: u32,
) -> [i64; KINDS.len()] {
    let sum = "SELECT sum(shared_blks_hit + shared_blks_read)::bigint FROM pg_stat_statements";
    let total = async || admin.query_one(sum, &[]).await.unwrap().get::<_, i64>(0);
    let mut fewest = [i64::MAX; KINDS.len()];
    for _ in 0..rounds {
        for (kind, fewest) in KINDS.into_iter().zip(&mut fewest) {
            let before = total().await;
            send(kind, clients).await;
            *fewest = (total().await - before).min(*fewest);
        }
    }
    fewest
}

/// What is done with a lock. Listing is left out, because it has to read the table.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Release,
    Fence,
    Extend,
    Refuse,
    Inspect,
    ForceUnlock,
    Detach,
    MinHold,
    HandOver,
    HandOverToReaders,
    Semaphore,
    ManyKeys,
    Renew,
}

const KINDS: [Kind; 13] = [
    Kind::Release,
    Kind::Fence,
    Kind::Extend,
    Kind::Refuse,
    Kind::Inspect,
    Kind::ForceUnlock,
    Kind::Detach,
    Kind::MinHold,
    Kind::HandOver,
    Kind::HandOverToReaders,
    Kind::Semaphore,
    Kind::ManyKeys,
    Kind::Renew,
];

async fn send(kind: Kind, [locks, other]: &[LockClient; 2]) {
    let key = literal(&unique_key("plan"));
    let fresh = || locks.on(&unique_key("plan"));
    let mut held = acquire(match kind {
        Kind::Fence => vec![locks.lock(&key), fresh().fencing()],
        Kind::MinHold => vec![fresh().min_hold(LONG)],
        Kind::Semaphore => vec![locks.lock(&key).max_holders(3); 3],
        Kind::ManyKeys => (0..8).map(|_| fresh()).collect(),
        Kind::Renew => {
            let reader = fresh().shared();
            [fresh(), fresh(), reader.clone(), reader].map(|it| it.lease(RENEWED)).into()
        }
        _ => vec![locks.lock(&key)],
    })
    .await;
    match kind {
        Kind::Release | Kind::MinHold | Kind::ManyKeys => {}
        Kind::Fence => _ = held[0].fencing_token().await.unwrap(),
        Kind::Extend | Kind::Semaphore => held[0].extend(61 * LONG).await.unwrap(),
        Kind::Refuse => assert!(other.lock(&key).try_acquire().await.unwrap().is_none()),
        Kind::Inspect => {
            assert!(other.holder(key.clone()).await.unwrap().is_some());
            assert_eq!(other.inspect(&key).await.unwrap().holders().len(), 1);
        }
        Kind::ForceUnlock => assert!(other.force_unlock(&key).await.unwrap().was_held()),
        Kind::Detach => {
            let detached = held.remove(0).detach(LONG).await.unwrap();
            held.push(other.attach(&detached).await.unwrap());
        }
        Kind::HandOver | Kind::HandOverToReaders => {
            let waiting = tokio::spawn(acquire(match kind {
                Kind::HandOver => vec![other.lock(&key)],
                _ => vec![other.lock(&key).shared(); 2],
            }));
            let is_queued = async || !locks.inspect(&key).await.unwrap().waiting().is_empty();
            eventually("the waiter is queued", LONG, is_queued).await;
            held.remove(0).release().await.unwrap();
            held = waiting.await.unwrap();
        }
        Kind::Renew => renews(locks, 4).await,
    }
    join_all(held.into_iter().map(async |guard| guard.release().await.unwrap())).await;
}

/// Acquires concurrently, so that requests are batched too.
async fn acquire(requests: Vec<LockRequest>) -> Vec<LockGuard> {
    try_join_all(requests.into_iter().map(LockRequest::acquire)).await.unwrap()
}
