//! The releases of formats 1 and 2, which `.ci/run older_releases` tests.
//!
//! Clients of 042f75a and of today share one Redis, as they do during a rolling upgrade: they exclude
//! each other, queue with each other and wake each other, in both directions. Those of f21f01e meet
//! today's in `every_store`.

mod common;
mod every_store;
mod mixed_kinds;
mod old_program;
mod player;
mod releases;

use std::time::{Duration, Instant};

use redis::Commands;
use testkit::{Cluster, Orders, Process, RedisServer, Witness, unique_key};

use crate::common::Version::{self, Current, Released};
use crate::common::wait;
use crate::player::{LEASE, ROUNDS, TASKS};

/// The release whose clients play in `every_store`.
fn release() -> &'static str {
    "f21f01e"
}

/// The whole life of a child of the current version; passes at once where it is run as a test.
#[test]
fn child() {
    if let Some(orders) = Orders::given() {
        player::play(&orders);
    }
}

/// The same in `every_store`.
#[test]
fn store_child() {
    if let Some(orders) = Orders::given() {
        every_store::player::play(&orders, async |_, _, _| None);
    }
}

#[test]
fn they_queue_and_wake_each_other_on_a_server() {
    let server = RedisServer::shared();
    in_every_mix(|first, second, is_fenced| {
        let fleet = Fleet::new(Redis::Single(&server), is_fenced);
        hand_over_and_crash(&fleet, first, second);
    });
}

#[test]
fn they_queue_and_wake_each_other_in_a_cluster() {
    let cluster = Cluster::shared();
    in_every_mix(|first, second, is_fenced| {
        let fleet = Fleet::new(Redis::Cluster(&cluster), is_fenced);
        hand_over_and_crash(&fleet, first, second);
    });
}

#[test]
fn they_skip_a_frozen_waiter() {
    let server = RedisServer::shared();
    in_every_mix(|first, second, is_fenced| {
        pass_over(&Fleet::new(Redis::Single(&server), is_fenced), first, second);
    });
}

#[test]
fn they_exclude_each_other_on_a_server() {
    let server = RedisServer::shared();
    compete(&Fleet::new(Redis::Single(&server), false));
    compete(&Fleet::new(Redis::Single(&server), true));
}

#[test]
fn they_exclude_each_other_in_a_cluster() {
    let cluster = Cluster::shared();
    compete(&Fleet::new(Redis::Cluster(&cluster), false));
    compete(&Fleet::new(Redis::Cluster(&cluster), true));
}

fn in_every_mix(play: impl Fn(Version, Version, bool)) {
    for is_fenced in [false, true] {
        play(Released, Current, is_fenced);
        play(Current, Released, is_fenced);
    }
}

/// Two clients of the first version and one of the second: each grant goes to the other version, and
/// then a holder of the first version dies.
fn hand_over_and_crash(fleet: &Fleet<'_>, first: Version, second: Version) {
    let [mut holder, mut other, mut last] = [first, second, first].map(|it| fleet.start(it));
    holder.tell("hold");
    fleet.witness.wait_for_body(holder.id(), 1);
    other.tell("try");
    fleet.witness.wait_for_word(&format!("{}: {first:?}", other.id()));
    other.tell("hold");
    fleet.wait_for_queue(1);
    last.tell("hold to die");
    fleet.wait_for_queue(2);

    holder.tell("release");
    fleet.wait_until_woken(&other, 1);
    other.tell("release");
    fleet.wait_until_woken(&last, 1);

    other.tell("hold");
    fleet.wait_for_queue(1);
    let start = Instant::now();
    last.kill();
    fleet.witness.wait_for_body(other.id(), 2);
    assert!(start.elapsed() < LEASE + SLACK, "{:?} after the crash", start.elapsed());
    other.tell("release");
    fleet.assert_exclusion(4);
}

/// The first in line is frozen when the lock is granted to it: the one after it, of the second version, was
/// told when that grant ends.
fn pass_over(fleet: &Fleet<'_>, first: Version, second: Version) {
    let [mut holder, mut frozen, mut next] = [first, first, second].map(|it| fleet.start(it));
    holder.tell("hold");
    fleet.witness.wait_for_body(holder.id(), 1);
    frozen.tell("hold");
    fleet.wait_for_queue(1);
    next.tell("hold");
    fleet.wait_for_queue(2);

    frozen.pause();
    holder.tell("release");
    fleet.wait_until_woken(&next, 1);
    next.tell("release");
    frozen.resume();

    fleet.witness.wait_for_body(frozen.id(), 1);
    frozen.tell("release");
    fleet.assert_exclusion(3);
}

/// Two clients of each version want the lock all the time.
fn compete(fleet: &Fleet<'_>) {
    let mut players = [Released, Current, Released, Current].map(|version| fleet.start(version));
    players.iter_mut().for_each(|player| player.tell("compete"));
    for player in &players {
        let finished = format!("{}: finished", player.id());
        wait("all tasks are done", || fleet.witness.count_of(&finished) == TASKS as usize);
    }
    fleet.assert_exclusion(players.len() * (TASKS * ROUNDS) as usize);
}

enum Redis<'a> {
    Single(&'a RedisServer),
    Cluster(&'a Cluster),
}

/// Clients that want one lock.
struct Fleet<'a> {
    redis: Redis<'a>,
    witness: Witness,
    key: String,
    is_fenced: bool,
}

impl<'a> Fleet<'a> {
    fn new(redis: Redis<'a>, is_fenced: bool) -> Self {
        Self { redis, witness: Witness::start(), key: unique_key("fleet"), is_fenced }
    }

    fn start(&self, version: Version) -> Process {
        let url = match self.redis {
            Redis::Single(server) => server.url(),
            Redis::Cluster(cluster) => cluster.url(),
        };
        let orders = [
            ("url", url),
            ("witness", self.witness.address().to_string()),
            ("key", self.key.clone()),
            ("fenced", u8::from(self.is_fenced).to_string()),
            ("instance", format!("{version:?}")),
        ];
        match version {
            Released => Process::start_program(&old_program::player("042f75a"), &orders),
            Current => Process::start("child", &orders),
        }
    }

    fn wait_for_queue(&self, length: usize) {
        let queue = format!("distlock:{{{}}}:queue", self.key);
        wait(&format!("{length} in the queue"), || {
            let queued: usize = match self.redis {
                Redis::Single(server) => {
                    let client = redis::Client::open(server.url()).expect("our own URL");
                    client.get_connection().and_then(|mut at| at.zcard(&queue)).expect("our server")
                }
                Redis::Cluster(cluster) => cluster.run(&["ZCARD", &queue]),
            };
            queued == length
        });
    }

    /// Waits for a body of a waiter to whom the lock was just released, which must come long before the
    /// waiter would look by itself.
    fn wait_until_woken(&self, waiter: &Process, bodies: usize) {
        let start = Instant::now();
        self.witness.wait_for_body(waiter.id(), bodies);
        assert!(start.elapsed() < WOKEN, "not woken, found out after {:?}", start.elapsed());
    }

    /// No two bodies at once, and no token lower than one before.
    fn assert_exclusion(&self, bodies: usize) {
        let seen = self.witness.testimony();
        assert!(seen.overlaps.is_empty(), "{seen:#?}");
        assert_eq!((seen.bodies, seen.most_at_once), (bodies, 1), "{seen:#?}");
        assert_eq!(seen.refused_writes, 0, "{seen:#?}");
    }
}

/// By now a waiter that was woken has the lock; by itself it looks after 3.75 seconds at the earliest.
const WOKEN: Duration = Duration::from_millis(2_500);
/// What a busy machine may add to the end of a lease.
const SLACK: Duration = Duration::from_secs(3);
