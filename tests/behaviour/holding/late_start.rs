//! No body begins after its deadline, by any entrance.
//!
//! A thread that blocks for a whole lease while the store renews nothing is like a frozen process.
//! Where no code of the test runs between the grant and the start, a subscriber blocks on the span
//! that the grant opens.

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use distlock::layer::{FinishLayer, Hold, LockCallsLayer, LockLayer};
use distlock::settings::{LockOptions, OnLost};
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, LockRequest, distributed_lock};
use http::{Request, StatusCode};
use tokio::runtime::Builder;
use tower::{Layer, ServiceExt, service_fn};
use tracing::Subscriber;
use tracing::span::{Attributes, Id};
use tracing_subscriber::layer::{Context, SubscriberExt};

#[derive(Clone)]
struct Site {
    locks: LockClient,
    has_begun: Arc<AtomicBool>,
}

impl Site {
    fn new() -> Self {
        let store = MemoryStore::new();
        LATEST_STORE.set(store.clone());
        let builder = LockClient::builder().memory_store(store).lease(LEASE).wait(100 * LEASE);
        Self { locks: builder.build().unwrap(), has_begun: Arc::default() }
    }

    /// A lock whose loss would not stop a body that has begun.
    fn lock(&self) -> LockRequest {
        self.locks.lock(key()).on_lost(OnLost::Signal)
    }

    fn layer(&self) -> LockLayer {
        LockLayer::new(&self.locks, "stock").on_lost(OnLost::Signal)
    }

    fn body(&self) {
        self.has_begun.store(true, Ordering::SeqCst);
    }

    fn route(&self) -> Router {
        let site = self.clone();
        Router::new().route("/", post(async move || site.body()))
    }

    #[track_caller]
    fn assert_refused<T>(&self, outcome: Result<T, LockError>) {
        assert!(!self.has_begun.load(Ordering::SeqCst), "the body has begun");
        let kind = outcome.err().map(|error| error.kind());
        assert_eq!(kind, Some(LockErrorKind::Lost { completed: false }));
    }

    async fn assert_answers_lost(&self, app: Router) {
        let Ok(answer) = app.oneshot(Request::post("/").body(Body::empty()).unwrap()).await;
        assert!(!self.has_begun.load(Ordering::SeqCst), "the handler has begun");
        assert_eq!(answer.status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}

fn key() -> LockKey {
    LockKey::literal("stock")
}

fn freeze() {
    // Another thread renews the lock of a blocking call.
    LATEST_STORE.with_borrow(MemoryStore::go_down);
    thread::sleep(LEASE);
    LATEST_STORE.with_borrow(MemoryStore::come_up);
}

thread_local! {
    static LATEST_STORE: RefCell<MemoryStore> = RefCell::default();
}

struct FreezeAtGrant;

impl<S: Subscriber> tracing_subscriber::Layer<S> for FreezeAtGrant {
    fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        if span.metadata().name() == "distlock.hold" {
            freeze();
        }
    }
}

/// Makes tests whose process freezes after each grant.
macro_rules! frozen_at_grant {
    ($(async fn $name:ident($site:ident) $body:block)*) => {$(
        #[tokio::test]
        async fn $name() {
            if testkit::ran_in_own_process() {
                return;
            }
            let subscriber = tracing_subscriber::registry().with(FreezeAtGrant);
            tracing::subscriber::set_global_default(subscriber).unwrap();
            let $site = Site::new();
            $body
        }
    )*};
}

#[distributed_lock(key = "stock", client = site.locks)]
async fn cancelling(site: &Site) -> Result<(), LockError> {
    site.body();
    Ok(())
}

#[distributed_lock(key = "stock", client = site.locks, on_lost = "signal")]
async fn signalling(site: &Site) -> Result<(), LockError> {
    site.body();
    Ok(())
}

#[distributed_lock(key = "stock", client = site.locks)]
fn plain(site: &Site) -> Result<(), LockError> {
    site.body();
    Ok(())
}

#[distributed_lock(key = "stock", client = locks, on_lost = "signal", fallback = "fallback")]
async fn with_fallback(locks: &LockClient) -> &'static str {
    "body"
}

/// Its fallback needs a parameter that the body owns.
#[distributed_lock(key = "stock", client = locks, fallback = parcel)]
fn plain_with_fallback(locks: &LockClient, parcel: String) -> String {
    parcel + " was sent"
}

frozen_at_grant! {
    async fn async_function(site) {
        let error = cancelling(&site).await.unwrap_err();
        assert!(error.is_retryable() && error.http_status() == 503, "no work was done: {error}");
        site.assert_refused::<()>(Err(error));
    }

    async fn async_function_that_only_signals(site) {
        site.assert_refused(signalling(&site).await);
    }

    async fn plain_function(site) {
        site.assert_refused(plain(&site));
    }

    async fn function_with_a_fallback_returns_it(site) {
        assert_eq!(with_fallback(&site.locks).await, "fallback");
        assert_eq!(plain_with_fallback(&Site::new().locks, "parcel".to_owned()), "parcel");
    }

    async fn closure_of_run(site) {
        let call = site.locks.lock(key()).run(|_| {
            site.body();
            std::future::ready(())
        });
        site.assert_refused(call.await);
    }

    async fn run_with_several_keys(site) {
        let request = site.locks.lock_all([key(), LockKey::literal("cart")]).on_lost(OnLost::Signal);
        site.assert_refused(request.run(async |_| site.body()).await);
    }

    async fn blocking_run(site) {
        site.assert_refused(site.locks.blocking().lock(key()).run(|_| site.body()));
    }

    async fn guard_is_not_returned(site) {
        site.assert_refused(site.lock().acquire().await);
        site.assert_refused(Site::new().lock().try_acquire().await);
        site.assert_refused(Site::new().locks.blocking().lock(key()).acquire());
    }

    async fn lock_layer(site) {
        site.assert_answers_lost(site.route().route_layer(site.layer())).await;
    }

    async fn lock_layer_until_the_body_ends(site) {
        let layer = site.layer().hold(Hold::UntilBodyEnd);
        site.assert_answers_lost(site.route().route_layer(layer)).await;
    }

    async fn finish_layer_inside_the_lock(site) {
        let layers = (site.layer(), FinishLayer::new());
        site.assert_answers_lost(site.route().route_layer(layers)).await;
    }

    async fn lock_calls_layer(site) {
        let layer = LockCallsLayer::new(&site.locks, |(): &()| key(), |error| Ok(Err(error)));
        let service = service_fn(|()| {
            site.body();
            std::future::ready(Ok::<_, Infallible>(Ok(())))
        });
        let service = layer.options(LockOptions::new().on_lost(OnLost::Signal)).layer(service);
        let Ok(outcome) = service.oneshot(()).await;
        site.assert_refused(outcome);
    }
}

#[tokio::test]
async fn future_that_the_closure_of_run_returns_late() {
    let site = Site::new();

    let call = site.locks.lock(key()).run(|_| {
        freeze();
        async { site.body() }
    });

    site.assert_refused(call.await);
}

#[tokio::test]
async fn scope_of_a_guard() {
    let site = Site::new();

    let call = async {
        let guard = site.lock().acquire().await?;
        freeze();
        guard.scope(async { site.body() }).await
    };

    site.assert_refused(call.await);
}

#[tokio::test]
async fn nested_call_of_a_function_that_cancels() {
    let site = Site::new();

    let call = site.locks.lock(key()).run(async |_| {
        freeze();
        signalling(&site).await
    });

    site.assert_refused(call.await.and_then(|nested| nested));
}

#[tokio::test]
async fn task_in_the_scope_of_a_lock() {
    let site = Site::new();

    let call = site.lock().run(async |_| {
        freeze();
        LockScope::current().instrument(async { site.body() }).await
    });

    site.assert_refused(call.await.and_then(|task| task));
}

#[tokio::test(start_paused = true)]
async fn closure_of_run_is_called_in_the_scope_of_its_lock() {
    let locks = LockClient::in_memory();
    let nested = locks.lock(key()).wait(Duration::ZERO).run(|_| async {});

    let call = locks.lock(key()).run(|_| tokio::spawn(LockScope::current().instrument(nested)));

    call.await.unwrap().unwrap().unwrap().expect("the task enters the lock");
}

const LEASE: Duration = Duration::from_millis(300);

struct ShutDownAtGrant(LockClient);

impl<S: Subscriber> tracing_subscriber::Layer<S> for ShutDownAtGrant {
    fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        if span.metadata().name() == "distlock.hold" {
            let shut_down = || {
                let runtime = Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(self.0.shutdown(Duration::ZERO)).expect_err("the key is held");
            };
            thread::scope(|scope| scope.spawn(shut_down).join().unwrap());
        }
    }
}

#[tokio::test]
async fn key_does_not_stay_for_the_min_hold_of_a_function_that_never_began() {
    if testkit::ran_in_own_process() {
        return;
    }
    let site = Site::new();
    let subscriber = tracing_subscriber::registry().with(ShutDownAtGrant(site.locks.clone()));
    tracing::subscriber::set_global_default(subscriber).unwrap();

    let outcome = site.lock().min_hold(1_000 * LEASE).run(async |_| site.body()).await;

    assert_eq!(outcome.unwrap_err().kind(), LockErrorKind::ShutDown);
    assert_eq!(LATEST_STORE.with_borrow(|store| store.get("stock")), None);
}
