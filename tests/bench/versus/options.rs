//! Command-line options.

use testkit::storage::NAMED;

use crate::contestant::Name;
use crate::scenario;

/// How to measure, and what.
#[derive(Debug)]
pub(crate) struct Options {
    /// The number of timed rounds, not counting the untimed round.
    pub(crate) rounds: usize,
    pub(crate) extent: Extent,
    /// How many tasks acquire free locks; empty means the scenario's defaults.
    tasks: Vec<u64>,
    /// The milliseconds of work under the lock on a hot key; empty means the scenario's defaults.
    work_ms: Vec<u64>,
    /// The contestants to run; empty means all.
    contestants: Vec<Name>,
    /// The names or name prefixes of the scenarios to run; empty means all.
    scenarios: Vec<String>,
}

/// How long to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    Full,
    /// Runs all scenarios in about two minutes, as a smoke test and for a rough ranking.
    Quick,
}

impl Options {
    pub(crate) fn from_arguments(arguments: &[String]) -> Result<Self, String> {
        let mut options = Self {
            rounds: 0,
            extent: Extent::Full,
            tasks: Vec::new(),
            work_ms: Vec::new(),
            contestants: Vec::new(),
            scenarios: Vec::new(),
        };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                // Given by `cargo bench`.
                "--bench" => {}
                "--quick" => options.extent = Extent::Quick,
                "--rounds" => {
                    let rounds = arguments.next().and_then(|rounds| rounds.parse().ok());
                    options.rounds = rounds.filter(|rounds| *rounds > 0).ok_or_else(usage)?;
                }
                "--tasks" => options.tasks.extend(numbers(arguments.next())?),
                "--work-ms" => options.work_ms.extend(numbers(arguments.next())?),
                "--only" => {
                    let names = arguments.next().ok_or_else(usage)?;
                    for text in names.split(',') {
                        let name = Name::ALL.into_iter().find(|name| name.text() == text);
                        let name = name.ok_or_else(usage)?;
                        if !name.is_installed() {
                            eprintln!("without {text}, which ./tests/peers/bench fetches");
                        }
                        options.contestants.push(name);
                    }
                }
                name if scenario::names().iter().any(|known| known.starts_with(name)) => {
                    options.scenarios.push(name.to_owned());
                }
                _ => return Err(usage()),
            }
        }
        if options.rounds == 0 {
            options.rounds = if options.extent == Extent::Quick { 1 } else { 3 };
        }
        Ok(options)
    }

    pub(crate) fn wants(&self, scenario: &str) -> bool {
        let is_meant = |name: &String| {
            let is_whole = scenario::names().contains(&name.as_str());
            if is_whole { scenario == name } else { scenario.starts_with(name) }
        };
        self.scenarios.is_empty() || self.scenarios.iter().any(is_meant)
    }

    /// The numbers of tasks that were asked for, or else the `usual` ones.
    pub(crate) fn tasks(&self, usual: &[u64]) -> Vec<u64> {
        if self.tasks.is_empty() { usual.to_vec() } else { self.tasks.clone() }
    }

    /// The lengths of work that were asked for, or else the `usual` ones.
    pub(crate) fn work_ms(&self, usual: &[u64]) -> Vec<u64> {
        if self.work_ms.is_empty() { usual.to_vec() } else { self.work_ms.clone() }
    }

    pub(crate) fn admits(&self, contestant: Name) -> bool {
        let is_wanted = self.contestants.is_empty() || self.contestants.contains(&contestant);
        is_wanted && contestant.is_installed()
    }

    /// Returns `full` or `quick`, depending on the extent.
    pub(crate) fn pick<T>(&self, full: T, quick: T) -> T {
        match self.extent {
            Extent::Full => full,
            Extent::Quick => quick,
        }
    }
}

/// Parses positive numbers that are separated by commas.
fn numbers(list: Option<&String>) -> Result<Vec<u64>, String> {
    let number = |text: &str| text.parse().ok().filter(|number| *number > 0).ok_or_else(usage);
    list.ok_or_else(usage)?.split(',').map(number).collect()
}

fn usage() -> String {
    format!(
        "cargo bench -p distlock-bench --bench versus \
         [-- [--quick] [--rounds N] [--tasks N,...] [--work-ms N,...] \
         [--only contestant,...] [scenario ...]]\n\
         scenarios, by their names or the beginning of several: {}\n\
         contestants: {}\n\
         set {NAMED} to a folder on a disk to run Redis with `appendfsync always`",
        scenario::names().join(", "),
        Name::ALL.map(Name::text).join(", ")
    )
}
