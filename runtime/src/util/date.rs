//! A point in time as operators read it.

use std::time::{SystemTime, UNIX_EPOCH};

/// As in `2027-01-15 08:00:00 UTC`. Milliseconds are added if there are any, because they tell ticks apart.
///
/// The crate for time zones comes only with the feature `cron`.
#[must_use]
pub fn date(time: SystemTime) -> String {
    let time = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (days, second) = (time.as_secs() / DAY, time.as_secs() % DAY);
    let (mut year, mut day) = (1970 + days / DAYS_IN_400_YEARS * 400, days % DAYS_IN_400_YEARS);
    while day >= 365 + leap_days(year) {
        day -= 365 + leap_days(year);
        year += 1;
    }
    let (lengths, mut month) =
        ([31, 28 + leap_days(year), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31], 0);
    while day >= lengths[month] {
        day -= lengths[month];
        month += 1;
    }
    let clock = format!("{:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60);
    let fraction = match time.subsec_millis() {
        0 => String::new(),
        millis => format!(".{millis:03}"),
    };
    format!("{year}-{:02}-{:02} {clock}{fraction} UTC", month + 1, day + 1)
}

fn leap_days(year: u64) -> u64 {
    (year.is_multiple_of(400) || year.is_multiple_of(4) && !year.is_multiple_of(100)).into()
}

const DAY: u64 = 24 * 60 * 60;

/// After that time the calendar repeats.
const DAYS_IN_400_YEARS: u64 = 400 * 365 + 97;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn date_follows_the_calendar() {
        for (millis, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400_007, "2000-02-29 00:00:00.007 UTC"),
            (1_735_689_599_000, "2024-12-31 23:59:59 UTC"),
            (4_107_542_400_000, "2100-03-01 00:00:00 UTC"),
            (32_503_680_000_000, "3000-01-01 00:00:00 UTC"),
        ] {
            assert_eq!(date(UNIX_EPOCH + Duration::from_millis(millis)), text);
        }
    }
}
