//! A chaos test: everything breaks at random, and a witness counts how many bodies run at once.
//!
//! Several processes, each with several tasks and its own proxy, take a few locks on a real server.
//! The locks are exclusive, limited to two or three holders, or shared; some keys mix these kinds.
//! Meanwhile processes are killed, or frozen for several leases. Connections are cut, delayed,
//! blackholed or routed to a replica. Redis is paused, and restarted with and without its data; its
//! clock is changed, permissions are revoked, and keys are deleted and overwritten. Each body tells
//! a witness outside Redis when it begins, works, writes and ends.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin drill
//! cargo run --release -p distlock-rigs --bin drill -- --seed 7 --minutes 10 --processes 4 --tasks 6 --keys 4
//! cargo run --release -p distlock-rigs --bin drill -- --faults freeze,kill
//! cargo run --release -p distlock-rigs --bin drill -- --store postgres
//! ```
//!
//! On other stores the drill uses only faults that keep the store's locks intact: process faults,
//! network faults and server restarts. `etcd-cluster` and `zookeeper-ensemble` have three servers, and
//! `postgres-standby` a primary with a synchronous standby. There, one server at a time is killed,
//! paused, or cut off from the others while clients still reach it. `sentinel` and `cluster` are Redis
//! with `min_replicas`, under planned and forced failovers and moving slots. `redis-early` and
//! `sentinel-early` have the option `early_confirm`. The latter waits for no replicas, so its failovers may
//! lose locks.
//!
//! The seed, which is printed, determines the order and timing of the faults. The drill passes,
//! with exit code 0, if
//!
//! - while the store kept its data, no more bodies ran at once on a key than their lowest limit:
//!   one if any was exclusive, any number if all were shared. A poll cannot be interrupted, so
//!   ticks from a poll in which the process was frozen are counted separately;
//! - where the store lost its locks (restarted empty, flushed, a key deleted by hand), each holder
//!   learnt of it at its next renewal, or by its deadline where that could not reach the store;
//! - no poll of a body began after its local deadline;
//! - the fenced store took no stale write, and each token was higher than all that were drawn before
//!   it was asked for;
//! - each failed call and each lost lock had a cause: a fault that can harm locks struck that process or
//!   that key near that time, or the machine itself stalled;
//! - a job with `until_done`, which ticks each second on every process, skipped no tick. That is checked until
//!   the store's clock is first set back, which prolongs the pause after an interrupted run by an hour;
//! - nothing hung, no refusal came much later than `wait`, everybody worked again soon after each
//!   fault, and at the end nothing was left in Redis but the marks of those ticks, and queues that expire
//!   within 15 seconds.
//!
//! The output ends with a table like the one below. Recovery from a fault is complete when every
//! process, and on each key both the exclusive and the non-exclusive callers, have finished work
//! that began after the fault ended.
//!
//! ```text
//!                                               at once, limit ticks in   stale           recovered within
//!   fault             times  sections  losses    1   2   3 any  freezes  writes  overlap  median / longest
//!   the store keeps its data:
//!     none                0      1072       0    1   2   3   8        0       0
//!     kill                2       194       0    1   2   3   4        0       0              2.78 / 2.78 s
//!     freeze              3       235       0    1   2   3   5        0       0              0.44 / 2.08 s
//!     ...
//!   the store loses locks:
//!     flush               2       170       3    2   2   3   3        0       0   0.14 s     3.72 / 3.72 s
//!     delete              2       157       2    5   2   3   4        0       0   0.18 s     2.72 / 2.72 s
//!     ...
//!
//! seed 2: passed
//! ```

use std::env;
use std::process::{Command, ExitCode};

use crate::plan::Plan;

mod causes;
mod clock;
mod crew;
mod critical_sections;
mod failovers;
mod fault;
mod job;
mod judge;
mod peers;
mod plan;
mod redis;
mod replicated;
mod report;
mod room;
mod run;
mod store;
mod table;
mod witness;
mod work;
mod worker;

fn main() -> ExitCode {
    // Workers run this same program, with an `Order` in their environment.
    worker::carry_out();
    let passed = Plan::read(env::args().skip(1)).map_err(Into::into).and_then(|plan| {
        let program = env::current_exe()?;
        run::run(&plan, &|| Command::new(&program))
    });
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("drill: {error}");
            ExitCode::FAILURE
        }
    }
}
