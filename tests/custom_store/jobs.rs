//! Jobs and leaders on a store that is distant, rejects its client, or refuses long times.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use distlock::LockClient;
use distlock::jobs::{Job, LeaderState};
use distlock::store::{BoxError, LockStore, PermanentError};
use tokio::time::{Instant, sleep, sleep_until};

use crate::mock::{Design, Fault, Mock, Network, Server, WithoutTokens};
use crate::paused::paused;
use crate::{key, ms, secs};

/// The ticks that have run, counted from `start`, which is a tick of every schedule.
#[derive(Clone)]
struct Runs {
    start: Instant,
    ticks: Arc<Mutex<Vec<Duration>>>,
}

impl Runs {
    fn new() -> Self {
        Self { start: Instant::now(), ticks: Arc::default() }
    }

    fn spawn(&self, locks: &LockClient, set_up: impl FnOnce(Job) -> Job) {
        let (Self { start, ticks }, epoch) = (self.clone(), UNIX_EPOCH + 20_000 * DAY);
        set_up(locks.job(key("job")).__clock(move || epoch + start.elapsed())).spawn(move |tick| {
            ticks.lock().unwrap().push(tick.instant().duration_since(epoch).unwrap());
            sleep(ms(10))
        });
    }

    fn ticks(&self) -> Vec<Duration> {
        self.ticks.lock().unwrap().clone()
    }
}

#[test]
fn job_runs_each_second_although_a_round_trip_takes_170_ms() {
    paused(async {
        let locks = Server::new(0, Design::Exact, Network::Distant).store().client().await;
        let runs = Runs::new();

        runs.spawn(&locks, |job| job.every(secs(1)));
        sleep(secs(20) - ms(1)).await;

        assert_eq!(runs.ticks(), Vec::from_iter((0..20).map(secs)));
    });
}

#[test]
fn distant_job_repeats_no_tick_of_an_instance_with_until_done() {
    paused(async {
        let server = Server::new(0, Design::Exact, Network::Distant);
        let (plain, other) = (server.store().client().await, server.store().client().await);
        let runs = Runs::new();

        runs.spawn(&plain, |job| job.every(secs(1)));
        runs.spawn(&other, |job| job.every(secs(1)).until_done(secs(5)));
        sleep(secs(20) - ms(1)).await;

        // At this distance, a tick takes an instance with `until_done` more than a second.
        let ticks = runs.ticks();
        assert!(ticks.len() >= 15 && ticks.len() == BTreeSet::from_iter(&ticks).len(), "{ticks:?}");
    });
}

#[test]
fn spawned_job_and_leader_come_back_after_a_long_rejection_and_ask_rarely_meanwhile() {
    paused(async {
        let (store, runs) = (Server::healthy().store(), Runs::new());
        let locks = store.client().await;
        let leader = locks.leader(key("leader"));
        let watch = leader.watch();
        leader.spawn(async |term| term.stopping().await);
        runs.spawn(&locks, |job| job.every(secs(600)));
        sleep(secs(10)).await;

        store.plant("", "leader", Fault::PermanentError);
        store.plant("take", "job", Fault::PermanentError);
        sleep(secs(740)).await;
        let failed = || locks.stats().locks.iter().map(|lock| lock.failed).sum::<u64>();
        let before = failed();
        sleep(secs(60)).await;
        let tries = failed() - before;
        store.heal();
        sleep(secs(10)).await;

        assert_eq!(runs.ticks(), [0, 600].map(secs));
        assert!(matches!(watch.state(), LeaderState::Leading { .. }));
        assert!((1..=60).contains(&tries), "{tries} tries of the two in a minute");
    });
}

/// Unlike a server's settings, the program's code cannot be mended while it runs.
#[test]
fn spawned_leader_ends_on_a_store_without_tokens() {
    paused(async {
        let store = Server::healthy().store();
        let open = async move || Ok(WithoutTokens(store.clone()));
        let locks = LockClient::builder().store(open).build().unwrap();

        locks.leader(key("leader")).spawn(async |_| ());
        sleep(secs(10)).await;

        let error = locks.shutdown(secs(5)).await.unwrap_err();
        assert!(error.to_string().contains("implement LockStore::next_token"), "{error}");
    });
}

#[test]
fn job_that_starts_while_writes_fail_leaves_no_load_and_no_error_at_shutdown() {
    paused(async {
        let (server, runs) = (Server::healthy(), Runs::new());
        let store = server.store();
        let locks = store.client().await;
        sleep(2 * HOUR).await;
        store.plant("take", "", Fault::Error);
        store.plant("release", "", Fault::Error);

        runs.spawn(&locks, |job| job.every(DAY).until_done(HOUR));

        let requests = server.requests_during(secs(60)).await;
        assert!(requests < 15, "{requests} requests in a minute");
        locks.shutdown(secs(3)).await.unwrap();
    });
}

/// A store that keeps a record for at most a week.
struct ShortLived {
    store: Mock,
    marks_its_refusal: bool,
}

impl LockStore for ShortLived {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        match (lease > 7 * DAY, self.marks_its_refusal) {
            (false, _) => self.store.take(key, owner, lease).await,
            (true, false) => Err("the time is too long".into()),
            (true, true) => Err(PermanentError::new("the time is too long").into()),
        }
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.store.renew(key, owner, lease).await
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        self.store.release(key, owner, keep).await
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        self.store.holder(key).await
    }
}

/// An error without the mark may be that of an outage, in which a new schedule must not catch up.
#[test]
fn job_keeps_running_on_a_store_that_refuses_long_times() {
    for (marks_its_refusal, first_hour) in [(true, 0), (false, 1)] {
        paused(async {
            let (store, runs) = (Server::healthy().store(), Runs::new());
            let open = async move || Ok(ShortLived { store: store.clone(), marks_its_refusal });
            let locks = LockClient::builder().store(open).connect().await.unwrap();
            sleep(HOUR / 2).await;

            runs.spawn(&locks, |job| job.every(HOUR).until_done(HOUR));
            sleep_until(runs.start + 3 * HOUR + secs(10)).await;

            assert_eq!(runs.ticks(), Vec::from_iter((first_hour..=3).map(|hour| hour * HOUR)));
            locks.shutdown(secs(5)).await.unwrap();
        });
    }
}

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
