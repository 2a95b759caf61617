//! What the pages say about a panic, a hang or a short pause, for recipes that have no file of their own.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use distlock::{LockClient, LockErrorKind, LockKey};
use futures_util::FutureExt;
use testkit::{RedisServer, http};
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt;

use crate::database::Database;
use crate::instance::{LONG, default_connection, until};
use crate::printed::service::{Error, with_layers};
use crate::printed::{payment, redis_stock};

#[tokio::test]
async fn payment_that_panics_is_retried_with_the_same_key() {
    retry_after(FirstCharge::Panics, LockClient::in_memory()).await;
}

#[tokio::test]
async fn payment_that_hangs_is_retried_with_the_same_key_after_max_hold() {
    let locks = LockClient::builder().url("memory:").max_hold(Duration::from_secs(3));
    retry_after(FirstCharge::Hangs, locks.build().unwrap()).await;
}

#[tokio::test]
async fn control_payment_that_hangs_keeps_its_lock_beyond_the_timeout() {
    let (database, locks) = (Database::as_printed().await, LockClient::in_memory());
    let provider = Faulty { first: FirstCharge::Hangs, keys: Arc::default() };
    let routes = payment::routes(database.pool().await, provider.clone());
    let app = with_layers(routes, Duration::from_millis(100));
    let pay = || locks.scope_default(app.clone().oneshot(http::post("/orders/1/pay")));

    assert_eq!(pay().await.unwrap().status(), 504);
    until("the provider is called", async || provider.keys.lock().unwrap().len() == 1).await;

    assert!(locks.holder(LockKey::literal("payment:lock:1")).await.unwrap().is_some());
}

#[tokio::test]
async fn sale_in_redis_that_times_out_takes_effect_once() {
    let (server, locks) = (RedisServer::start(), LockClient::in_memory());
    server.run::<()>(&["SET", "stock:{7}", "5"]);
    let mut db = default_connection(&server.url()).await;
    let mut sell = async || locks.scope_default(redis_stock::sell(&mut db, 7, "order-1")).await;
    let items = || server.run::<i64>(&["GET", "stock:{7}"]);

    server.run::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    until("the write is sent", async || {
        sell().await.unwrap_err();
        server.run::<String>(&["INFO", "clients"]).contains("blocked_clients:1")
    })
    .await;
    server.run::<()>(&["CLIENT", "UNPAUSE"]);

    until("the failed sale takes effect", async || items() == 4).await;
    until("a retry is answered", async || matches!(sell().await, Ok(true))).await;
    assert_eq!(items(), 4);
}

#[tokio::test(start_paused = true)]
async fn leader_that_hangs_is_replaced_only_if_its_step_has_a_timeout() {
    for has_timeout in [false, true] {
        let store = distlock::testing::MemoryStore::new();
        let [first, standby] =
            [(); 2].map(|()| LockClient::builder().memory_store(store.clone()).build().unwrap());
        let key = LockKey::literal("leader:relay");
        let limit = if has_timeout { Duration::from_secs(30) } else { LONG * 2 };
        let hanging = first.leader(&key).run(move |_| timeout(limit, pending::<()>()));
        let takes_over = async {
            sleep(Duration::from_secs(1)).await;
            standby.leader(&key).run(|_| async {}).await.unwrap();
        };

        let start = Instant::now();
        tokio::select! {
            ended = hanging => panic!("{ended:?}"),
            _ = timeout(LONG, takes_over) => {}
        }

        assert_eq!(start.elapsed() < LONG, has_timeout);
    }
}

#[tokio::test(start_paused = true)]
async fn worker_that_panics_after_attach_leaves_a_free_lock_and_a_void_string() {
    let (locks, key) = (LockClient::in_memory(), LockKey::literal("order:7"));
    let detached = locks.lock(&key).acquire().await.unwrap().detach(LONG).await.unwrap();
    let worker = async {
        let guard = locks.attach(&detached).await.unwrap();
        guard.scope(async { panic!("the work has a bug") }).await
    };

    let outcome: Result<Result<(), _>, _> = AssertUnwindSafe(worker).catch_unwind().await;

    assert!(outcome.is_err());
    let redelivered = locks.attach(&detached).await.unwrap_err();
    assert!(matches!(redelivered.kind(), LockErrorKind::Lost { .. }), "{redelivered}");
    locks.lock(&key).run(|_| async {}).await.unwrap();
}

async fn retry_after(first: FirstCharge, locks: LockClient) {
    let database = Database::as_printed().await;
    let provider = Faulty { first, keys: Arc::default() };
    let app = with_layers(payment::routes(database.pool().await, provider.clone()), LONG);

    until("a retry is paid", async || {
        let request = locks.scope_default(app.clone().oneshot(http::post("/orders/1/pay")));
        let outcome = AssertUnwindSafe(request).catch_unwind().await;
        outcome.is_ok_and(|response| response.unwrap().status() == 200)
    })
    .await;

    let keys = provider.keys.lock().unwrap();
    assert!(keys.len() > 1 && keys.iter().all(|key| *key == keys[0]), "{keys:?}");
}

/// A payment provider that records the idempotency key of each call.
#[derive(Clone)]
struct Faulty {
    first: FirstCharge,
    keys: Arc<Mutex<Vec<String>>>,
}

#[derive(Clone, Copy)]
enum FirstCharge {
    Panics,
    Hangs,
}

impl payment::Provider for Faulty {
    async fn charge(&self, _order_id: i64, key: &str) -> Result<String, Error> {
        self.keys.lock().unwrap().push(key.to_owned());
        let is_first = self.keys.lock().unwrap().len() == 1;
        match self.first {
            FirstCharge::Panics if is_first => panic!("the provider's client has a bug"),
            FirstCharge::Hangs if is_first => pending().await,
            _ => Ok("receipt".to_owned()),
        }
    }
}
