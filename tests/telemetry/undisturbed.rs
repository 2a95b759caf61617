//! The library does not disturb the program's subscriber, nor does one that panics disturb a lock.

use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use distlock::settings::Release;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockRequest, lock_key};
use futures_util::FutureExt;
use testkit::{StoreServer, patient};
use tokio::time::{sleep, timeout};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{set_default, set_global_default};
use tracing::{Event, Span, Subscriber, info_span};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry;

#[test]
fn layer_finds_the_current_span_beside_a_client_of_redis() {
    layer_finds_the_current_span("redis");
}

#[test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
fn layer_finds_the_current_span_beside_a_client_of_postgres() {
    layer_finds_the_current_span("postgres");
}

#[test]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
fn layer_finds_the_current_span_beside_a_client_of_mysql() {
    layer_finds_the_current_span("mysql");
}

fn layer_finds_the_current_span(store: &str) {
    if testkit::ran_in_own_process() {
        return;
    }
    static FOUND: Mutex<Vec<Option<Id>>> = Mutex::new(Vec::new());
    let note = |event: &Event<'_>| {
        if event.metadata().target() == "shop" {
            FOUND.lock().unwrap().push(Span::current().id());
        }
    };
    set_global_default(registry().with(OnEvent(note))).unwrap();
    let server = StoreServer::start(store).unwrap();
    let locks = migrated(&server);
    let order = info_span!("order");

    // The client's own thread connects for a blocking call.
    let log = |_| order.in_scope(|| tracing::info!(target: "shop", "sold"));
    locks.blocking().lock(lock_key!("sale")).run(log).unwrap();

    assert_eq!(*FOUND.lock().unwrap(), [Some(order.id().unwrap())]);
}

/// `tracing_subscriber::fmt::init` installs such a bridge from the crate `log`.
#[test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
fn postgres_queries_that_are_logged_on_the_driver_do_not_reach_the_subscriber() {
    struct Bridge;

    impl log::Log for Bridge {
        fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
            metadata.target().starts_with("tokio_postgres")
        }

        fn log(&self, record: &log::Record<'_>) {
            if self.enabled(record.metadata()) && is_on_driver() {
                LOGGED.fetch_add(1, Ordering::Relaxed);
                tracing::debug!("{}", record.args());
            }
        }

        fn flush(&self) {}
    }

    fn is_on_driver() -> bool {
        std::thread::current().name() == Some("distlock-driver")
    }

    static LOGGED: AtomicUsize = AtomicUsize::new(0);
    static HEARD: AtomicUsize = AtomicUsize::new(0);
    if testkit::ran_in_own_process() {
        return;
    }
    log::set_logger(&Bridge).unwrap();
    log::set_max_level(log::LevelFilter::Debug);
    let hear = |_: &Event<'_>| _ = HEARD.fetch_add(is_on_driver().into(), Ordering::Relaxed);
    set_global_default(registry().with(OnEvent(hear))).unwrap();
    let server = StoreServer::start("postgres").unwrap();

    migrated(&server).blocking().lock(lock_key!("sale")).run(drop).unwrap();

    assert_ne!(LOGGED.load(Ordering::Relaxed), 0);
    assert_eq!(HEARD.load(Ordering::Relaxed), 0);
}

fn migrated(server: &StoreServer) -> LockClient {
    let locks = patient(server.url_by(&server.addresses())).wait(LONG).build().unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(locks.migrate()).unwrap();
    locks
}

#[tokio::test(start_paused = true)]
async fn release_comes_before_its_event() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (store, seen) = (MemoryStore::new(), Arc::new(Mutex::new(Vec::new())));
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let owners = Arc::clone(&seen);
    let _subscribed = set_default(registry().with(OnEvent(move |event: &Event<'_>| {
        if format!("{event:?}").contains("lock released") {
            owners.lock().unwrap().push(store.get("sale"));
        }
    })));

    drop(sale(&locks).acquire().await.unwrap());
    sale(&locks).run(|_| async {}).await.unwrap();
    sale(&locks).release(Release::Background).run(|_| async {}).await.unwrap();

    assert_eq!(*seen.lock().unwrap(), [None, None, None]);
}

#[tokio::test(start_paused = true)]
async fn subscriber_that_panics_at_any_step_leaves_no_lock_behind() {
    if testkit::ran_in_own_process() {
        return;
    }
    let mut panics_at = 0;
    loop {
        let steps = Arc::new(AtomicUsize::new(0));
        let subscriber = PanicsAt { step: panics_at, steps: Arc::clone(&steps) };
        let _subscribed = set_default(registry().with(subscriber));

        end_in_every_way().await;

        if steps.load(Ordering::Relaxed) <= panics_at {
            break;
        }
        panics_at += 1;
    }
    assert!(panics_at > 50, "the subscriber was called {panics_at} times");
}

async fn end_in_every_way() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let work = |_| sleep(MOMENT);

    drop(sale(&locks).acquire().await.unwrap());
    let (first, second) = tokio::join!(sale(&locks).run(work), sale(&locks).run(work));
    first.and(second).unwrap();
    sale(&locks).release(Release::Background).run(work).await.unwrap();
    timeout(MOMENT, sale(&locks).run(|_| pending::<()>())).await.unwrap_err();
    sale(&locks).max_hold(LONG).run(|_| pending::<()>()).await.unwrap_err();
    let lost = sale(&locks).acquire().await.unwrap();
    sale(&locks).acquire().await.unwrap_err();
    timeout(MOMENT, sale(&locks).acquire()).await.unwrap_err();
    store.remove("sale");
    lost.release().await.unwrap();

    sale(&locks).run(work).await.unwrap();
    locks.shutdown(LONG).await.unwrap();
    assert_eq!(store.get("sale"), None);
}

#[tokio::test(start_paused = true)]
async fn work_that_has_moved_to_a_task_ends_though_its_span_cannot_be_entered() {
    if testkit::ran_in_own_process() {
        return;
    }
    let _subscribed = set_default(registry().with(EntersOnce::default()));
    let locks = LockClient::in_memory();
    let call = distlock::tasks::finish(sale(&locks).run(|_| sleep(MOMENT)));

    assert!(info_span!("order").in_scope(|| call.now_or_never()).is_none());

    sale(&locks).run(|_| async {}).await.unwrap();
}

fn sale(locks: &LockClient) -> LockRequest {
    locks.lock(lock_key!("sale"))
}

struct OnEvent<F>(F);

impl<S: Subscriber, F: Fn(&Event<'_>) + 'static> Layer<S> for OnEvent<F> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        (self.0)(event);
    }
}

struct PanicsAt {
    step: usize,
    steps: Arc<AtomicUsize>,
}

impl PanicsAt {
    fn step(&self) {
        assert_ne!(self.steps.fetch_add(1, Ordering::Relaxed), self.step, "on purpose");
    }
}

impl<S: Subscriber> Layer<S> for PanicsAt {
    fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
        self.step();
    }

    fn on_new_span(&self, _: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        self.step();
    }

    fn on_record(&self, _: &Id, _: &Record<'_>, _: Context<'_, S>) {
        self.step();
    }

    fn on_follows_from(&self, _: &Id, _: &Id, _: Context<'_, S>) {
        self.step();
    }

    fn on_close(&self, _: Id, _: Context<'_, S>) {
        self.step();
    }
}

#[derive(Default)]
struct EntersOnce(AtomicUsize);

impl<S: Subscriber> Layer<S> for EntersOnce {
    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        assert_eq!(self.0.fetch_add(1, Ordering::Relaxed), 0, "on purpose");
    }
}

const MOMENT: Duration = Duration::from_millis(10);
const LONG: Duration = Duration::from_mins(1);
