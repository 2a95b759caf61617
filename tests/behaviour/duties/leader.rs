//! A leader: one instance works, and the others stand by through losses and outages.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use distlock::jobs::{LeaderState, LeaderWatch, Term, WorkOutput};
use distlock::settings::OnLost;
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{FencingToken, LockClient, LockError, LockErrorKind, LockKey, lock_template};
use futures_util::future::join_all;
use testkit::{
    Proxy, RedisServer, Store, StoreServer, eventually, on_every_store, patient, unique_key,
    woken_within,
};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::common::{
    Inside, LONG, LockText, RENEWED, SLACK, WOKEN, bound, freed, literal, ms, queued, unpolled,
};

on_every_store! {
    successor_leads_once_the_work_has_ended_at_shutdown,
    leader_that_loses_its_lock_drops_the_work_and_leads_again,
    work_that_returns_ends_the_candidacy,
    standby_succeeds_a_leader_whose_work_has_failed,
}

/// An instance that runs a leader.
struct Candidate {
    watch: LeaderWatch,
    running: JoinHandle<Result<(), LockError>>,
}

impl Candidate {
    fn start<W>(locks: &LockClient, key: &str, work: impl FnMut(Term) -> W + Send + 'static) -> Self
    where
        W: Future<Output: WorkOutput> + Send + 'static,
    {
        let leader = locks.leader(literal(key));
        Self { watch: leader.watch(), running: tokio::spawn(leader.run(work)) }
    }

    /// One whose work lasts until it is told to stop.
    fn steady(locks: &LockClient, key: &str) -> Self {
        Self::start(locks, key, |term| async move { term.stopping().await })
    }

    async fn reaches(&self, wanted: impl Fn(&LeaderState) -> bool) -> LeaderState {
        let mut watch = self.watch.clone();
        let mut state = watch.state();
        while !wanted(&state) {
            let changed = woken_within(LONG, watch.changed()).await;
            state = changed.ok().flatten().unwrap_or_else(|| panic!("it stays at: {state}"));
        }
        state
    }

    /// Waits for a term that is later than `after`.
    async fn leads(&self, after: Option<FencingToken>) -> FencingToken {
        let is_later =
            |state: &_| matches!(state, LeaderState::Leading { term } if Some(*term) > after);
        let LeaderState::Leading { term } = self.reaches(is_later).await else { unreachable!() };
        term
    }

    async fn follows(&self, leader: &str) {
        let following = LeaderState::Following { leader: leader.to_owned() };
        self.reaches(|state| *state == following).await;
    }

    async fn finds_no_store(&self) {
        self.reaches(|state| *state == LeaderState::Unreachable).await;
    }

    async fn ends(self) -> Result<(), LockError> {
        let outcome = woken_within(LONG, self.running).await.expect("it ends").unwrap();
        assert_eq!(self.watch.state(), LeaderState::Stopped);
        outcome
    }
}

async fn successor_leads_once_the_work_has_ended_at_shutdown(store: Store) {
    let key = unique_key("leader");
    let [a, b] = ["a", "b"].map(|name| unpolled(store.builder().instance(name)));
    let signals: [Arc<Notify>; 3] = Default::default();
    let [has_begun, is_told, may_end] = signals.clone();
    let first = Candidate::start(&a, &key, move |term| {
        let [has_begun, is_told, may_end] = signals.clone();
        async move {
            assert!(!term.is_stopping());
            has_begun.notify_one();
            term.stopping().await;
            assert!(term.is_stopping() && !term.is_lost());
            is_told.notify_one();
            may_end.notified().await;
        }
    });
    let first_term = first.leads(None).await;
    woken_within(LONG, has_begun.notified()).await.expect("the work begins");
    let second = Candidate::steady(&b, &key);
    second.follows("a").await;
    queued(&store, &key, 1).await;

    let shutdown = tokio::spawn(async move { a.shutdown(LONG).await });
    woken_within(LONG, is_told.notified()).await.expect("the work is told");
    assert!(store.owner_of(&key).await.unwrap().starts_with("a/"), "it leads while it works");
    let ended_at = Instant::now();
    may_end.notify_one();

    second.leads(Some(first_term)).await;
    assert!(ended_at.elapsed() <= bound(&store, ms(500), WOKEN), "{:?}", ended_at.elapsed());
    shutdown.await.unwrap().unwrap();
    first.ends().await.unwrap();
    b.shutdown(LONG).await.unwrap();
    second.ends().await.unwrap();
}

async fn leader_that_loses_its_lock_drops_the_work_and_leads_again(store: Store) {
    let (key, inside) = (unique_key("leader"), Inside::default());
    // The client's choice for other locks does not keep a leader's work alive.
    let locks = store.builder().lease(RENEWED).on_lost(OnLost::Signal).build().unwrap();
    let counted = inside.clone();
    let candidate = Candidate::start(&locks, &key, move |_| {
        let visit = counted.enter();
        async move {
            let _visit = visit;
            pending::<()>().await;
        }
    });
    let first_term = candidate.leads(None).await;
    eventually("it works", LONG, async || inside.now() == 1).await;

    store.remove(&key).await;

    candidate.leads(Some(first_term)).await;
    eventually("it works again", LONG, async || inside.total() >= 2).await;
    assert_eq!(inside.most(), 1);
}

async fn work_that_returns_ends_the_candidacy(store: Store) {
    let key = unique_key("leader");

    Candidate::start(&store.client(), &key, |_| async {}).ends().await.unwrap();

    assert_eq!(store.owner_of(&key).await, None);
}

/// Several elections run side by side, because a standby that polls can also win by luck.
async fn standby_succeeds_a_leader_whose_work_has_failed(store: Store) {
    let [a, b] = ["a", "b"].map(|name| store.builder().instance(name).lease(LONG).build().unwrap());
    let election = async |_| {
        let (key, fails) = (unique_key("leader"), Arc::new(Notify::new()));
        let signal = Arc::clone(&fails);
        let failing = Candidate::start(&a, &key, move |_| {
            let signal = Arc::clone(&signal);
            async move {
                signal.notified().await;
                Err::<(), _>("no database")
            }
        });
        let term = failing.leads(None).await;
        let standby = Candidate::steady(&b, &key);
        standby.follows("a").await;
        queued(&store, &key, 1).await;
        // By then, a standby that polls has reached its longest pause.
        sleep(ms(1_000)).await;

        fails.notify_one();

        tokio::select! {
            _ = standby.leads(Some(term)) => "b",
            _ = failing.leads(Some(term)) => "a",
        }
    };

    assert_eq!(join_all((0..10).map(election)).await, ["b"; 10]);
}

fn instances<const N: usize>(names: [&str; N]) -> (MemoryStore, [LockClient; N]) {
    let store = MemoryStore::new();
    let builder = |name| LockClient::builder().memory_store(store.clone()).instance(name);
    let clients = names.map(|name| builder(name).build().unwrap());
    (store, clients)
}

#[tokio::test(start_paused = true)]
async fn standbys_wait_without_limit_and_keep_their_order() {
    let (_, [a, b, c]) = instances(["a", "b", "c"]);
    let first = Candidate::steady(&a, "leader");
    let term = first.leads(None).await;
    let second = Candidate::steady(&b, "leader");
    second.follows("a").await;
    let mut third = Candidate::steady(&c, "leader");
    third.follows("a").await;
    third.watch.changed().await;

    let change = timeout(Duration::from_hours(1), third.watch.changed()).await;
    assert!(change.is_err(), "{change:?}");
    assert_eq!(first.watch.state(), LeaderState::Leading { term });
    a.shutdown(LONG).await.unwrap();

    second.leads(Some(term)).await;
    third.follows("b").await;
    assert_eq!(c.stats().locks[0].failed, 0, "standing by is no failure");
}

#[tokio::test(start_paused = true)]
async fn work_that_fails_or_panics_is_tried_again_after_growing_pauses() {
    for panics in [false, true] {
        let (_, [locks]) = instances(["a"]);
        let starts = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&starts);
        let candidate = Candidate::start(&locks, "leader", move |_| {
            noted.lock().unwrap().push(Instant::now());
            assert!(!panics, "as the test wants");
            async { Err::<(), _>("no database") }
        });

        sleep(Duration::from_secs(100)).await;

        let starts = starts.lock().unwrap().clone();
        let pauses: Vec<_> = starts.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert!((ms(125)..=ms(251)).contains(&pauses[0]), "{pauses:?}");
        assert!(pauses.len() > 8, "{pauses:?}");
        assert!(pauses[6..].iter().all(|pause| (ms(5_000)..=ms(10_001)).contains(pause)));
        let asked_at = Instant::now();
        locks.shutdown(LONG).await.unwrap();
        candidate.ends().await.unwrap();
        assert!(asked_at.elapsed() < ms(100), "a shut-down ends the pause");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_whose_work_fails_makes_room_for_another() {
    let (_, [a, b]) = instances(["a", "b"]);
    let failing = Candidate::start(&a, "leader", |_| async {
        sleep(ms(5_000)).await;
        Err::<(), _>("no database")
    });
    let term = failing.leads(None).await;

    Candidate::steady(&b, "leader").leads(Some(term)).await;

    failing.follows("b").await;
}

#[tokio::test(start_paused = true)]
async fn tasks_of_failed_work_are_asked_to_stop_and_then_a_standby_leads() {
    for panics in [false, true] {
        let (_, [a, b]) = instances(["a", "b"]);
        let (tell, mut told) = mpsc::unbounded_channel();
        let failing = Candidate::start(&a, "leader", move |term| {
            let tell = tell.clone();
            async move {
                tokio::spawn(LockScope::current().instrument(async move {
                    term.stopping().await;
                    tell.send(term.is_stopping()).unwrap();
                    // Longer than the backoff after a term.
                    sleep(ms(20_000)).await;
                    tell.send(!term.is_lost()).unwrap();
                }));
                sleep(ms(5_000)).await;
                assert!(!panics, "as the test wants");
                Err::<(), _>("no database")
            }
        });
        let term = failing.leads(None).await;
        let standby = Candidate::steady(&b, "leader");

        assert_eq!(woken_within(LONG, told.recv()).await, Ok(Some(true)), "the task is told");
        assert_eq!(told.recv().await, Some(true), "the task keeps the lock");
        sleep(ms(1_000)).await;

        let state = standby.watch.state();
        assert!(matches!(state, LeaderState::Leading { term: next } if next > term), "{state}");
        failing.follows("b").await;
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_are_not_asked_to_stop_after_a_success_or_under_another_lock() {
    for outcome in [Ok(()), Err("no database")] {
        let (_, [locks]) = instances(["a"]);
        let (tell, mut told) = mpsc::unbounded_channel();
        let other = locks.on("other");
        Candidate::start(&locks, "leader", move |term| {
            let (tell, other) = (tell.clone(), other.clone());
            async move {
                tokio::spawn(LockScope::current().instrument(other.run(async move |held| {
                    tell.send((term, held)).unwrap();
                    pending::<()>().await;
                })));
                sleep(ms(1_000)).await;
                outcome
            }
        });
        let (term, held) = told.recv().await.unwrap();

        timeout(LONG, held.stopping()).await.unwrap_err();

        assert!(!held.is_stopping() && !term.is_lost());
        assert_eq!(term.is_stopping(), outcome.is_err());
    }
}

/// `extend` finds the loss, so the work returns in the very poll in which the lock ends.
#[tokio::test(start_paused = true)]
async fn leader_whose_work_returns_because_of_a_loss_campaigns_again() {
    let (store, [locks]) = instances(["a"]);
    let candidate = Candidate::start(&locks, "leader", |term| async move {
        while term.extend(LONG).await.is_ok() {
            sleep(ms(100)).await;
        }
    });
    let term = candidate.leads(None).await;

    store.remove("leader");

    candidate.leads(Some(term)).await;
}

#[tokio::test(start_paused = true)]
async fn work_that_does_not_listen_is_dropped_at_the_deadline() {
    let (store, [locks]) = instances(["a"]);
    let candidate = Candidate::start(&locks, "leader", |_| async {
        loop {
            sleep(ms(100)).await;
        }
    });
    candidate.leads(None).await;
    let asked_at = Instant::now();

    locks.shutdown(ms(5_000)).await.unwrap();

    assert_eq!(asked_at.elapsed(), ms(5_000));
    assert_eq!(store.get("leader"), None);
    candidate.ends().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn standby_ends_immediately_at_shutdown_and_a_later_one_never_begins() {
    let (_, [a, b]) = instances(["a", "b"]);
    Candidate::steady(&a, "leader").leads(None).await;
    let standby = Candidate::steady(&b, "leader");
    standby.follows("a").await;
    let asked_at = Instant::now();

    b.shutdown(LONG).await.unwrap();

    standby.ends().await.unwrap();
    Candidate::start(&b, "free", |_| pending::<()>()).ends().await.unwrap();
    assert!(asked_at.elapsed() < ms(100));
}

#[tokio::test(start_paused = true)]
async fn drain_ends_a_standby_and_leaves_a_leader_its_term_until_the_shutdown() {
    let (_, [a, b, c]) = instances(["a", "b", "c"]);
    let first = Candidate::steady(&a, "leader");
    let term = first.leads(None).await;
    let second = Candidate::steady(&b, "leader");
    second.follows("a").await;
    let third = Candidate::steady(&c, "leader");

    a.drain();
    b.drain();

    second.ends().await.unwrap();
    a.drained().await;
    sleep(LONG).await;
    assert_eq!(first.watch.state(), LeaderState::Leading { term });
    a.shutdown(LONG).await.unwrap();
    third.leads(Some(term)).await;
}

#[tokio::test(start_paused = true)]
async fn leader_that_loses_its_term_in_a_drain_does_not_campaign_again() {
    let (store, [locks]) = instances(["a"]);
    let candidate = Candidate::steady(&locks, "leader");
    candidate.leads(None).await;

    locks.drain();
    store.remove("leader");

    candidate.ends().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn dropped_leader_releases_and_its_watch_ends() {
    let store = Store::memory();
    let mut candidate = Candidate::steady(&store.client(), "leader");
    candidate.leads(None).await;

    candidate.running.abort();

    freed(&store, "leader").await;
    assert_eq!(candidate.watch.changed().await, Some(LeaderState::Stopped));
    assert_eq!(candidate.watch.changed().await, None);
}

#[tokio::test(start_paused = true)]
async fn settings_for_other_locks_neither_add_leaders_nor_end_terms() {
    lock_template! { SHARED = "leader", shared = true, min_hold = "1h" }
    let store = Store::memory();
    let builder = || store.builder().max_hold(ms(20_000)).max_waiters(0);
    let [first, second] = ["a", "b"].map(|name| {
        let leader = builder().instance(name).build().unwrap().leader(SHARED.key());
        Candidate { watch: leader.watch(), running: tokio::spawn(leader.run(|_| pending::<()>())) }
    });
    let term = first.leads(None).await;

    sleep(LONG).await;

    assert_eq!(first.watch.state(), LeaderState::Leading { term });
    second.follows("a").await;
    first.running.abort();
    second.leads(Some(term)).await;
}

#[tokio::test(start_paused = true)]
async fn mistakes_end_the_leader_with_their_error() {
    let (store, [locks]) = instances(["a"]);
    store.insert_foreign_type("data");
    let leader = |key| locks.leader(LockKey::literal(key));
    for (leader, kind) in [
        (leader(""), LockErrorKind::InvalidKey),
        (leader("data"), LockErrorKind::ForeignValue),
        (leader("leader").lease(ms(1)), LockErrorKind::Config),
    ] {
        let error = leader.run(|_| pending::<()>()).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn any_locked_function_can_learn_of_a_shutdown() {
    let locks = LockClient::in_memory();
    let body = locks.on("long").run(|held| async move { held.stopping().await });
    let shutdown = async {
        sleep(ms(1_000)).await;
        locks.shutdown(LONG).await
    };
    let start = Instant::now();

    tokio::try_join!(body, shutdown).unwrap();

    assert_eq!(start.elapsed(), ms(1_000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_password_ends_the_leader_with_its_error() {
    let server = RedisServer::with_arguments(&["--requirepass", "secret"]);
    let locks = patient(format!("redis://:wrong@{}/", server.address())).build().unwrap();

    let error = Candidate::steady(&locks, "leader").ends().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Backend);
    assert!(error.to_string().contains("password"), "{error}");
}

/// Reads work, and say that nobody leads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_that_takes_no_writes_counts_as_unreachable() {
    let (server, (setting, _)) = (RedisServer::start(), testkit::setting_against_writes());
    server.run::<()>(&["CONFIG", "SET", setting, "1"]);
    let candidate = Candidate::steady(&patient(server.url()).build().unwrap(), "leader");

    candidate.finds_no_store().await;
    server.run::<()>(&["CONFIG", "SET", setting, "0"]);

    candidate.leads(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_notices_a_silent_store_and_follows_again() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let direct = patient(server.url()).instance("a").lease(LONG).build().unwrap();
    Candidate::steady(&direct, "leader").leads(None).await;
    let behind_proxy = LockClient::builder().url(proxy.url()).build().unwrap();
    let standby = Candidate::steady(&behind_proxy, "leader");
    standby.follows("a").await;

    proxy.blackhole();
    standby.finds_no_store().await;
    proxy.heal();

    standby.follows("a").await;
}

/// The outage begins before the first attempt, and comes again during a term.
async fn outlasts_outages(store: &str) {
    let server = StoreServer::start(store).unwrap();
    let migrating = patient(server.url_by(&server.addresses())).wait(LONG).connect();
    migrating.await.unwrap().migrate().await.unwrap();
    let proxies: Vec<_> = server.addresses().into_iter().map(Proxy::blind).collect();
    let url = server.url_by(&proxies.iter().map(Proxy::address).collect::<Vec<_>>());
    let locks = LockClient::builder().url(url).lease(RENEWED).response_timeout(SLACK);
    let locks = locks.build().unwrap();
    let cut_off = || {
        proxies.iter().for_each(Proxy::refuse);
        proxies.iter().for_each(Proxy::cut);
    };

    cut_off();
    let candidate = Candidate::steady(&locks, "leader");
    candidate.finds_no_store().await;
    proxies.iter().for_each(Proxy::heal);
    let term = candidate.leads(None).await;

    cut_off();
    candidate.finds_no_store().await;
    proxies.iter().for_each(Proxy::heal);
    candidate.leads(Some(term)).await;
}

macro_rules! outlasts_outages_of {
    ($($store:ident)*) => {
        mod outlasts_outages {$(
            testkit::on_store! { $store:
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $store() {
                    super::outlasts_outages(stringify!($store)).await;
                }
            }
        )*}
    };
}

outlasts_outages_of! { redis quorum postgres mysql etcd zookeeper }

mod printed {
    include!("../../../examples/recipes/nightly_leader.rs");

    /// On the paused clock the first wait is the time until the next real 02:30.
    #[tokio::test(start_paused = true)]
    async fn nightly_task_of_the_recipe_runs_on_the_leader_and_ends_at_shutdown() {
        let locks = LockClient::builder().url("memory:").lease(super::LONG * 10).build().unwrap();
        let (ran, mut runs) = tokio::sync::mpsc::unbounded_channel::<SystemTime>();
        let start = SystemTime::now();

        let report = async |tick: SystemTime| ran.send(tick).unwrap();
        let stop = async {
            let tick = runs.recv().await.unwrap();
            let wait = tick.duration_since(start).unwrap_or_default();
            assert!(wait <= Duration::from_hours(25), "{wait:?}");
            locks.shutdown(super::LONG).await
        };
        tokio::try_join!(nightly(&locks, report), stop).unwrap();

        assert!(runs.is_empty());
    }
}
