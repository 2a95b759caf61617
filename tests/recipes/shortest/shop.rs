//! Two instances of a shop whose writes are slow, and its books.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use distlock::LockClient;
use sqlx::postgres::PgPoolOptions;
use sqlx::{Executor, PgPool, Row};
use testkit::{RedisServer, eventually};
use tokio::sync::watch;

use crate::database::Database;

/// How long a write is in flight. It commits even if its caller is dropped meanwhile.
pub(super) const WRITE: Duration = Duration::from_millis(500);

/// The time limit for anything that must happen.
pub(super) const LIMIT: Duration = Duration::from_secs(90);

/// These sell concurrently.
pub(super) const SKUS: Range<u64> = 1..9;

/// The items of each SKU. They last, so that the books show each sale from a stale read.
const STOCKED: i64 = 75;

pub(super) struct Shop {
    pub(super) instances: [Instance; 2],
    pub(super) database: Database,
    writers: watch::Sender<BTreeSet<u64>>,
    _redis: RedisServer,
}

#[derive(Clone)]
pub(super) struct Instance {
    pub(super) locks: LockClient,
    db: PgPool,
    /// The buyers for whom a write was sent.
    writers: watch::Sender<BTreeSet<u64>>,
}

impl Shop {
    pub(super) async fn open() -> Self {
        let (database, redis) = (Database::as_printed().await, RedisServer::start());
        let Range { start, end } = SKUS;
        let tables = format!(
            "TRUNCATE stock;
             INSERT INTO stock SELECT generate_series({start}, {end} - 1), {STOCKED};
             CREATE TABLE tickets (buyer bigint NOT NULL);
             CREATE TABLE charges (buyer bigint NOT NULL)"
        );
        database.run(&tables).await;
        // Two for each SKU, so that the pool does not do the lock's job.
        let pool = PgPoolOptions::new().max_connections(2 * u32::try_from(end - start).unwrap());
        let db = pool.connect_with(database.options("shop")).await.unwrap();
        let writers = watch::Sender::default();
        let instances = [(); 2].map(|()| Instance {
            locks: LockClient::builder().url(redis.url()).build().unwrap(),
            db: db.clone(),
            writers: writers.clone(),
        });
        Self { instances, database, writers, _redis: redis }
    }

    pub(super) fn has_written_for(&self, buyer: u64) -> bool {
        self.writers.borrow().contains(&buyer)
    }

    /// Waits until a write was sent for `buyer`.
    pub(super) async fn writes_for(&self, buyer: u64) {
        self.writers.subscribe().wait_for(|writers| writers.contains(&buyer)).await.unwrap();
    }

    /// Asserts that each ticket took an item from the stock, and that the `served` buyers have one.
    pub(super) async fn assert_books(&self, served: impl IntoIterator<Item = u64>) {
        let database = &self.database;
        eventually("all writes have landed", LIMIT, async || database.is_done_with("shop").await)
            .await;
        let sold = database.number("SELECT count(*) FROM tickets").await;
        let taken = database.number(&format!("SELECT sum({STOCKED} - items) FROM stock")).await;
        assert_eq!(sold, taken, "oversold {} of {sold}", sold - taken);
        for buyer in served {
            let tickets = format!("SELECT count(*) FROM tickets WHERE buyer = {buyer}");
            assert_ne!(database.number(&tickets).await, 0, "buyer {buyer} has no ticket");
        }
    }
}

impl Instance {
    /// Reads the stock, and then writes it. Two concurrent calls sell the same item.
    pub(super) async fn sell(&self, sku_id: u64, buyer: u64) {
        let mut db = self.db.acquire().await.unwrap();
        let read = format!("SELECT items FROM stock WHERE sku_id = {sku_id}");
        let items: i64 = db.fetch_one(sqlx::AssertSqlSafe(read)).await.unwrap().get(0);
        // Not a prepared statement, so that all of it is sent by the next poll.
        let write = format!(
            "SELECT pg_sleep({});
             UPDATE stock SET items = {items} - 1 WHERE sku_id = {sku_id};
             INSERT INTO tickets VALUES ({buyer})",
            WRITE.as_secs_f64()
        );
        self.writers.send_modify(|writers| _ = writers.insert(buyer));
        db.execute(sqlx::AssertSqlSafe(write)).await.unwrap();
    }

    pub(super) async fn charge(&self, buyer: u64) {
        self.db
            .execute(sqlx::AssertSqlSafe(format!("INSERT INTO charges VALUES ({buyer})")))
            .await
            .unwrap();
    }
}
