//! Looks for races between threads, which the single thread of the simulator cannot show.
//!
//! `.ci/run threads` runs this with random sleeps around the library's mutexes. The workload is a series
//! of [rounds](round). It fails on an overlap, a falling token, a false loss, an error that no
//! [fault](faults) explains, a lock left behind, a free lock that waits, or a panic on any thread. A run
//! cannot be repeated exactly, so pin each race that it finds with a test of its own.

mod calls;
mod critical_section;
mod faults;
mod findings;
mod round;
mod store;
mod witness;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, thread};

use tokio::runtime::{Builder, Runtime};

use self::store::Store;

#[test]
fn threads_do_not_race_in_memory() {
    check("memory", Store::memory);
}

#[test]
fn threads_do_not_race_on_redis() {
    check("Redis", Store::redis);
}

#[test]
fn threads_do_not_race_on_a_cluster() {
    check("Cluster", Store::cluster);
}

#[test]
fn threads_do_not_race_with_sentinel() {
    check("Sentinel", Store::sentinel);
}

#[test]
fn threads_do_not_race_on_postgres() {
    check("PostgreSQL", Store::postgres);
}

fn check(name: &str, start_store: fn() -> Store) {
    // Panics and log lines are collected for the whole process.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    assert!(env::var_os("DISTLOCK_MUTEX_SLEEPS").is_some(), "run this with `.ci/run threads`");
    let seconds = env::var("DISTLOCK_SECONDS").map_or(120, |text| text.parse().unwrap());
    let (rounds, sections) = (AtomicU64::new(0), AtomicU64::new(0));

    let findings = findings::during(|| {
        let main = runtime("main runtime", 16);
        thread::scope(|scope| {
            for _ in 0..CONCURRENT_ROUNDS {
                scope.spawn(|| {
                    // Not shared: a killed connection would wake the waiters of other rounds.
                    let store = start_store();
                    let end = Instant::now() + Duration::from_secs(seconds);
                    while Instant::now() < end {
                        let number = rounds.fetch_add(1, Ordering::Relaxed);
                        sections.fetch_add(
                            round::play(number, &store, main.handle()),
                            Ordering::Relaxed,
                        );
                    }
                });
            }
        });
    });

    let (rounds, sections) = (rounds.into_inner(), sections.into_inner());
    println!("{name}: {rounds} rounds, {sections} critical sections, {findings} findings");
    assert!(sections > rounds, "hardly any call has got its lock");
    assert_eq!(findings, 0, "the findings are printed above");
}

fn runtime(name: &str, workers: usize) -> Runtime {
    Builder::new_multi_thread()
        .thread_name(name)
        .worker_threads(workers)
        .enable_all()
        .build()
        .unwrap()
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn one_in(times: u32) -> bool {
    fastrand::u32(..times) == 0
}

/// A round sleeps most of the time.
const CONCURRENT_ROUNDS: usize = 4;
