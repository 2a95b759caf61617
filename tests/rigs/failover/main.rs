//! Failovers under load: how long nobody gets a lock, and whether two holders ever overlap.
//!
//! Several clients, each with several tasks, continuously take a few locks on real servers, which
//! fail over repeatedly. Each key has a witness outside Redis that counts how many bodies run at
//! once.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin failover -- sentinel            # five failovers of each way
//! cargo run --release -p distlock-rigs --bin failover -- sentinel --way kill --runs 10
//! cargo run --release -p distlock-rigs --bin failover -- cluster --min-replicas 1
//! cargo run --release -p distlock-rigs --bin failover                        # which topologies there are
//! ```
//!
//! It starts `redis-server` from the PATH. The output ends with a line for each way of failing over:
//!
//! ```text
//!                      min_             without any grant     without one of a key    bodies           calls
//!   topology  way    replicas   runs    median / longest      median / longest        at once   lost   failed
//!   sentinel  kill          0      5      1.83 /  2.65 s        2.22 /  2.70 s              1      0        1
//!   sentinel  kill          2      5      1.92 /  2.25 s        2.66 /  2.78 s              1      0        2
//!   sentinel  lag           0      5      2.56 /  8.29 s        2.77 /  8.37 s              2     12       39
//!   sentinel  lag           2      5      2.57 /  3.35 s        2.59 /  3.36 s              1      0       57
//!   sentinel  order         0      5      0.04 /  0.10 s        0.05 /  0.10 s              1     12        0
//!   cluster   kill          0      5      2.54 /  2.75 s        2.55 /  2.76 s              1      0        0
//!   cluster   kill          1      5      2.41 /  3.50 s        2.74 /  3.99 s              1      0       10
//!   cluster   lag           0      5      2.98 /  2.99 s        3.00 /  3.00 s              1     15       28
//!   cluster   lag           1      5      3.01 /  3.38 s        3.02 /  3.38 s              1      0       44
//!   cluster   order         0     15      0.07 /  0.11 s        0.07 /  0.12 s              1      0        0
//! ```
//!
//! With `lag`, the replicas are cut off 150 ms before the kill, and bodies that begin then run for
//! seconds. Under Sentinel, one extra client cannot reach the new master, so a lock lost in the
//! failover has two holders. In the cluster every client follows the failover, and holders learn of
//! the loss before the lock is granted again. With `--min-replicas`, a granted lock is on all
//! replicas; the killed server is restarted at once, because too few would be left otherwise.
//!
//! *Without any grant* is the longest time in which no key was granted. *Without one of a key* is
//! the longest such time for a single key; with `lag` it includes the long bodies. Unless clients
//! wait for replication, `bodies at once` may be 2 until the first holder learns of its loss. The
//! figure is shown but does not fail the run.

use std::env;
use std::process::ExitCode;

use crate::cluster::ClusterShard;
use crate::run::Plan;
use crate::topology::{Sentinel, Single, Topology};

mod cluster;
mod load;
mod run;
mod topology;

fn main() -> ExitCode {
    match measure() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failover: {error}");
            ExitCode::FAILURE
        }
    }
}

fn measure() -> Result<(), String> {
    let plan = Plan::read(env::args().skip(1))?;
    let topology: Box<dyn Topology> = match plan.topology.as_str() {
        "single" => Box::new(Single::start()),
        "sentinel" => Box::new(Sentinel::start()),
        "cluster" => Box::new(ClusterShard::start()),
        other => return Err(format!("no topology {other:?}: there are single, sentinel, cluster")),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    runtime.block_on(run::run(&plan, topology.into()))
}
