//! Compares distlock with raw Redis commands and with other crates.
//!
//! Every measurement runs in its own process (this same program, see `station`), so that CPU time
//! and memory belong to one contestant. The parent starts one redis-server, runs the contestants in
//! turn, and compares within a round, so that noise affects all alike. The first round is not
//! timed: it warms up and counts commands.

use std::process::ExitCode;

mod bench;
mod child;
mod clock;
mod contestant;
mod disk;
mod distance;
mod figures;
mod job;
mod memory;
mod monitor;
mod options;
mod round;
mod scenario;
mod server;
mod station;
mod statistics;

use crate::bench::Bench;
use crate::job::Job;
use crate::options::Options;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some(job) = Job::from_arguments(&arguments) {
        scenario::work(&job);
        return ExitCode::SUCCESS;
    }
    if let Err(text) = measure(&arguments) {
        eprintln!("{text}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn measure(arguments: &[String]) -> Result<(), String> {
    let options = Options::from_arguments(arguments)?;
    println!("{}", disk::describe()?);
    scenario::measure(&mut Bench::new(options));
    Ok(())
}
