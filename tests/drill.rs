//! The drill of `examples/drill`, for as long as a test may take.

use std::env;
use std::process::Command;

use crate::plan::Plan;

#[path = "../examples/drill/bodies.rs"]
mod bodies;
#[path = "../examples/drill/clock.rs"]
mod clock;
#[path = "../examples/drill/crew.rs"]
mod crew;
#[path = "../examples/drill/fault.rs"]
mod fault;
#[path = "../examples/drill/judge.rs"]
mod judge;
#[path = "../examples/drill/plan.rs"]
mod plan;
#[path = "../examples/drill/redis.rs"]
mod redis;
#[path = "../examples/drill/report.rs"]
mod report;
#[path = "../examples/drill/room.rs"]
mod room;
#[path = "../examples/drill/run.rs"]
mod run;
#[path = "../examples/drill/store.rs"]
mod store;
#[path = "support/mod.rs"]
mod support;
#[path = "../examples/drill/table.rs"]
mod table;
#[path = "../examples/drill/witness.rs"]
mod witness;
#[path = "../examples/drill/work.rs"]
mod work;
#[path = "../examples/drill/worker.rs"]
mod worker;

#[test]
fn everything_breaks_and_the_lock_holds() {
    run(&["--seed", "1", "--minutes", "0.9"]);
}

/// Uses the store that needs no server. The long runs of `.ci/run drill` cover all stores.
#[test]
fn another_store_than_redis_holds_as_well() {
    run(&["--store", "file", "--seed", "1", "--minutes", "0.1"]);
}

fn run(arguments: &[&str]) {
    let plan = Plan::read(arguments.iter().map(ToString::to_string)).unwrap();
    let program = env::current_exe().unwrap();

    let passed = run::run(&plan, &|| {
        let mut command = Command::new(&program);
        command.args(["process_of_the_drill", "--exact", "--nocapture"]);
        command
    });

    assert!(passed.unwrap(), "see the table above");
}

/// The `main` of a worker process. In a normal test run it does nothing.
#[test]
fn process_of_the_drill() {
    worker::carry_out();
}
