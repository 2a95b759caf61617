//! A scenario, and the parameters that a seed draws for it.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;

use crate::time::{ms, seconds};

/// What happens to a service. `README.md` describes each.
pub(crate) const TROUBLES: [&str; 6] = ["calm", "deploy", "hurry", "outage", "refusal", "loss"];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Program {
    pub(crate) service: &'static str,
    /// How the service is written: one or more words, with `+` between them.
    pub(crate) way: &'static str,
    pub(crate) trouble: &'static str,
    number: u64,
    /// Draws the load.
    pub(crate) seed: u64,
    /// The delay between an instance and the store.
    pub(crate) one_way: Duration,
    pub(crate) instances: u64,
    pub(crate) keys: u32,
    /// The usual length of the locked work.
    pub(crate) work: Duration,
    /// The time between two calls for a key, in multiples of `work`.
    pub(crate) gap: u32,
    /// The time between two ticks of a job.
    pub(crate) period: Duration,
    pub(crate) outage: Duration,
    /// Whether an outage delays the messages, instead of closing the connections.
    pub(crate) is_silent: bool,
}

impl Program {
    pub(crate) fn draw(
        service: &'static str,
        way: &'static str,
        trouble: &'static str,
        number: u64,
    ) -> Self {
        let hash = |sum: u64, byte| sum.wrapping_mul(31).wrapping_add(u64::from(byte));
        let mut rng = Rng::with_seed([service, way, trouble].concat().bytes().fold(number, hash));
        // Any three seeds in a row have each distance and each period, and nine have each pair of them.
        let one_way = [1, 10, 90][number as usize % 3];
        let period = [900, 60, 1][(number + number / 3) as usize % 3];
        let program = Self {
            service,
            way,
            trouble,
            number,
            seed: rng.u64(..),
            one_way: ms(one_way),
            period: seconds(if way == "daily" { 86_400 } else { period }),
            instances: rng.u64(1..=3),
            keys: pick(&mut rng, [1, 1, 3]),
            work: ms(pick(&mut rng, [20, 100, 500, 2_000])),
            gap: pick(&mut rng, [2, 4, 10]),
            outage: ms(pick(&mut rng, [500, 3_000, 15_000])),
            is_silent: rng.bool(),
        };
        if program.is("one-connection") {
            // One connection matters when a request hangs on it, in an outage that a lease barely outlasts.
            return Self { outage: ms(rng.u64(4_000..8_000)), is_silent: true, ..program };
        }
        program
    }

    pub(crate) fn scenario(&self) -> String {
        [self.service, self.way, self.trouble].join("/")
    }

    /// Whether `word` is a part of the way.
    pub(crate) fn is(&self, word: &str) -> bool {
        self.way.split('+').any(|it| it == word)
    }

    /// The mean time between two calls of the whole fleet.
    pub(crate) fn pace(&self) -> Duration {
        (self.work + self.one_way * 4) * self.gap / self.keys
    }

    /// When a job's first tick comes. Playing the day before a daily tick would only take time.
    pub(crate) fn first_tick(&self) -> Duration {
        if self.is("daily") { seconds(60) } else { self.period }
    }

    /// For how long the store refuses writes. Each retry of a job can leave a request to repeat, which makes a
    /// long refusal slow to play.
    pub(crate) fn refusal(&self) -> Duration {
        seconds(if self.service == "job" { 5 } else { 45 })
    }

    /// How long the load lasts.
    pub(crate) fn length(&self) -> Duration {
        match self.service {
            "job" if self.is("daily") => seconds(180),
            "job" => (self.period * 8).min(seconds(1_800)),
            "leader" => seconds(60),
            "signal" if self.is("looping") => seconds(60),
            "worker" if self.is("tight") => seconds(120),
            _ => self.pace() * 40,
        }
    }

    /// How long the instances stay up after the load. Jobs and leaders work until they are stopped.
    pub(crate) fn rest(&self) -> Duration {
        if matches!(self.service, "job" | "leader") { ms(500) } else { REST }
    }

    /// From when on a request counts as idle load.
    pub(crate) fn idle_from(&self) -> Duration {
        self.length() + REST / 2
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, one_way, instances, keys, work, gap, period, outage, .. } = self;
        write!(f, "seed {number} ({one_way:?} away, {instances} instances, {keys} keys, ")?;
        write!(f, "work {work:?}, gap {gap}, period {period:?}, outage {outage:?})")
    }
}

fn pick<T, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    rng.choice(choices).expect("there are choices")
}

const REST: Duration = seconds(90);
