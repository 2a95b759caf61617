//! How long a lock takes where nothing goes wrong.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use distlock::LockKey;

use crate::instance::{Instance, Role};
use crate::statements::Statements;
use crate::statistics::percentile;
use crate::store::Store;

/// The median and 99th percentile, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figure {
    p50: f64,
    p99: f64,
}

impl Figure {
    fn of(milliseconds: &[f64]) -> Self {
        Self { p50: percentile(milliseconds, 0.5), p99: percentile(milliseconds, 0.99) }
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} / {:.2} ms", self.p50, self.p99)
    }
}

/// Times acquire and release of a free lock on each store, with a new key each time. If PostgreSQL
/// is among them, also times its bare [statements](Statements).
pub(crate) async fn free_locks(stores: &[Store]) -> (Vec<Figure>, Option<Figure>) {
    let clients: Vec<_> = stores.iter().map(Store::client).collect();
    let mut by_hand = None;
    for store in stores {
        by_hand = by_hand.or(Statements::prepare(store).await);
    }
    let mut took = vec![Vec::new(); stores.len()];
    let mut took_by_hand = Vec::new();
    for round in 0..=ROUNDS {
        eprint!("\rfree locks: {round} of {ROUNDS}");
        let keys = (0..CALLS).map(|call| format!("stock:lock:{}", round * CALLS + call));
        let keys: Vec<_> = keys.collect();
        for (client, took) in clients.iter().zip(&mut took) {
            for key in &keys {
                let begun_at = Instant::now();
                let guard = client.lock(LockKey::literal(key.clone())).acquire().await;
                guard.expect("it is free").release().await.expect("the store runs");
                took.push(milliseconds(begun_at));
            }
        }
        if let Some(statements) = &by_hand {
            for key in &keys {
                let begun_at = Instant::now();
                statements.lock_and_release(key).await;
                took_by_hand.push(milliseconds(begun_at));
            }
        }
        if round == 0 {
            // Discard the warm-up round, which opened the connections.
            took.iter_mut().chain([&mut took_by_hand]).for_each(Vec::clear);
        }
    }
    eprintln!();
    let by_hand = by_hand.map(|_| Figure::of(&took_by_hand));
    (took.iter().map(|took| Figure::of(took)).collect(), by_hand)
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

/// Times how long a key's only waiter takes to get the lock after its release, when it has waited for a
/// second or more. On a store whose waiters poll, their pauses are longest by then.
pub(crate) async fn lone_waiters(stores: &[Store]) -> Vec<Figure> {
    let mut figures = Vec::new();
    for store in stores {
        eprint!("\r\x1b[Klone waiters: {}", store.name);
        let (holder, waiter) = (store.client(), store.client());
        let mut locks = Vec::new();
        for number in 0..LONE_WAITERS {
            let key = LockKey::literal(format!("stock:lone:{number}"));
            let guard = holder.lock(&key).acquire().await.expect("it is free");
            let call = waiter.lock(&key).wait(Duration::from_mins(1)).run(async |_| Instant::now());
            locks.push((guard, tokio::spawn(call)));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut calls = Vec::new();
        for (guard, call) in locks {
            calls.push((Instant::now(), call));
            guard.release().await.expect("the store runs");
            // One hand-over at a time, at every phase of the waiters' polls.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let mut gaps = Vec::new();
        for (released_at, call) in calls {
            let begun_at = call.await.expect("no panic").expect("it is passed on");
            gaps.push((begun_at - released_at).as_secs_f64() * 1e3);
        }
        figures.push(Figure::of(&gaps));
    }
    eprintln!();
    figures
}

/// Times the gap from the end of one process's section to the start of another's, while four
/// processes contend for the lock. On a store whose waiters poll, the releasing process mostly takes the
/// lock again, so this counts only the gaps that a poll happened to hit.
pub(crate) fn hand_overs(stores: &[Store]) -> Vec<Figure> {
    let mut gaps = vec![Vec::new(); stores.len()];
    for turn in 0..TURNS {
        for (store, gaps) in stores.iter().zip(&mut gaps) {
            eprint!("\r\x1b[Khand-overs: {} of {TURNS}, {}", turn + 1, store.name);
            let start = |_| Instance::start(Role::Customer, &store.url, "stock:lock:7");
            let instances: Vec<_> = (0..4).map(start).collect();
            while instances.iter().any(|instance| instance.sections().is_empty()) {
                sleep(Duration::from_millis(10));
            }
            let all_there = crate::clock::now_ns();
            sleep(TURN);
            gaps.extend(gaps_between(&instances, all_there));
        }
    }
    eprintln!();
    gaps.iter().map(|gaps| Figure::of(gaps)).collect()
}

/// The gaps between consecutive sections of different instances, in milliseconds.
fn gaps_between(instances: &[Instance], since_ns: u64) -> Vec<f64> {
    let sections = instances.iter().enumerate().flat_map(|(instance, it)| {
        it.sections().into_iter().map(move |section| (section, instance))
    });
    let mut sections: Vec<_> = sections.filter(|(it, _)| it.begun_ns >= since_ns).collect();
    sections.sort_unstable_by_key(|(section, _)| section.begun_ns);
    let pairs = sections.windows(2).filter(|pair| pair[0].1 != pair[1].1);
    let gaps = pairs.filter_map(|pair| {
        let ended_ns = pair[0].0.ended_ns?;
        Some(pair[1].0.begun_ns.saturating_sub(ended_ns) as f64 / 1e6)
    });
    gaps.collect()
}

const ROUNDS: u32 = 40;
const CALLS: u32 = 25;

const LONE_WAITERS: u32 = 100;

const TURNS: u32 = 3;
const TURN: Duration = Duration::from_secs(2);
