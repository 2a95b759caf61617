//! The warning `lock lost` says whether the function that took the lock is cancelled, runs on, or had finished.
//!
//! A process logs only a few losses in a row, so each test has its own.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use distlock::layer::{Hold, LockLayer};
use distlock::settings::OnLost;
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockRequest, distributed_lock, lock_key};
use futures_util::stream;
use http::{Request, Response};
use testkit::logged::ThreadLog;
use tokio::time::{sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

const CANCELLED: &str = "is cancelled";
const RUNS_ON: &str = "runs on, if it has begun";
const FINISHED: &str = "had finished, or never began";

/// Longer than it takes the watchdog to find a loss.
const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test(start_paused = true)]
async fn function_is_cancelled_by_default() {
    if testkit::ran_in_own_process() {
        return;
    }
    #[distributed_lock(key = "k", client = &shop.locks)]
    async fn locked(shop: &Shop) -> Result<(), LockError> {
        shop.lose_and_work_on().await;
        Ok(())
    }
    let shop = Shop::new();

    locked(&shop).await.unwrap_err();

    assert_eq!(shop.fate().await, CANCELLED);
}

#[tokio::test(start_paused = true)]
async fn function_with_signal_runs_on() {
    if testkit::ran_in_own_process() {
        return;
    }
    let shop = Shop::new();

    shop.lock().on_lost(OnLost::Signal).run(|_| shop.lose_and_work_on()).await.unwrap();

    assert_eq!(shop.fate().await, RUNS_ON);
}

#[tokio::test(start_paused = true)]
async fn semaphore_that_inherits_signal_runs_on_but_is_cancelled_at_its_max_hold() {
    if testkit::ran_in_own_process() {
        return;
    }
    let shop = Shop::new();
    let outer = || shop.locks.lock(lock_key!("outer")).on_lost(OnLost::Signal);
    let permit = || shop.lock().max_holders(2);

    outer().run(|_| permit().run(|_| shop.lose_and_work_on())).await.unwrap().unwrap();
    assert_eq!(shop.fate().await, RUNS_ON);

    let endless = |_| permit().max_hold(MINUTE).run(|_| pending::<()>());
    outer().run(endless).await.unwrap().unwrap_err();
    assert_eq!(shop.fate().await, CANCELLED);
}

#[tokio::test(start_paused = true)]
async fn holder_of_a_guard_is_cancelled_only_inside_its_scope() {
    if testkit::ran_in_own_process() {
        return;
    }
    let shop = Shop::new();

    let guard = shop.lock().acquire().await.unwrap();
    guard.scope(async {}).await.unwrap();
    timeout(MINUTE / 60, guard.scope(pending::<()>())).await.unwrap_err();
    shop.lose_and_work_on().await;
    assert_eq!(shop.fate().await, RUNS_ON);
    drop(guard);

    let guard = shop.lock().acquire().await.unwrap();
    guard.scope(shop.lose_and_work_on()).await.unwrap_err();
    assert_eq!(shop.fate().await, CANCELLED);
}

#[tokio::test(start_paused = true)]
async fn function_that_has_left_its_lock_to_a_task_had_finished() {
    if testkit::ran_in_own_process() {
        return;
    }
    let shop = Shop::new();
    let spawn = async |_| Some(tokio::spawn(LockScope::current().instrument(pending::<()>())));
    let task = shop.lock().run(spawn).await.unwrap().unwrap();

    shop.store.lose("k");

    task.await.unwrap().unwrap_err();
    assert_eq!(shop.fate().await, FINISHED);
}

/// In real time, since the function must block the thread on which the watchdog runs.
#[tokio::test]
async fn function_that_returns_before_the_loss_is_noticed_had_finished() {
    if testkit::ran_in_own_process() {
        return;
    }
    let shop = Shop::new();
    let overrun = async |held: distlock::HeldLock| {
        while held.check().is_ok() {
            std::thread::yield_now();
        }
    };

    shop.lock().max_hold(Duration::from_secs(1)).run(overrun).await.unwrap();

    assert_eq!(shop.logged_fate(), FINISHED);
}

#[tokio::test(start_paused = true)]
async fn handler_is_cancelled_unless_its_layer_has_signal() {
    if testkit::ran_in_own_process() {
        return;
    }
    for (on_lost, expected) in [(OnLost::Cancel, CANCELLED), (OnLost::Signal, RUNS_ON)] {
        let shop = Shop::new();
        let store = shop.store.clone();
        let handler = service_fn(move |_: Request<Body>| {
            store.lose("k");
            async {
                sleep(MINUTE).await;
                Ok::<_, Infallible>(Response::new(Body::empty()))
            }
        });
        let route = LockLayer::new(&shop.locks, "k").on_lost(on_lost).layer(handler);

        drop(route.oneshot(Request::new(Body::empty())).await.unwrap());

        assert_eq!(shop.fate().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn response_that_streams_under_the_lock_is_cancelled() {
    if testkit::ran_in_own_process() {
        return;
    }
    let shop = Shop::new();
    let handler = service_fn(async |_: Request<Body>| {
        let endless = stream::pending::<Result<Bytes, Infallible>>();
        Ok::<_, Infallible>(Response::new(Body::from_stream(endless)))
    });
    let route = LockLayer::new(&shop.locks, "k").hold(Hold::UntilBodyEnd).layer(handler);
    let response = route.oneshot(Request::new(Body::empty())).await.unwrap();

    shop.store.lose("k");

    to_bytes(Body::new(response.into_body()), 1).await.unwrap_err();
    assert_eq!(shop.fate().await, CANCELLED);
}

struct Shop {
    log: ThreadLog,
    store: MemoryStore,
    locks: LockClient,
}

impl Shop {
    fn new() -> Self {
        let (log, store) = (ThreadLog::listen(), MemoryStore::new());
        let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
        Self { log, store, locks }
    }

    fn lock(&self) -> LockRequest {
        self.locks.lock(lock_key!("k"))
    }

    async fn lose_and_work_on(&self) {
        self.store.lose("k");
        sleep(MINUTE).await;
    }

    /// The field of the one new warning, which the watchdog may log after the call has returned.
    async fn fate(&self) -> String {
        sleep(MINUTE).await;
        self.logged_fate()
    }

    fn logged_fate(&self) -> String {
        let mut lines = self.log.take();
        lines.retain(|line| line.field("message") == "lock lost");
        assert_eq!(lines.len(), 1);
        lines[0].field("distlock.function")
    }
}
