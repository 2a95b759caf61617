//! Locks are renewed while the program's subscriber or recorder blocks, as on a full pipe.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread::{self, ThreadId};
use std::time::Duration;

use distlock::settings::{Credentials, Release};
use distlock::{LockClient, LockGuard, lock_key};
use futures_util::FutureExt;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use testkit::{RedisServer, StoreServer, eventually, patient};
use tokio::time::timeout;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

#[tokio::test]
async fn blocked_subscriber_costs_no_lock_on_redis() {
    blocked_subscriber_costs_no_lock("redis").await;
}

/// The crate `h2` logs each frame.
#[tokio::test]
#[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
async fn blocked_subscriber_costs_no_lock_on_etcd() {
    blocked_subscriber_costs_no_lock("etcd").await;
}

/// The session has a thread of its own, on which `zookeeper-client` logs.
#[tokio::test]
#[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
async fn blocked_subscriber_costs_no_lock_on_zookeeper() {
    blocked_subscriber_costs_no_lock("zookeeper").await;
}

async fn blocked_subscriber_costs_no_lock(store: &str) {
    if testkit::ran_in_own_process() {
        return;
    }
    subscribe();
    let server = StoreServer::start(store).unwrap();
    let (locks, kept) = holding(server.url_by(&server.addresses())).await;
    let capped = locks.lock(lock_key!("capped")).max_hold(LEASE).acquire().await.unwrap();

    fill();
    assert_outlasts_the_block(kept).await;

    drop(capped);
    drain();
    locks.shutdown(LONG).await.unwrap();
    assert_eq!(written("held for max_hold").len(), 1);
}

#[tokio::test]
async fn blocking_call_logs_on_its_own_thread_and_in_its_span() {
    if testkit::ran_in_own_process() {
        return;
    }
    subscribe();
    let server = RedisServer::start();
    let (locks, kept) = holding(server.url()).await;
    let request = locks.blocking().lock(lock_key!("blocking"));

    fill();
    let call = thread::spawn(|| tracing::info_span!("order").in_scope(|| request.run(drop)));
    assert_outlasts_the_block(kept).await;

    drain();
    call.join().unwrap().unwrap();
    assert_eq!(written("order: lock acquired blocking").len(), 1);
    assert_eq!(written("order: lock released blocking").len(), 1);
}

#[tokio::test]
async fn blocked_recorder_costs_no_lock_and_no_count() {
    if testkit::ran_in_own_process() {
        return;
    }
    let counts = CountsLosses::default();
    metrics::set_global_recorder(counts.clone()).unwrap();
    let server = RedisServer::start();
    let (locks, kept) = holding(server.url()).await;
    let mut redis = server.connection().await;

    fill();
    for number in 0..MORE_THAN_FITS {
        let request = locks.lock(lock_key!("gone:<number>")).release(Release::Background);
        let delete = redis::Cmd::del(format!("gone:{number}"));
        request.lease(LONG).run(|_| delete.exec_async(&mut redis)).await.unwrap().unwrap();
    }
    assert_outlasts_the_block(kept).await;

    drain();
    let failed = || locks.stats().failed_releases;
    eventually("all are counted", LONG, async || {
        let [gone, taken] = [&counts.gone, &counts.taken].map(|it| it.load(Ordering::Relaxed));
        let lost = locks.stats().locks.iter().map(|lock| lock.lost).sum();
        [gone, taken, lost] == [failed(); 3]
    })
    .await;
    assert!(failed() > 0);
}

#[tokio::test]
async fn shutdown_waits_for_queued_events_and_dropped_ones_are_counted() {
    if testkit::ran_in_own_process() {
        return;
    }
    subscribe();
    let server = RedisServer::start();
    let (done, is_done) = mpsc::channel();
    let done = Mutex::new(Some(done));
    // The driver's own warnings are too rare to fill the queue, but this closure runs on its thread.
    let flood = move || {
        if let Some(done) = done.lock().unwrap().take() {
            for _ in 0..MORE_THAN_FITS {
                LockClient::builder().url("memory:?unknown=1").build().unwrap();
            }
            done.send(()).unwrap();
        }
        async { Ok(Credentials::new("default", "any")) }
    };
    let locks = patient(server.url()).credentials(flood).build().unwrap();

    fill();
    locks.listen();
    is_done.recv_timeout(LONG).unwrap();

    locks.shutdown(Duration::from_millis(10)).await.expect("the deadline holds");
    let mut shutdown = pin!(locks.shutdown(LONG));
    assert!(shutdown.as_mut().now_or_never().is_none());
    drain();
    shutdown.await.unwrap();
    let dropped = MORE_THAN_FITS - written("parameters of the store's URL").len();
    let [summary] = written("log events were dropped").try_into().unwrap();
    assert!(summary.ends_with(&format!(" {dropped}")), "{summary}");
}

/// `tracing` remembers for the whole process whether anybody wanted an event when it first occurred.
#[test]
fn event_that_is_discarded_on_the_driver_is_still_logged_elsewhere() {
    if testkit::ran_in_own_process() {
        return;
    }
    subscribe();
    let log = || tracing::info!("of a shared dependency");
    let (server, (done, is_done)) = (RedisServer::start(), mpsc::channel());
    let ask = move || {
        log();
        done.send(()).unwrap();
        async { Ok(Credentials::new("default", "any")) }
    };
    let locks = patient(server.url()).credentials(ask).build().unwrap();
    locks.listen();
    is_done.recv_timeout(LONG).unwrap();

    log();

    assert_eq!(written("of a shared dependency").len(), 1);
}

#[test]
fn client_certificate_is_not_read_on_the_driver() {
    let (server, (asked, asked_on)) = (RedisServer::start(), mpsc::channel());
    let root = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let ask = move || {
        asked.send(thread::current())?;
        Err("there is none".into())
    };
    let builder = patient(format!("rediss://{}", server.address())).tls_root_cert(root);
    let locks = builder.tls_client_cert_from(ask).build().unwrap();

    locks.listen();

    assert_ne!(asked_on.recv_timeout(LONG).unwrap().name(), Some("distlock-driver"));
}

async fn holding(url: String) -> (LockClient, LockGuard) {
    let locks = patient(url).wait(LONG).lease(LEASE).connect().await.unwrap();
    let kept = locks.lock(lock_key!("kept")).acquire().await.unwrap();
    (locks, kept)
}

async fn assert_outlasts_the_block(kept: LockGuard) {
    eventually("a thread blocks", LONG, async || PIPE.lock().unwrap().has_blocked).await;
    timeout(kept.remaining() + LEASE / 10, kept.lost()).await.expect_err("the lock is lost");
    kept.check().unwrap();
    kept.release().await.unwrap();
}

/// Where the subscriber and the recorder write.
struct Pipe {
    lines: Vec<String>,
    /// While the pipe is full, it blocks all threads but this one, which runs the test.
    filled_by: Option<ThreadId>,
    has_blocked: bool,
}

static PIPE: Mutex<Pipe> =
    Mutex::new(Pipe { lines: Vec::new(), filled_by: None, has_blocked: false });
static DRAINED: Condvar = Condvar::new();

fn fill() {
    PIPE.lock().unwrap().filled_by = Some(thread::current().id());
}

fn drain() {
    PIPE.lock().unwrap().filled_by = None;
    DRAINED.notify_all();
}

fn write(line: String) {
    let mut pipe = PIPE.lock().unwrap();
    while pipe.filled_by.is_some_and(|test| test != thread::current().id()) {
        pipe.has_blocked = true;
        pipe = DRAINED.wait(pipe).unwrap();
    }
    pipe.lines.push(line);
}

fn written(text: &str) -> Vec<String> {
    PIPE.lock().unwrap().lines.iter().filter(|line| line.contains(text)).cloned().collect()
}

fn subscribe() {
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(LogsAll)).unwrap();
}

/// Writes the span and the values of each event, of any crate and level.
struct LogsAll;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LogsAll {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut line = format!("{}:", context.event_span(event).map_or("", |span| span.name()));
        event.record(&mut |_: &Field, value: &dyn std::fmt::Debug| line += &format!(" {value:?}"));
        write(line);
    }
}

/// Counts the releases that found their lock gone, and the locks that were taken.
#[derive(Clone, Debug, Default)]
struct CountsLosses {
    gone: Arc<AtomicU64>,
    taken: Arc<AtomicU64>,
}

impl Recorder for CountsLosses {
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        write(key.name().to_owned());
        match key.labels().find(|label| label.key() == "cause").map(|label| label.value()) {
            Some("gone") => Counter::from_arc(Arc::clone(&self.gone)),
            Some("taken") => Counter::from_arc(Arc::clone(&self.taken)),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }

    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
}

const LEASE: Duration = Duration::from_secs(10);
const LONG: Duration = Duration::from_mins(1);

/// More events than the library queues.
const MORE_THAN_FITS: usize = 1500;
