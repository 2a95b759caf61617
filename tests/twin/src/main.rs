//! Plays ordinary services in paused time, and compares their figures between two builds of distlock.
//!
//! `README.md` explains the scenarios and the figures. The script `run` builds this program twice, and calls it:
//!
//! - `play AREA SEEDS FIRST_CHANCE CHANCES` prints a line of figures for each run of the scenarios that begin
//!   with `AREA`. With `TRACE` set, it also prints each request.
//! - `compare OLD NEW ACCEPTED` reads two such outputs. It fails if a scenario has become worse, unless the
//!   file `ACCEPTED` lists that change, with a ceiling that it keeps to.

mod accepted;
mod compare;
mod figures;
mod fleet;
mod instance;
mod program;
mod services;
mod table;
mod time;
mod verdict;
mod work;
mod world;

use std::error::Error;
use std::ops::Range;
use std::process::{self, ExitCode};
use std::{env, fs, panic};

use crate::accepted::Accepted;
use crate::program::{Program, TROUBLES};
use crate::services::SERVICES;
use crate::table::Table;
use crate::verdict::Verdict;

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let words = Vec::from_iter(env::args().skip(1));
    match Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["play", area, seeds, first, count] => {
            let first = first.parse()?;
            play(area, seeds.parse()?, &(first..first + count.parse::<u64>()?))
        }
        ["compare", old, new, accepted] => {
            let read = |file| fs::read_to_string(file).map_err(|error| format!("{file}: {error}"));
            let (old, new) = (Table::parse(&read(old)?)?, Table::parse(&read(new)?)?);
            Ok(report(&old, &new, &Accepted::parse(&read(accepted)?)?))
        }
        _ => Err("use `play AREA SEEDS FIRST_CHANCE CHANCES` or `compare OLD NEW ACCEPTED`".into()),
    }
}

fn play(area: &str, seeds: u64, chances: &Range<u64>) -> Result<ExitCode, Box<dyn Error>> {
    // Tokio would catch the panic of a task, and the run would only lack some work.
    panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        process::exit(101);
    }));
    for service in SERVICES {
        let ways = service.ways.split_whitespace();
        let scenarios = ways.flat_map(|way| TROUBLES.map(|trouble| (way, trouble)));
        let programs = scenarios.flat_map(|(way, trouble)| {
            (0..seeds).map(move |seed| Program::draw(service.name, way, trouble, seed))
        });
        let programs = Vec::from_iter(programs.filter(|it| it.scenario().starts_with(area)));
        for program in &programs {
            for chance in chances.clone() {
                println!("{}", table::line(program, &fleet::play(*program, service.serve, chance)));
            }
        }
        if !programs.is_empty() {
            eprintln!(
                "{}: played {} programs of {}",
                env!("CARGO_PKG_NAME"),
                programs.len(),
                service.name
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints each change for the worse, and counts the scenarios.
fn report(old: &Table, new: &Table, accepted: &Accepted) -> ExitCode {
    let (mut passed, mut failed) = (0, 0);
    for (scenario, programs) in &old.scenarios {
        let mut is_worse = false;
        let Some(new_programs) = new.scenarios.get(scenario) else {
            println!("WORSE {scenario}: the new build has not played it");
            failed += 1;
            continue;
        };
        for change in compare::changes_for_the_worse(programs, new_programs) {
            let verdict = Verdict::of(scenario, &change, accepted);
            is_worse |= verdict.fails();
            println!("{verdict} {scenario} {change}");
        }
        *if is_worse { &mut failed } else { &mut passed } += 1;
    }
    println!("twin: {passed} passed, {failed} failed");
    if failed == 0 && passed > 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
