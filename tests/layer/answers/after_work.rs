//! An error after which locked work may have been done invites no retry. Any other error says that the
//! caller may try again.

use std::future::pending;
use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse;
use axum::routing::post as on_post;
use distlock::layer::{FinishLayer, LockLayer};
use distlock::tasks::{LockScope, finish};
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey, LockRequest, distributed_lock};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use testkit::{on_basic_stores, unique_key};
use tokio::sync::oneshot;
use tonic::{Code, Status};

use crate::kit::{Answer, LONG, ask, grpc, patient, post};

/// What ends a sale half-way.
#[derive(Clone, Copy, Debug)]
enum Cut {
    Deploy,
    LostLock,
    MaxHold,
}

const CUTS: [Cut; 3] = [Cut::Deploy, Cut::LostLock, Cut::MaxHold];

/// Why a call does not get its lock.
#[derive(Clone, Copy, Debug)]
enum Refusal {
    Busy,
    QueueFull,
    ShutDown,
    StoreDown,
}

/// Each refusal, with its statuses before and after locked work has begun.
const REFUSALS: [(Refusal, u16, Code, u16); 4] = [
    (Refusal::Busy, 423, Code::Aborted, 423),
    (Refusal::QueueFull, 429, Code::ResourceExhausted, 423),
    (Refusal::ShutDown, 503, Code::Unavailable, 500),
    (Refusal::StoreDown, 503, Code::Unavailable, 500),
];

#[derive(Clone)]
struct Shop {
    store: MemoryStore,
    locks: LockClient,
}

impl Shop {
    fn new() -> Self {
        let store = MemoryStore::new();
        let locks = LockClient::builder().memory_store(store.clone()).max_hold(LONG);
        Self { store, locks: locks.build().unwrap() }
    }

    fn lock(&self) -> LockRequest {
        self.locks.lock(LockKey::literal("sale"))
    }

    fn layer(&self) -> LockLayer {
        LockLayer::new(&self.locks, "sale")
    }

    /// Suffers `cut`, and never returns.
    async fn sell(self, cut: Cut) {
        match cut {
            Cut::Deploy => {
                tokio::spawn(async move { self.locks.shutdown(Duration::ZERO).await });
            }
            Cut::LostLock => self.store.lose("sale"),
            Cut::MaxHold => {}
        }
        pending::<()>().await;
    }

    /// A request, in a shop of its own, that will meet `refusal`.
    async fn refused(refusal: Refusal) -> LockRequest {
        let Self { store, locks } = Self::new();
        store.insert_foreign("shipping", "another holder", Some(LONG));
        let request = locks.lock(LockKey::literal("shipping"));
        match refusal {
            Refusal::Busy => {}
            Refusal::QueueFull => return request.max_waiters(0),
            Refusal::ShutDown => locks.shutdown(Duration::ZERO).await.unwrap(),
            Refusal::StoreDown => store.go_down(),
        }
        request
    }
}

async fn ship(request: LockRequest) -> Result<(), LockError> {
    request.run(async |_| ()).await
}

#[track_caller]
fn assert_answer_invites_no_retry(answer: &Answer, status: u16, case: &str) {
    assert_eq!(answer.status, status, "{case}: {answer:?}");
    assert_eq!(answer.header("retry-after"), None, "{case}");
    assert!(answer.text().contains("The outcome is unknown"), "{case}: {answer:?}");
}

/// Checks the answers of axum and tonic, and the status for other frameworks.
async fn assert_invites_no_retry(error: LockError, status: u16, case: &str) {
    assert_eq!(error.http_status(), status, "{case}: {error}");
    assert_answer_invites_no_retry(&answer_to(error.clone()).await, status, case);
    let status = Status::from(error);
    assert_eq!((status.code(), pushback(&status)), (Code::Aborted, Some("-1")), "{case}");
}

async fn answer_to(error: LockError) -> Answer {
    let (parts, body) = error.into_response().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    Answer { status: parts.status, headers: parts.headers, body }
}

fn pushback(status: &Status) -> Option<&str> {
    status.metadata().get("grpc-retry-pushback-ms").map(|value| value.to_str().unwrap())
}

#[tokio::test(start_paused = true)]
async fn function_that_is_cut_invites_no_retry() {
    #[distributed_lock(key = "sale", client = shop.locks)]
    async fn sell(shop: Shop, cut: Cut) -> Result<(), LockError> {
        shop.sell(cut).await;
        Ok(())
    }
    for cut in CUTS {
        let by_attribute = sell(Shop::new(), cut).await;
        let shop = Shop::new();
        let guard = shop.lock().acquire().await.unwrap();
        let by_guard = guard.scope(shop.sell(cut)).await;

        for error in [by_attribute, by_guard, guard.check()].map(Result::unwrap_err) {
            assert!(!error.is_retryable(), "{cut:?}: {error}");
            assert_invites_no_retry(error, 500, &format!("{cut:?}")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn handler_that_its_layer_cuts_invites_no_retry() {
    for cut in CUTS {
        let app = || {
            let shop = Shop::new();
            let layer = shop.layer();
            Router::new().route("/", on_post(move || shop.sell(cut)).route_layer(layer))
        };

        assert_answer_invites_no_retry(&ask(&app(), post("/")).await, 500, &format!("{cut:?}"));
        let answer = ask(&app(), grpc("/")).await;
        assert_eq!(answer.header("grpc-status"), Some("10"), "{cut:?}");
        assert_eq!(answer.header("grpc-retry-pushback-ms"), Some("-1"), "{cut:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_first_lock_invites_a_retry() {
    for (refusal, status, code, _) in REFUSALS {
        let request = Shop::refused(refusal).await;
        let error = ship(request.clone()).await.unwrap_err();
        let app = Router::new().route("/", on_post(|| ship(request))).layer(FinishLayer::new());

        assert_eq!(error.http_status(), status, "{refusal:?}");
        for answer in [answer_to(error.clone()).await, ask(&app, post("/")).await] {
            assert_eq!(answer.status, status, "{refusal:?}");
            assert!(answer.text().contains("Try again later."), "{answer:?}");
            assert!(status != 423 || answer.header("retry-after").is_some(), "{answer:?}");
        }
        let status = Status::from(error);
        assert_eq!((status.code(), pushback(&status)), (code, None), "{refusal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn layer_that_refuses_inside_another_layer_invites_a_retry() {
    let (outer, inner) = (Shop::new(), Shop::new());
    inner.store.go_down();
    let route = on_post(async || ()).route_layer((outer.layer(), inner.layer()));

    let answer = ask(&Router::new().route("/", route), post("/")).await;

    assert_eq!(answer.status, 503);
    assert!(answer.text().contains("Nothing was done; try again later."), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn refused_second_lock_invites_no_retry() {
    for (refusal, _, _, status) in REFUSALS {
        let (shop, second) = (Shop::new(), Shop::refused(refusal).await);
        let ship = || ship(second.clone());
        let in_a_task = |_| tokio::spawn(LockScope::current().instrument(ship()));
        let (charge, then) = (shop.lock(), ship());
        let after_the_first = async { charge.run(async |_| ()).await.and(then.await) };
        let (charge, then) = (shop.lock(), ship());
        let beside_a_guard = async { charge.acquire().await.map(|_guard| ()).and(then.await) };

        for (place, outcome) in [
            ("inside the first", shop.lock().run(|_| ship()).await.unwrap()),
            ("in a task", shop.lock().run(in_a_task).await.unwrap().unwrap().unwrap()),
            ("after the first", finish(after_the_first).await),
            ("after a guard", finish(beside_a_guard).await),
        ] {
            let case = format!("{refusal:?} {place}");
            assert_invites_no_retry(outcome.unwrap_err(), status, &case).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn second_lock_that_a_handler_takes_in_a_plain_task_invites_no_retry() {
    for (refusal, _, _, status) in REFUSALS {
        let (shop, second) = (Shop::new(), Shop::refused(refusal).await);
        let in_a_task = move || tokio::spawn(ship(second)).map(Result::unwrap);
        let (first, then) = (shop.lock(), in_a_task.clone());
        let with_its_own_lock = async move || first.run(|_| then()).await.unwrap();
        let app = Router::new()
            .route("/layer", on_post(in_a_task).route_layer(shop.layer()))
            .route("/finish", on_post(with_its_own_lock).route_layer(FinishLayer::new()));

        for path in ["/layer", "/finish"] {
            let case = format!("{refusal:?} {path}");
            assert_answer_invites_no_retry(&ask(&app, post(path)).await, status, &case);
        }
    }
}

#[test]
fn second_lock_of_a_synchronous_function_invites_no_retry() {
    let (locks, closed) = (LockClient::in_memory(), Shop::new());
    closed.store.go_down();
    let ship = || closed.locks.blocking().lock(LockKey::literal("shipping")).try_acquire();

    let second = locks.blocking().lock(LockKey::literal("sale")).run(|_| ship()).unwrap();

    assert_eq!(second.unwrap_err().http_status(), 500);
    assert_eq!(ship().unwrap_err().http_status(), 503);
}

#[tokio::test(start_paused = true)]
async fn busy_second_lock_can_be_asked_for_again() {
    let second = Shop::refused(Refusal::Busy).await;

    let error = Shop::new().lock().run(|_| ship(second)).await.unwrap().unwrap_err();

    assert!(error.is_retryable() && error.is_busy(), "{error}");
    assert!(error.retry_after().is_some(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn failed_request_of_a_holder_invites_no_retry() {
    let shop = Shop::new();
    let guard = shop.lock().acquire().await.unwrap();
    shop.store.go_down();

    let failed = [
        ("fencing_token", guard.fencing_token().await.map(drop)),
        ("extend", guard.extend(LONG).await),
        ("detach", guard.detach(LONG).await.map(drop)),
    ];

    for (request, outcome) in failed {
        assert_invites_no_retry(outcome.unwrap_err(), 500, request).await;
    }
}

#[tokio::test(start_paused = true)]
async fn other_request_to_the_store_invites_a_retry_only_outside_locked_work() {
    let (shop, closed) = (Shop::new(), Shop::new());
    let detached = closed.lock().acquire().await.unwrap().detach(10 * LONG).await.unwrap();
    closed.store.go_down();
    let (locks, key) = (&closed.locks, || LockKey::literal("sale"));
    let statuses = async || {
        [
            locks.attach(&detached).await.map(drop),
            locks.check().await,
            locks.force_unlock(key()).await.map(drop),
            locks.holder(key()).await.map(drop),
            locks.inspect(key()).await.map(drop),
        ]
        .map(|outcome| outcome.unwrap_err().http_status())
    };

    assert_eq!(statuses().await, [503; 5]);
    assert_eq!(shop.lock().run(|_| statuses()).await.unwrap(), [500; 5]);
}

on_basic_stores! {
    async fn deploy_invites_a_retry_only_of_the_request_that_had_not_begun(store: Store) {
        let (locks, key) = (patient(&store).wait(LONG).build().unwrap(), unique_key("deploy"));
        let lock = || locks.lock(LockKey::literal(key.clone()));
        let (begin, has_begun) = oneshot::channel();
        let sale = tokio::spawn(lock().run(async |_| {
            begin.send(()).unwrap();
            pending::<()>().await;
        }));
        has_begun.await.unwrap();
        let waiter = tokio::spawn(ship(lock()));

        // On a busy machine, the release may be confirmed late.
        let _ = locks.shutdown(Duration::ZERO).await;

        assert_invites_no_retry(sale.await.unwrap().unwrap_err(), 500, "the sale").await;
        assert_eq!(waiter.await.unwrap().unwrap_err().http_status(), 503);
    }
}
