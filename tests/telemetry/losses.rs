//! Each lost lock is counted once, also while its holder works on.

use std::convert::Infallible;
use std::process::exit;
use std::sync::{LazyLock, mpsc};
use std::time::{Duration, SystemTime};

use axum::body::Body;
use distlock::layer::LockLayer;
use distlock::settings::{OnLost, Release};
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey, distributed_lock, lock_key};
use fork::Fork;
use http::{Request, Response};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use testkit::{Orders, Process, RedisServer, eventually, patient};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};
use tower::{ServiceBuilder, ServiceExt, service_fn};

#[tokio::test]
async fn loss_of_a_kept_guard_counts_once_by_its_cause() {
    if testkit::ran_in_own_process() {
        return;
    }
    let [(locks, store), (cut_off, down), (closed, _)] = [shop(), shop(), shop()];
    let short = Duration::from_secs(3);
    let guards = [
        locks.lock(lock_key!("taken")).acquire().await.unwrap(),
        locks.lock(lock_key!("long")).max_hold(short).acquire().await.unwrap(),
        cut_off.lock(lock_key!("expired")).lease(short).acquire().await.unwrap(),
        closed.lock(lock_key!("closed")).acquire().await.unwrap(),
    ];

    store.lose("taken");
    down.go_down();
    drop(closed.shutdown(Duration::ZERO).await);

    let expected = ["closed shut_down 1", "expired expired 1", "long max_hold 1", "taken taken 1"];
    assert_reported(&expected).await;
    drop(guards);
    assert_reported(&expected).await;
}

#[tokio::test]
async fn loss_under_a_function_that_runs_on_counts_once() {
    if testkit::ran_in_own_process() {
        return;
    }
    #[distributed_lock(key = "attribute", client = locks, on_lost = "signal")]
    async fn locked(locks: &LockClient, store: &MemoryStore) -> Result<(), LockError> {
        lose_and_work_on(store, "attribute").await;
        Ok(())
    }
    let (locks, store) = shop();
    let request = |key: &'static str| locks.lock(LockKey::literal(key)).on_lost(OnLost::Signal);
    let layer = LockLayer::new(&locks, "layer").on_lost(OnLost::Signal);
    let shared = store.clone();
    let route = ServiceBuilder::new().layer(layer).service(service_fn(move |_: Request<Body>| {
        let store = shared.clone();
        async move {
            lose_and_work_on(&store, "layer").await;
            Ok::<_, Infallible>(Response::new(Body::empty()))
        }
    }));
    let nested = async |_| request("nested").run(|_| lose_and_work_on(&store, "nested")).await;
    let several = locks.lock_all([lock_key!("kept"), lock_key!("several")]).on_lost(OnLost::Signal);
    let expected = ["attribute", "layer", "nested", "run", "several"].map(taken_once);

    tokio::join!(
        async { locked(&locks, &store).await.unwrap() },
        async { drop(route.oneshot(Request::new(Body::empty())).await) },
        async { request("nested").run(nested).await.unwrap().unwrap() },
        async { request("run").run(|_| lose_and_work_on(&store, "run")).await.unwrap() },
        async { several.run(|_| lose_and_work_on(&store, "several")).await.unwrap() },
        async {
            assert_reported(&expected).await;
            WORK.close();
        },
    );

    assert_reported(&expected).await;
}

#[tokio::test]
async fn loss_under_a_task_that_outlasts_its_call_counts_once() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (locks, store) = shop();
    let mut tasks = JoinSet::new();
    let spawn = async |_| drop(tasks.spawn(LockScope::current().instrument(WORK.acquire())));
    locks.lock(lock_key!("task")).run(spawn).await.unwrap();

    store.lose("task");

    tasks.join_next().await.unwrap().unwrap().unwrap_err();
    assert_reported(&[taken_once("task")]).await;
}

#[tokio::test]
async fn loss_under_a_blocking_call_counts_once() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (locks, store) = shop();
    let (end, ended) = mpsc::channel::<()>();
    let call = spawn_blocking(move || {
        locks.blocking().lock(lock_key!("blocking")).run(|_| {
            store.lose("blocking");
            ended.recv().unwrap_err();
        })
    });

    assert_reported(&[taken_once("blocking")]).await;
    drop(end);
    drop(call.await.unwrap());
    assert_reported(&[taken_once("blocking")]).await;
}

#[tokio::test]
async fn loss_of_a_leader_or_a_job_counts_once() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (locks, store) = shop();
    let mut terms = 0;
    let leader = locks.leader(lock_key!("leader")).run(|_| {
        terms += 1;
        let (store, is_first) = (&store, terms == 1);
        async move {
            if is_first {
                lose_and_work_on(store, "leader").await;
            }
        }
    });
    leader.await.unwrap();
    let job = locks.job(lock_key!("job")).at(SystemTime::now());
    job.run_once(|_| lose_and_work_on(&store, "job")).await.unwrap();

    assert_reported(&["job", "leader"].map(taken_once)).await;
}

#[tokio::test]
async fn loss_after_attach_counts_once() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (locks, store) = shop();
    let lost_after_attach = async || {
        let guard = locks.lock(lock_key!("order")).acquire().await.unwrap();
        let guard = locks.attach(&guard.detach(LONG).await.unwrap()).await.unwrap();
        store.lose("order");
        guard.lost().await;
        guard
    };

    drop(lost_after_attach().await);
    assert_eq!(losses(), ["unnamed taken 1"], "the guard counts it, not the reporter");

    let kept = lost_after_attach().await;
    assert_reported(&["unnamed taken 2"]).await;
    drop(kept);
    assert_reported(&["unnamed taken 2"]).await;
}

#[tokio::test]
async fn loss_that_detach_finds_counts_once() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (locks, store) = shop();
    let guard = locks.lock(lock_key!("order")).acquire().await.unwrap();

    store.remove("order");
    guard.detach(LONG).await.unwrap_err();

    assert_reported(&[taken_once("order")]).await;
}

#[tokio::test]
async fn key_that_a_call_lost_and_gave_back_is_no_loss() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (locks, store) = shop();
    store.insert_foreign("b", "somebody", Some(10 * LONG));
    let call = tokio::spawn(locks.lock_all([lock_key!("a"), lock_key!("b")]).wait(LONG).acquire());
    let stats = || locks.stats().locks.into_iter();
    eventually("it waits for b", LONG, async || stats().any(|lock| lock.waiting == 1)).await;

    store.lose("a");
    eventually("a is lost", LONG, async || stats().any(|lock| lock.lost == 1)).await;
    call.abort();
    call.await.unwrap_err();

    assert_reported(&[""; 0]).await;
}

#[tokio::test]
async fn loss_counts_after_its_client_is_gone() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (locks, store) = shop();
    let keep = async |_| LockScope::current().instrument(async {});
    let task = locks.lock(lock_key!("task")).run(keep).await.unwrap();

    drop(locks.shutdown(Duration::ZERO).await);
    drop((task, locks, store));

    // No other `LockClient` keeps the reporter running.
    eventually("it is counted", LONG, async || losses() == ["task shut_down 1"]).await;
    assert_reported(&["task shut_down 1"]).await;
}

#[tokio::test]
async fn loss_that_a_background_release_finds_counts_after_its_client_is_gone() {
    if testkit::ran_in_own_process() {
        return;
    }
    LazyLock::force(&EXPORTER);
    let server = RedisServer::start();
    let mut redis = server.connection().await;
    let locks = patient(server.url()).lease(LONG).connect().await.unwrap();
    locks.listen();
    // The first releases may be sent by the caller, until the driver has connected.
    for number in 0..20 {
        let request = locks.lock(lock_key!("gone:<number>")).release(Release::Background);
        let delete = redis::Cmd::del(format!("gone:{number}"));
        request.run(|_| delete.exec_async(&mut redis)).await.unwrap().unwrap();
    }

    locks.shutdown(LONG).await.unwrap();
    let found = locks.stats().failed_releases;
    drop(locks);

    assert!(found > 0);
    // The driver may note the last replies just after `shutdown` has returned, so `found` is a minimum.
    let right: Vec<_> = (found..=20).map(|lost| [format!("gone:<number> taken {lost}")]).collect();
    eventually("they are counted", LONG, async || right.iter().any(|it| losses() == *it)).await;
}

#[test]
fn loss_counts_in_a_fork_of_the_process_that_built_the_client() {
    assert!(Process::start("losses::forking_parent", &[]).wait(2 * LONG));
}

/// The `main` of a child that builds a `LockClient`, and whose fork loses a lock. In a normal test
/// run this returns immediately.
#[test]
fn forking_parent() {
    let Some(_orders) = Orders::given() else { return };
    let (locks, store) = shop();
    let Fork::Parent(forked) = fork::fork().unwrap() else {
        let counted = std::thread::spawn(move || {
            Runtime::new().unwrap().block_on(async {
                let _kept = locks.lock(lock_key!("forked")).acquire().await.unwrap();
                store.lose("forked");
                let is_counted = async || losses() == [taken_once("forked")];
                eventually("it is counted", LONG, is_counted).await;
            });
        });
        exit(i32::from(counted.join().is_err()));
    };
    assert_eq!(fork::waitpid(forked).unwrap(), 0);
}

/// A `LockClient` and its store, with the exporter installed.
fn shop() -> (LockClient, MemoryStore) {
    LazyLock::force(&EXPORTER);
    let store = MemoryStore::new();
    (LockClient::builder().memory_store(store.clone()).build().unwrap(), store)
}

async fn lose_and_work_on(store: &MemoryStore, key: &str) {
    store.lose(key);
    WORK.acquire().await.unwrap_err();
}

/// Waits for the `expected` losses, and checks that the reporter has no others left to count.
async fn assert_reported(expected: &[impl AsRef<str>]) {
    let expected: Vec<_> = expected.iter().map(AsRef::as_ref).collect();
    eventually("they are counted", LONG, async || losses() == expected).await;

    // The reporter counts losses in their order, so this one comes after all that were pending.
    let (locks, store) = shop();
    let markers = || series().find(|series| series.starts_with(MARKER));
    let before = markers();
    let _kept = locks.lock(LockKey::literal(MARKER)).acquire().await.unwrap();
    store.lose(MARKER);
    eventually("a later loss is counted", LONG, async || markers() != before).await;
    assert_eq!(losses(), expected);
}

fn taken_once(name: &str) -> String {
    format!("{name} taken 1")
}

/// The losses of the test's own locks, in the order of their names.
fn losses() -> Vec<String> {
    let mut losses: Vec<_> = series().filter(|series| !series.starts_with(MARKER)).collect();
    losses.sort();
    losses
}

/// The name, cause and count of each series of `distlock_lost_total` that is above zero.
fn series() -> impl Iterator<Item = String> {
    let scrape = EXPORTER.render();
    let lost = scrape.lines().filter_map(|line| line.strip_prefix("distlock_lost_total{lock=\""));
    let above_zero = lost.filter(|series| !series.ends_with(" 0"));
    let plain = above_zero.map(|series| series.replace("\",cause=\"", " ").replace("\"}", ""));
    plain.collect::<Vec<_>>().into_iter()
}

static EXPORTER: LazyLock<PrometheusHandle> =
    LazyLock::new(|| PrometheusBuilder::new().install_recorder().unwrap());

/// Locked functions work until this is closed.
static WORK: Semaphore = Semaphore::const_new(0);

/// The lock whose loss shows that the reporter has caught up.
const MARKER: &str = "marker";

const LONG: Duration = Duration::from_secs(30);
