//! The simulator's long form.
//!
//! ```text
//! cargo run --release -p distlock-simulator -- --minutes 30     fresh seeds, on both stores
//! cargo run -p distlock-simulator -- --from 0 --seeds 1000      these seeds
//! cargo run -p distlock-simulator -- --store redis --seed 7     the whole trace of one
//! cargo run --release -p distlock-simulator -- --mutants 20000  that many seeds for each mutant of the scripts
//! cargo run --release -p distlock-simulator -- --liveness 20000 that many fresh seeds for the check of liveness
//! ```
//!
//! With `--scenario failed-waiter`, the first three play the check of liveness on a contended key.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use simulator::{
    Liveness, Run, Scenario, StoreKind, check_recovery, explained_mutants, script_mutants,
};

struct Arguments {
    stores: Vec<StoreKind>,
    scenario: Scenario,
    from: u64,
    seeds: u64,
    time: Duration,
    shows_trace: bool,
    check: Check,
}

enum Check {
    Liveness,
    Mutants,
    Safety,
}

fn main() -> ExitCode {
    let Some(arguments) = Arguments::parse() else {
        eprintln!(
            "usage: simulate [--scenario mix|failed-waiter] [--store memory|redis] [--minutes N | --from N --seeds N | --seed N | --mutants N | --liveness N]"
        );
        return ExitCode::from(2);
    };
    let Arguments { stores, scenario, from, seeds, time, shows_trace, check } = arguments;
    match check {
        Check::Liveness => return check_liveness(from, seeds),
        Check::Mutants => return try_mutants(seeds),
        Check::Safety => {}
    }
    let runs = (from..)
        .take(seeds as usize)
        .flat_map(|seed| stores.iter().map(move |it| Run { scenario, ..Run::new(seed, *it) }));
    let (start, mut failed, mut broken) = (Instant::now(), 0, BTreeSet::new());
    let (mut count, mut steps, mut minutes) = (0, 0, 0);
    println!("from seed {from}");
    for run in runs.take_while(|_| start.elapsed() < time) {
        let report = if shows_trace { run.trace() } else { run.play() };
        report.trace.iter().for_each(|line| println!("{line}"));
        (count, steps) = (count + 1, steps + report.steps);
        if let Some(breach) = report.breach {
            failed += 1;
            // The first breach of each rule is explained.
            let is_first = broken.insert(breach.rule) && !shows_trace;
            println!("{}", if is_first { run.explain() } else { format!("{run}: {breach}") });
        }
        if start.elapsed().as_secs() / 60 > minutes {
            minutes += 1;
            println!("{minutes} min: {count} runs");
        }
    }
    println!(
        "{steps} steps in {:.0?}\n{} passed, {failed} failed",
        start.elapsed(),
        count - failed
    );
    ExitCode::from(u8::from(failed > 0))
}

fn check_liveness(from: u64, seeds: u64) -> ExitCode {
    println!("from seed {from}");
    let mut failed = 0;
    for (count, seed) in (1..=seeds).zip(from..) {
        // A run of recovery makes far more calls than one of liveness.
        let recovery = || seed.is_multiple_of(10).then(|| check_recovery(seed).err()).flatten();
        if let Some(failure) = Liveness::check(seed).failure.or_else(recovery) {
            failed += 1;
            println!("{failure}");
        }
        if count % 1_000 == 0 {
            println!("{count} seeds");
        }
    }
    println!("{} passed, {failed} failed", seeds - failed);
    ExitCode::from(u8::from(failed > 0))
}

/// Tells which rule catches each mutant. Fails if one survives for which `survivors.txt` has no reason.
fn try_mutants(seeds: u64) -> ExitCode {
    let mutants = script_mutants(200);
    let (explained, others): (Vec<_>, Vec<_>) = mutants.iter().partition(|it| it.has_reason());
    let mut failed = 0;
    for name in explained_mutants().filter(|name| explained.iter().all(|it| it.name != *name)) {
        failed += 1;
        println!("{:<24}{name}", "NO SUCH MUTANT");
    }
    let mut caught = 0;
    for mutant in others {
        let rewrite = || Some(mutant.rewrite.clone());
        let run = |seed| Run { rewrite: rewrite(), ..Run::new(seed, StoreKind::Redis) };
        let found = (0..seeds).find_map(|seed| Some((run(seed).play().breach?.rule, seed)));
        *if found.is_some() { &mut caught } else { &mut failed } += 1;
        let verdict = found
            .map_or_else(|| "SURVIVES".to_owned(), |(rule, seed)| format!("{rule:?}, seed {seed}"));
        println!("{verdict:<24}{}", mutant.name);
    }
    println!("of {} mutants, {} have a reason to survive", mutants.len(), explained.len());
    println!("{caught} passed, {failed} failed");
    ExitCode::from(u8::from(failed > 0))
}

impl Arguments {
    fn parse() -> Option<Self> {
        let stores = vec![StoreKind::Memory, StoreKind::Redis];
        let from = fastrand::u32(..).into();
        let mut parsed = Self {
            stores,
            scenario: Scenario::Mix,
            from,
            seeds: u64::MAX,
            time: Duration::from_mins(1),
            shows_trace: false,
            check: Check::Safety,
        };
        let mut words = std::env::args().skip(1);
        while let Some(name) = words.next() {
            let value = words.next()?;
            match &*name {
                "--from" => parsed.from = value.parse().ok()?,
                "--liveness" => {
                    (parsed.seeds, parsed.check) = (value.parse().ok()?, Check::Liveness);
                }
                "--minutes" => {
                    parsed.time = Duration::from_secs(value.parse::<u64>().ok()?.checked_mul(60)?);
                }
                "--mutants" => (parsed.seeds, parsed.check) = (value.parse().ok()?, Check::Mutants),
                "--scenario" => {
                    let mut all = [Scenario::FailedWaiter, Scenario::Mix].into_iter();
                    parsed.scenario = all.find(|scenario| scenario.to_string() == value)?;
                }
                "--seed" => {
                    (parsed.from, parsed.seeds, parsed.shows_trace) =
                        (value.parse().ok()?, 1, true);
                }
                "--seeds" => (parsed.seeds, parsed.time) = (value.parse().ok()?, Duration::MAX),
                "--store" => parsed.stores.retain(|store| store.to_string() == value),
                _ => return None,
            }
        }
        Some(parsed).filter(|parsed| !parsed.stores.is_empty())
    }
}
