//! The cost of a lock on each store, and how long others wait when its holder fails.
//!
//! ```sh
//! cargo bench -p distlock-rigs --bench stores                # all stores: three minutes
//! cargo bench -p distlock-rigs --bench stores -- redis file  # only these
//! cargo bench -p distlock-rigs --bench stores -- --speed     # only the uncontended lock and the hand-overs
//! cargo bench -p distlock-rigs --bench stores -- --peers     # beside other locks: under eight minutes
//! cargo bench -p distlock-rigs --bench stores -- --peers mysql half-busy  # only these stores and loads
//! ```
//!
//! `--peers` adds latency and sets the flush time: see [`peers`]. It needs Linux, `cc` and `pgbouncer`.
//!
//! Every server runs on this machine, and keeps its files on the same disk: in `/var/tmp`, or in the folder that
//! `DISTLOCK_SERVERS_IN` names. All servers but `redis-no-persistence` flush a lock to that disk before they grant it.
//! The stores take turns, so that a busy moment of the machine hits all of them.

use std::env;
use std::process::{Command, ExitCode};

use testkit::storage::{self, NAMED};

use self::store::Store;

#[allow(dead_code)]
#[path = "../versus/clock.rs"]
mod clock;
#[allow(dead_code)]
#[path = "../versus/disk.rs"]
mod disk;
#[allow(dead_code)]
#[path = "../versus/distance.rs"]
mod distance;
mod instance;
mod peers;
mod speed;
mod statements;
#[allow(dead_code)]
#[path = "../versus/statistics.rs"]
mod statistics;
mod store;
mod trouble;

fn main() -> ExitCode {
    if let Some(orders) = testkit::Orders::given() {
        instance::run(&orders);
        return ExitCode::SUCCESS;
    }
    let has_peers = env::args().any(|word| word == "--peers");
    let program = env::current_exe().expect("this program has a path");
    // The servers of the tests keep their files in memory, unless a folder is named.
    if env::var_os(NAMED).is_none() {
        return run_again(Command::new(program).env(NAMED, FOLDER));
    }
    if has_peers && !peers::flush::is_replaced() {
        return run_again(&mut peers::flush::command(&program));
    }
    // `cargo bench` adds `--bench`.
    let wanted: Vec<_> = env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    let names = if has_peers { peers::names() } else { Store::names() };
    if let Some(unknown) = wanted.iter().find(|name| !names.contains(&name.as_str())) {
        eprintln!("unknown name {unknown:?}; there are: {}", names.join(" "));
        return ExitCode::FAILURE;
    }
    let folder = storage::parent();
    match disk::describe_flushes(&folder) {
        Ok(flush_time) => println!("The servers keep their files in {folder:?}. {flush_time}\n"),
        Err(error) => {
            eprintln!("cannot use {folder:?}: {error}; set {NAMED} to a writable folder on a disk");
            return ExitCode::FAILURE;
        }
    }
    let is_wanted = |name: &&str| wanted.is_empty() || wanted.iter().any(|wanted| wanted == name);
    let is_speed_only = env::args().any(|word| word == "--speed");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        if has_peers {
            return peers::compare(&wanted).await;
        }
        let stores = start(names.into_iter().filter(is_wanted).collect()).await;
        measure_speed(&stores).await;
        if !is_speed_only {
            measure_failures(&stores).await;
        }
    });
    ExitCode::SUCCESS
}

/// Runs `command`, which starts this program, with the arguments of this process.
fn run_again(command: &mut Command) -> ExitCode {
    let measured = command.args(env::args_os().skip(1)).status();
    let is_done = measured.expect("this program can be started again").success();
    if is_done { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn start(names: Vec<&'static str>) -> Vec<Store> {
    let mut stores = Vec::new();
    for name in names {
        eprintln!("starting {name}");
        stores.push(Store::start(name).await);
    }
    stores
}

async fn measure_speed(stores: &[Store]) {
    let (free, by_hand) = speed::free_locks(stores).await;
    let (hand_overs, lone) = (speed::hand_overs(stores), speed::lone_waiters(stores).await);
    println!("| | uncontended lock | hand-over on a busy key | hand-over to a lone waiter |");
    println!("|---|---|---|---|");
    for (at, store) in stores.iter().enumerate() {
        println!("| {} | {} | {} | {} |", store.name, free[at], hand_overs[at], lone[at]);
    }
    println!("\nMedian and 99th percentile.");
    if let Some(by_hand) = by_hand {
        println!("The statements of a free lock on PostgreSQL, prepared, by hand: {by_hand}.");
    }
}

async fn measure_failures(stores: &[Store]) {
    let outcomes = trouble::all(stores).await;
    println!("\n| | killed | frozen | cut off |");
    println!("|---|---|---|---|");
    for (store, outcome) in stores.iter().zip(outcomes) {
        println!("| {} | {outcome} |", store.name);
    }
}

/// The parent of the server folders. Unlike `/tmp`, which may be in memory, it is on disk.
const FOLDER: &str = "/var/tmp";
