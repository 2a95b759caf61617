//! The grammar of the keys in which a job records its ticks and its schedule.
//!
//! Instances and viewers of all releases must agree on these spellings. `FORMATS.md` specifies them.

use std::fmt::Display;
use std::time::Duration;

/// The keys that a tick has besides the job's own lock, in the order in which they say more about the tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TickKey {
    /// Some instance has begun the tick.
    Claim,
    /// With `until_done`: an attempt is under way, or the pause after its start has not ended.
    Attempt,
    /// A run has succeeded. It is set before that run releases the job's lock.
    Done,
}

impl TickKey {
    /// This key of a `tick`, which counts from the Unix epoch.
    pub(crate) fn of(self, job: impl Display, tick: Duration) -> String {
        format!("{job}:{}{}", tick.as_millis(), self.suffix())
    }

    /// The inverse of [`of`](Self::of). An application's key may have the same form.
    pub(crate) fn parse(key: &str) -> Option<(Self, &str, Duration)> {
        [Self::Done, Self::Attempt, Self::Claim].into_iter().find_map(|kind| {
            let (job, millis) = key.strip_suffix(kind.suffix())?.rsplit_once(':')?;
            Some((kind, job, parse_millis(millis)?))
        })
    }

    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Claim => "",
            Self::Attempt => ":attempt",
            Self::Done => ":done",
        }
    }
}

/// The two keys that record since when a job has had the schedule with this `id`.
pub(crate) fn schedule_keys(job: impl Display, id: u32) -> [String; 2] {
    ["since", "since:2"].map(|end| format!("{job}:{id:08x}:{end}"))
}

/// Reads a time in a key or in a note.
pub(super) fn parse_millis(text: &str) -> Option<Duration> {
    text.parse().ok().filter(|millis| *millis < TOO_LONG).map(Duration::from_millis)
}

/// Two thousand years, in milliseconds. Anybody can write a key, and a longer time could overflow a date.
const TOO_LONG: u64 = 1 << 46;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_of_a_tick_is_read_as_it_was_written() {
        let tick = Duration::from_millis(1_800_000_000_001);
        for kind in [TickKey::Claim, TickKey::Attempt, TickKey::Done] {
            for job in ["a", "a:7", "a:7:done"] {
                assert_eq!(TickKey::parse(&kind.of(job, tick)), Some((kind, job, tick)));
            }
        }
        for key in ["7", "a:done", "a:7:since", "a:99999999999999999"] {
            assert_eq!(TickKey::parse(key), None, "{key}");
        }
    }
}
