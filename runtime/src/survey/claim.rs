//! Tells the key with which an instance has claimed a job's tick from other keys that rest.

use std::time::UNIX_EPOCH;

use crate::util::clock::wall;

/// The job and its tick, if `key` is `<job>:<milliseconds since 1970>`. The store has no other sign
/// of a claim, so only a time of the past year passes for a tick.
pub(super) fn claimed_tick(key: &str) -> Option<(&str, String)> {
    let (job, tick) = key.rsplit_once(':')?;
    let (millis, now) =
        (tick.parse::<u64>().ok()?, wall().duration_since(UNIX_EPOCH).ok()?.as_secs());
    // A day for clocks that differ.
    (now.saturating_sub(366 * DAY)..now + DAY)
        .contains(&(millis / 1000))
        .then(|| (job, utc(millis)))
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
