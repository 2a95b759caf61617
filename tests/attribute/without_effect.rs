//! Where an option has no effect, or less than its name suggests. The manual names each case.

use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use distlock::jobs::TickOutcome;
use distlock::settings::{Credentials, LockClientBuilder, OnLost, Release};
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{
    LockClient, LockError, LockErrorKind, LockKey, LockRequest, distributed_lock, lock_template,
};
use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::held;

const SECOND: Duration = Duration::from_secs(1);
const KEY: &str = "key";
const LOST_AT_THE_END: LockErrorKind = LockErrorKind::Lost { completed: true };

fn builder(store: &MemoryStore) -> LockClientBuilder {
    LockClient::builder().memory_store(store.clone())
}

fn client() -> (LockClient, MemoryStore) {
    let store = MemoryStore::new();
    (builder(&store).build().unwrap(), store)
}

fn lock(locks: &LockClient) -> LockRequest {
    locks.lock(LockKey::literal(KEY))
}

fn kind<T>(outcome: Result<T, LockError>) -> Option<LockErrorKind> {
    outcome.err().map(|error| error.kind())
}

#[tokio::test(start_paused = true)]
async fn try_acquire_ignores_wait_and_acquire_is_busy_after_it() {
    let (locks, _) = client();
    let _guard = lock(&locks).acquire().await.unwrap();
    let (request, start) = (lock(&locks).wait(5 * SECOND), Instant::now());

    assert!(request.clone().try_acquire().await.unwrap().is_none());
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert!(request.acquire().await.unwrap_err().is_busy());
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn min_hold_outlasts_a_detached_lock_unless_somebody_attaches() {
    for attaches in [false, true] {
        let (locks, _) = client();
        let guard = lock(&locks).min_hold(60 * SECOND).acquire().await.unwrap();
        let detached = guard.detach(SECOND).await.unwrap();

        if attaches {
            locks.attach(&detached).await.unwrap().release().await.unwrap();
        } else {
            sleep(59 * SECOND).await;
        }

        assert_eq!(held(&locks, KEY).await, !attaches);
    }
}

#[tokio::test]
async fn fallback_turns_off_an_inherited_strict_unless_the_attribute_repeats_it() {
    type Shop<'a> = (&'a LockClient, &'a MemoryStore, &'a LockKey);
    lock_template! { STRICT = "key", strict = true }
    #[distributed_lock(key = shop.2, client = shop.0, fallback = Ok(()))]
    fn synchronous(shop: Shop<'_>) -> Result<(), LockError> {
        shop.1.remove(KEY);
        Ok(())
    }
    #[distributed_lock(key = shop.2, client = shop.0, fallback = Ok(()), strict = true)]
    fn synchronous_strict(shop: Shop<'_>) -> Result<(), LockError> {
        shop.1.remove(KEY);
        Ok(())
    }
    #[distributed_lock(key = shop.2, client = shop.0, fallback = Ok(()), on_lost = "signal")]
    async fn signalled(shop: Shop<'_>) -> Result<(), LockError> {
        shop.1.remove(KEY);
        Ok(())
    }
    #[distributed_lock(
        key = shop.2, client = shop.0, fallback = Ok(()), on_lost = "signal", strict = true
    )]
    async fn signalled_strict(shop: Shop<'_>) -> Result<(), LockError> {
        shop.1.remove(KEY);
        Ok(())
    }
    #[distributed_lock(key = shop.2, client = shop.0, fallback = Ok(()))]
    async fn cancelled(shop: Shop<'_>) -> Result<(), LockError> {
        shop.1.remove(KEY);
        Ok(())
    }
    let (plain, store) = client();
    let strict = builder(&store).strict().build().unwrap();

    for shop in [(&plain, &store, &STRICT.key()), (&strict, &store, &LockKey::literal(KEY))] {
        assert_eq!(kind(synchronous(shop)), None);
        assert_eq!(kind(signalled(shop).await), None);
        assert_eq!(kind(synchronous_strict(shop)), Some(LOST_AT_THE_END));
        assert_eq!(kind(signalled_strict(shop).await), Some(LOST_AT_THE_END));
        assert_eq!(kind(cancelled(shop).await), Some(LOST_AT_THE_END));
    }
}

#[tokio::test(start_paused = true)]
async fn job_ignores_options_that_are_meant_for_calls() {
    lock_template! {
        FOR_CALLS = "key", shared = true, wait = "0s", min_hold = "1h", max_waiters = 0,
            on_lost = "signal", strict = true
    }
    let (plain, store) = client();
    let for_calls = builder(&store).wait(Duration::ZERO).max_waiters(0).on_lost(OnLost::Signal);
    let for_calls = for_calls.strict().build().unwrap();
    let mut tick = UNIX_EPOCH;
    for job in [plain.job(FOR_CALLS.key()), for_calls.job(LockKey::literal(KEY))] {
        let mut next_job = || {
            tick += SECOND;
            job.clone().at(tick).__clock(move || tick)
        };

        let reader = lock(&plain).shared().run(|_| sleep(5 * SECOND));
        let (job, start) = (next_job(), Instant::now());
        let (read, outcome) = tokio::join!(biased; reader, job.run_once(|_| async {}));
        assert_eq!((kind(read), outcome.unwrap()), (None, TickOutcome::Done));
        assert_eq!(start.elapsed().as_secs(), 5, "it is exclusive, and waits in the queue");
        assert!(!held(&plain, KEY).await, "it has no min_hold");

        let outcome = next_job().run_once(async |_| store.remove(KEY)).await;
        assert_eq!(outcome.unwrap(), TickOutcome::Done, "it is not strict");

        let work = async |_| {
            store.lose(KEY);
            sleep(SECOND).await;
        };
        assert_eq!(
            next_job().run_once(work).await.unwrap(),
            TickOutcome::Failed,
            "it is cancelled"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn strict_misses_a_loss_if_a_task_outlasts_the_call() {
    for (outlasts, expected) in [(false, Some(LOST_AT_THE_END)), (true, None)] {
        let (locks, store) = client();
        let parent = lock(&locks).strict().run(async |_| {
            let task = tokio::spawn(LockScope::current().instrument(sleep(SECOND)));
            if !outlasts {
                task.await.unwrap().unwrap();
            }
            store.remove(KEY);
        });

        assert_eq!(kind(parent.await), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn strict_misses_a_loss_if_the_lock_is_passed_on_within_the_process() {
    for (passes, expected) in [(1024, None), (0, Some(LOST_AT_THE_END))] {
        let store = MemoryStore::new();
        let locks = builder(&store).local_handoff(passes, SECOND / 50).build().unwrap();
        let first = lock(&locks).strict().run(async |_| {
            sleep(SECOND / 1000).await;
            store.remove(KEY);
        });

        let (first, next) = tokio::join!(biased; first, lock(&locks).run(|_| async {}));

        assert_eq!((kind(first), kind(next)), (expected, None), "{passes} passes");
    }
}

#[tokio::test(start_paused = true)]
async fn nested_strict_reports_only_a_loss_that_is_known() {
    let (locks, store) = client();
    let unknown = || lock(&locks).strict().run(async |_| store.remove(KEY));
    let signalled = || lock(&locks).on_lost(OnLost::Signal);
    let known = signalled().strict().run(async |held| {
        store.lose(KEY);
        held.lost().await;
    });

    assert_eq!(kind(lock(&locks).run(|_| unknown()).await.unwrap()), None);
    assert_eq!(kind(lock(&locks).strict().run(|_| unknown()).await), Some(LOST_AT_THE_END));
    assert_eq!(kind(signalled().run(|_| known).await.unwrap()), Some(LOST_AT_THE_END));
}

#[tokio::test(start_paused = true)]
async fn nested_max_waiters_does_not_limit_its_siblings() {
    let (locks, _) = client();
    let nested = || lock(&locks).max_waiters(0).run(|_| sleep(SECOND));

    let outer = lock(&locks).run(async |_| tokio::try_join!(nested(), nested(), nested()));

    assert_eq!(kind(outer.await.unwrap()), None);
}

#[tokio::test(start_paused = true)]
async fn outermost_call_decides_how_the_lock_is_released() {
    let (locks, store) = client();
    let nested = lock(&locks).release(Release::Background).run(async |_| store.remove(KEY));

    let outcome = lock(&locks).strict().run(|_| nested).await;

    assert_eq!(kind(outcome), Some(LOST_AT_THE_END), "the reply to the release was awaited");
}

#[tokio::test(start_paused = true)]
async fn nested_call_in_an_outage_neither_retries_nor_runs_unlocked() {
    #[distributed_lock(key = "key", client = locks, on_unavailable = "run_unlocked", guard = held)]
    async fn is_locked(locks: &LockClient) -> Result<bool, LockError> {
        Ok(held.is_some())
    }
    let (locks, store) = client();
    let guard = lock(&locks).acquire().await.unwrap();
    let (retrying, start) = (lock(&locks).retry_errors(60 * SECOND), Instant::now());
    store.go_down();

    assert!(guard.scope(is_locked(&locks)).await.unwrap().unwrap());
    assert!(guard.scope(retrying.try_acquire()).await.unwrap().unwrap().is_some());
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn nested_max_hold_does_not_lift_that_of_its_caller() {
    let ((locks, _), start) = (client(), Instant::now());
    let nested = lock(&locks).max_hold(60 * SECOND).run(|_| pending::<()>());

    let outcome = lock(&locks).max_hold(5 * SECOND).run(|_| nested).await;

    assert_eq!(kind(outcome.and_then(|nested| nested)), Some(LockErrorKind::HoldLimit));
    assert!(start.elapsed() <= 5 * SECOND, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn min_hold_neither_refuses_nor_delays_a_nested_call() {
    let ((locks, _), start) = (client(), Instant::now());
    let once = lock(&locks).min_hold(SECOND);
    let rate_limited = once.clone().wait(60 * SECOND);
    let outer = once.clone().run(async |_| {
        for request in [&once, &once, &rate_limited, &rate_limited] {
            request.clone().run(|_| async {}).await.unwrap();
        }
    });

    outer.await.unwrap();

    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn outer_call_that_is_not_reentrant_can_be_entered() {
    let (locks, _) = client();

    let outer = lock(&locks).not_reentrant().run(|_| lock(&locks).run(|_| async {}));

    assert_eq!(kind(outer.await.unwrap()), None);
}

#[tokio::test(start_paused = true)]
async fn function_that_runs_unlocked_has_no_max_hold_and_is_not_strict() {
    #[distributed_lock(
        key = "key", client = locks, on_unavailable = "run_unlocked", max_hold = "1s", strict = true
    )]
    async fn slow(locks: &LockClient) -> Result<(), LockError> {
        sleep(60 * SECOND).await;
        Ok(())
    }
    let (locks, store) = client();

    assert_eq!(kind(slow(&locks).await), Some(LockErrorKind::HoldLimit));
    store.go_down();
    assert_eq!(kind(slow(&locks).await), None);
}

#[tokio::test]
async fn stores_without_a_server_use_no_credentials_and_no_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let files = cfg!(target_os = "linux").then(|| format!("file://{}", folder.path().display()));
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let [cert, key] = [
        ("CERTIFICATE", issued.cert.der().to_vec()),
        ("PRIVATE KEY", issued.signing_key.serialize_der()),
    ]
    .map(|(tag, der)| pem::encode(&pem::Pem::new(tag, der)));

    for url in files.into_iter().chain(["memory:".to_owned()]) {
        let builder = LockClient::builder().url(url).wait(60 * SECOND);
        let builder = builder.credentials(async || Err::<Credentials, _>("there are none".into()));
        let locks = builder.tls_root_cert(&cert).tls_client_cert(&cert, &key).connect().await;

        assert_eq!(kind(lock(&locks.unwrap()).run(|_| async {}).await), None);
    }
}

#[tokio::test(start_paused = true)]
async fn holder_in_memory_is_notified_of_lose_but_not_of_remove() {
    let (locks, store) = client();
    for (take_away, is_told) in
        [(MemoryStore::lose as fn(&MemoryStore, &str), true), (MemoryStore::remove, false)]
    {
        let guard = lock(&locks).acquire().await.unwrap();

        take_away(&store, KEY);

        sleep(SECOND).await;
        assert_eq!(guard.lost().now_or_never().is_some(), is_told);
    }
}

#[tokio::test]
async fn lock_in_memory_expires_while_its_function_blocks_the_runtime() {
    let (locks, store) = client();
    let blocking = lock(&locks).lease(SECOND).strict().run(async |_| {
        let start = Instant::now();
        while store.get(KEY).is_some() {
            assert!(start.elapsed() < 60 * SECOND, "the lock is being renewed");
            std::thread::sleep(SECOND / 100);
        }
    });

    assert_eq!(kind(blocking.await), Some(LOST_AT_THE_END));
}
