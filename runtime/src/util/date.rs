//! A point in time as operators read it.

use std::time::SystemTime;

use humantime::format_rfc3339_millis;

/// As in `2027-01-15 08:00:00 UTC`. Milliseconds are added if there are any, because they tell ticks apart.
///
/// # Panics
///
/// Before 1970 and after 9999. The times in a job's keys and notes are limited, so that they lie in between.
#[must_use]
pub fn date(time: SystemTime) -> String {
    format_rfc3339_millis(time)
        .to_string()
        .replace('T', " ")
        .replace(".000", "")
        .replace('Z', " UTC")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn date_has_milliseconds_only_if_there_are_any() {
        for (millis, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400_007, "2000-02-29 00:00:00.007 UTC"),
            // The latest tick that is parsed, plus the longest window.
            (1 << 47, "6429-10-17 02:45:55.328 UTC"),
        ] {
            assert_eq!(date(UNIX_EPOCH + Duration::from_millis(millis)), text);
        }
    }
}
