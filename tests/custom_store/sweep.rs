//! Three instances lock, run a job and elect a leader for two minutes, on a network that delays, reorders,
//! doubles and loses requests. `--nocapture` prints the counts, and `DISTLOCK_SEEDS` sets the number of runs.

use std::collections::{HashMap, HashSet};
use std::env;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use distlock::{HeldLock, LockClient};
use fastrand::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::mock::{Design, Fault, Mock, Network, Server};
use crate::paused::paused_with_seed;
use crate::{key, ms, secs};

#[test]
fn healthy_store_refuses_only_calls_whose_lock_is_busy() {
    let counts = sweep(Design::Exact, Network::Healthy);

    assert_eq!(counts.breaches, Breaches::default());
    assert_eq!(counts.served + counts.busy, counts.calls, "{counts:?}");
    assert!(counts.served * 100 > counts.calls * 95 && counts.ticks >= 11 * seeds(), "{counts:?}");
}

#[test]
fn rough_network_breaks_no_guarantee_and_most_calls_are_served() {
    let counts = sweep(Design::Exact, Network::Rough);

    assert_eq!(counts.breaches, Breaches::default());
    assert!(counts.served * 10 > counts.calls * 8 && counts.ticks >= 9 * seeds(), "{counts:?}");
}

#[test]
fn wild_network_breaks_no_guarantee_on_any_correct_store() {
    for design in [Design::Exact, Design::OwnClocksWithMargin, Design::WholeSeconds] {
        let counts = sweep(design, Network::Wild);

        assert_eq!(counts.breaches, Breaches::default(), "{design:?}");
        assert!(counts.served * 5 > counts.calls * 2, "{counts:?}");
        assert!(counts.ticks > 0 && counts.terms > 0, "{counts:?}");
    }
}

#[test]
fn sweep_notices_each_kind_of_breach() {
    let breaches =
        |design| paused_with_seed(0, run(0, design, Network::Rough, Counts::default())).breaches;

    assert!(breaches(Design::RenewChangesNothing).overlaps > 0);
    assert!(breaches(Design::TokensGoWithRecord).fallen_tokens > 0);
    let without_keep = breaches(Design::IgnoresKeep);
    assert!(without_keep.doubled_ticks > 0 && without_keep.short_min_holds > 0);
    assert!(breaches(Design::MillisecondsAsSeconds).leftover_keys > 0);
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    breaches: Breaches,
    calls: u64,
    served: u64,
    busy: u64,
    ticks: u64,
    terms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Breaches {
    overlaps: u64,
    fallen_tokens: u64,
    short_min_holds: u64,
    doubled_ticks: u64,
    leftover_keys: u64,
}

/// What the instances of one run have done, recorded outside the store.
#[derive(Default)]
struct Books {
    counts: Counts,
    holders: HashMap<String, Vec<HeldLock>>,
    tokens: HashMap<String, u64>,
    closed_until: HashMap<String, Instant>,
    ticks: HashSet<SystemTime>,
}

type SharedBooks = Arc<Mutex<Books>>;

impl Books {
    fn enter(&mut self, held: &HeldLock, token: Option<u64>) {
        let (key, breaches) = (held.key().to_owned(), &mut self.counts.breaches);
        let holders = self.holders.entry(key.clone()).or_default();
        holders.retain(|holder| holder.check().is_ok());
        breaches.overlaps += u64::from(!holders.is_empty());
        holders.push(held.clone());
        if let Some(token) = token {
            breaches.fallen_tokens += u64::from(self.tokens.insert(key, token) >= Some(token));
        }
    }

    /// Records that a call has entered `key`, which must now stay closed for `min_hold`.
    fn close(&mut self, key: &str, min_hold: Duration) {
        let before = self.closed_until.insert(key.to_owned(), Instant::now() + min_hold * 98 / 100);
        self.counts.breaches.short_min_holds += u64::from(before > Some(Instant::now()));
    }
}

fn sweep(design: Design, network: Network) -> Counts {
    let mut counts = Counts::default();
    for seed in 0..seeds() {
        counts = paused_with_seed(seed, run(seed, design, network, counts));
    }
    println!("{} runs of {design:?} on {network:?}: {counts:?}", seeds());
    counts
}

fn seeds() -> u64 {
    env::var("DISTLOCK_SEEDS").map_or(2, |seeds| seeds.parse().expect("DISTLOCK_SEEDS is a number"))
}

/// Adds one run to `counts`.
async fn run(seed: u64, design: Design, network: Network, counts: Counts) -> Counts {
    let server = Server::new(seed, design, network);
    let books = Arc::new(Mutex::new(Books { counts, ..Books::default() }));
    let (lease, mut tasks, mut instances) = (secs(10 - seed % 2 * 7), JoinSet::new(), Vec::new());
    for number in 0..3 {
        let store = server.store_of_process(number);
        let builder = store.builder().instance(format!("web-{number}")).lease(lease);
        // Callers that wait for one attempt to connect would wake up in an order that no seed fixes.
        let locks = builder.wait(secs(600)).connect().await.unwrap();
        if network == Network::Wild {
            tasks.spawn(cut_off_at_times(Arc::clone(&server), store.clone()));
        }
        for _ in 0..2 {
            let random = Rng::with_seed(server.roll(u64::MAX));
            tasks.spawn(call_in_a_loop(locks.clone(), lease, random, Arc::clone(&books)));
        }
        tasks.spawn(run_job(locks.clone(), Arc::clone(&books)));
        tasks.spawn(campaign(locks.clone(), Arc::clone(&books)));
        instances.push((locks, store));
    }
    sleep(secs(120)).await;
    tasks.abort_all();
    while let Some(ended) = tasks.join_next().await {
        assert!(ended.unwrap_err().is_cancelled(), "seed {seed}");
    }
    instances.iter().for_each(|(_, store)| store.heal());
    // The latest request arrives after 30 s, and can extend a lock by three leases.
    sleep(secs(70)).await;
    // The record of a tick is meant to stay.
    let leftovers = server.locked_keys().into_iter().filter(|key| !key.starts_with("job:"));
    let mut counts = books.lock().unwrap().counts;
    counts.breaches.leftover_keys += leftovers.count() as u64;
    counts
}

async fn cut_off_at_times(server: Arc<Server>, store: Mock) {
    loop {
        sleep(ms(server.roll(60_000))).await;
        store.plant("", "", Fault::Hang);
        sleep(ms(server.roll(15_000))).await;
        store.heal();
    }
}

/// Most calls are short. Some outlast their lease, extend it, have a `min_hold`, or hang up.
async fn call_in_a_loop(locks: LockClient, lease: Duration, mut random: Rng, books: SharedBooks) {
    loop {
        sleep(ms(random.u64(..400))).await;
        let (style, is_fenced) = (random.u32(..100), random.bool());
        let min_hold = if (10..20).contains(&style) { ms(500) } else { ms(0) };
        let (request, work) = match style {
            0..3 => (locks.lock(key("long")).wait(lease * 20), lease * 2),
            _ => (
                locks.lock(key(&format!("k{}", random.u32(..3)))).wait(secs(3)),
                ms(random.u64(..40)),
            ),
        };
        let request = if is_fenced { request.fencing() } else { request };
        let for_call = Arc::clone(&books);
        let call = request.min_hold(min_hold).run(async move |held| {
            let token = if is_fenced { held.fencing_token().await.ok() } else { None };
            for_call.lock().unwrap().enter(&held, token.map(u64::from));
            for_call.lock().unwrap().close(held.key(), min_hold);
            if style < 2 {
                sleep(lease / 2).await;
                // A failure leaves the lease as it was.
                drop(held.extend(lease * 3).await);
            }
            sleep(work).await;
        });
        if (20..35).contains(&style) {
            drop(timeout(ms(random.u64(..30)), call).await);
            continue;
        }
        let outcome = call.await;
        let counts = &mut books.lock().unwrap().counts;
        counts.calls += 1;
        counts.served += u64::from(outcome.is_ok());
        counts.busy += u64::from(outcome.is_err_and(|error| error.is_busy()));
    }
}

async fn run_job(locks: LockClient, books: SharedBooks) {
    // The time of day would otherwise differ between two runs of one seed.
    let start = Instant::now();
    let clock = move || SystemTime::UNIX_EPOCH + secs(1_800_000_005) + start.elapsed();
    let job = locks.job(key("job")).every(secs(10)).__clock(clock).run(|tick| {
        let mut books = books.lock().unwrap();
        let is_new = books.ticks.insert(tick.instant());
        books.counts.ticks += u64::from(is_new);
        books.counts.breaches.doubled_ticks += u64::from(!is_new);
        sleep(ms(5))
    });
    job.await.unwrap();
}

async fn campaign(locks: LockClient, books: SharedBooks) {
    let leader = locks.leader(key("leader")).run(|term| {
        let mut books = books.lock().unwrap();
        books.counts.terms += 1;
        books.enter(&term, Some(term.token().get()));
        sleep(secs(1_000))
    });
    leader.await.unwrap();
}
