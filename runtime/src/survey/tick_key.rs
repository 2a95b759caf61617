//! Tells the keys of a job's ticks from other keys that rest.

use std::time::UNIX_EPOCH;

use super::report::TickState;
use crate::util::clock::wall;

/// A key of the form `<job>:<milliseconds since 1970>`, perhaps with a suffix.
pub(super) struct TickKey<'a> {
    job: &'a str,
    millis: u64,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Claim,
    Done,
    Attempt,
}

impl<'a> TickKey<'a> {
    /// The store has no other sign of such a key, so only a time of the past year passes for a tick.
    pub(super) fn parse(key: &'a str) -> Option<Self> {
        let (claim, role) = match key.rsplit_once(':')? {
            (claim, "done") => (claim, Role::Done),
            (claim, "attempt") => (claim, Role::Attempt),
            _ => (key, Role::Claim),
        };
        let (job, tick) = claim.rsplit_once(':')?;
        let (millis, now) =
            (tick.parse::<u64>().ok()?, wall().duration_since(UNIX_EPOCH).ok()?.as_secs());
        // A day for clocks that differ.
        let is_tick = (now.saturating_sub(366 * DAY)..now + DAY).contains(&(millis / 1000));
        is_tick.then_some(Self { job, millis, role })
    }

    /// The key that says whether the tick of a claim is done.
    pub(super) fn done_mark(&self) -> Option<String> {
        (self.role == Role::Claim).then(|| format!("{}:{}:done", self.job, self.millis))
    }

    /// `exists` says whether the store has another key.
    pub(super) fn state(&self, exists: impl FnOnce(&str) -> bool) -> TickState {
        let is_done = self.role == Role::Done || self.done_mark().is_some_and(|key| exists(&key));
        if is_done { TickState::Done } else { TickState::Begun }
    }

    /// What it means that `who` has set this key.
    pub(super) fn explain(&self, who: &str, state: TickState) -> String {
        let tick = format!("the tick {} of the job {}", utc(self.millis), self.job);
        match (self.role, state) {
            (Role::Claim, TickState::Done) => format!("{who} claimed {tick}, which is done."),
            (Role::Claim, _) => format!("{who} claimed {tick}, and no run has marked it as done."),
            (Role::Done, _) => format!("{who} has finished {tick}."),
            (Role::Attempt, _) => {
                format!(
                    "{who} has begun an attempt at {tick}. The next attempt waits for this key."
                )
            }
        }
    }
}

/// As in `2026-03-01T02:30:00Z`. Only the feature `cron` brings a calendar.
fn utc(millis: u64) -> String {
    let leap_days =
        |year: u64| u64::from(year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 }));
    let (mut year, mut month, mut days) = (1970, 0, millis / 1000 / DAY);
    loop {
        let length = [31, 28 + leap_days(year), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][month];
        let Some(rest) = days.checked_sub(length) else { break };
        (year, month, days) = (year + u64::from(month == 11), (month + 1) % 12, rest);
    }
    let (hour, minute, second) =
        (millis / 3_600_000 % 24, millis / 60_000 % 60, millis / 1000 % 60);
    format!("{year}-{:02}-{:02}T{hour:02}:{minute:02}:{second:02}Z", month + 1, days + 1)
}

const DAY: u64 = 24 * 60 * 60;
