//! The settings of a run.

use std::env;
use std::time::Duration;

use crate::fault::Kind;
use crate::store::Profile;

/// The size of a run, and the seed of its faults.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) store: &'static Profile,
    pub(crate) seed: u64,
    pub(crate) time: Duration,
    pub(crate) processes: u32,
    pub(crate) tasks: u32,
    pub(crate) keys: u32,
    /// The faults to choose from.
    pub(crate) kinds: Vec<Kind>,
}

impl Plan {
    /// Reads the program's arguments.
    pub(crate) fn read(arguments: impl IntoIterator<Item = String>) -> Result<Self, String> {
        let mut plan = Self {
            store: &Profile::ALL[0],
            seed: fastrand::u64(..1_000_000),
            time: Duration::from_mins(1),
            processes: 4,
            tasks: 6,
            keys: 4,
            kinds: Vec::new(),
        };
        let mut arguments = arguments.into_iter();
        while let Some(name) = arguments.next() {
            let value = arguments.next().ok_or_else(|| format!("{name} needs a value\n{USAGE}"))?;
            let wrong = |what| format!("{name} {value}: {what}\n{USAGE}");
            let count = || match value.parse() {
                Ok(0) | Err(_) => Err(wrong("a number above zero is needed")),
                Ok(number) => Ok(number),
            };
            match &*name {
                "--store" => {
                    let store = Profile::ALL.iter().find(|store| store.name == value);
                    plan.store = store.ok_or_else(|| wrong("there is no such store"))?;
                }
                "--seed" => plan.seed = value.parse().map_err(|_| wrong("a number is needed"))?,
                "--minutes" => {
                    let minutes: f64 = value.parse().map_err(|_| wrong("a number is needed"))?;
                    plan.time = Duration::try_from_secs_f64(minutes * 60.0)
                        .map_err(|_| wrong("that is not a valid duration"))?;
                }
                "--processes" => plan.processes = count()?,
                "--tasks" => plan.tasks = count()?,
                "--keys" => plan.keys = count()?,
                "--faults" => {
                    plan.kinds = value
                        .split(',')
                        .map(|name| {
                            Kind::named(name)
                                .ok_or_else(|| format!("{name:?} is not a known fault\n{USAGE}"))
                        })
                        .collect::<Result<_, _>>()?;
                }
                _ => return Err(format!("{name} is unknown\n{USAGE}")),
            }
        }
        plan.choose_kinds()?;
        Ok(plan)
    }

    /// Selects all possible faults, unless the arguments named some.
    fn choose_kinds(&mut self) -> Result<(), String> {
        let has_clock = env::var_os("LIBFAKETIME").is_some();
        for kind in &self.kinds {
            if !self.store.kinds.contains(kind) {
                return Err(format!("the drill knows no {} on {}", kind.word(), self.store.name));
            }
            if kind.is_of_the_clock() && !has_clock {
                return Err(format!("{} needs {CLOCK}", kind.word()));
            }
        }
        if self.kinds.is_empty() {
            let all = self.store.kinds.iter().copied();
            self.kinds = all.filter(|kind| has_clock || !kind.is_of_the_clock()).collect();
            if self.kinds.len() < self.store.kinds.len() {
                println!("without faults of the clock, which need {CLOCK}");
            }
        }
        Ok(())
    }
}

/// The lease of most locks: short, so that a freeze of several leases takes little time.
pub(crate) const LEASE: Duration = Duration::from_millis(1500);
/// The lease of the remaining locks. Callers of one key may use different leases.
pub(crate) const SHORTER_LEASE: Duration = Duration::from_millis(800);
/// As in the attributes of [`work`](crate::work).
pub(crate) const WAIT: Duration = Duration::from_secs(3);

const USAGE: &str = "drill [--store redis|sentinel|cluster|quorum|postgres|mysql|etcd|zookeeper|file|\
                     etcd-cluster|zookeeper-ensemble|postgres-standby|redis-early|sentinel-early] \
                     [--seed N] [--minutes M] [--processes N] [--tasks N] [--keys N] [--faults kill,freeze,...]";
const CLOCK: &str = "libfaketime and a Redis that starts under it: `.ci/run drill` has both";
