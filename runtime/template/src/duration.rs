//! Parses durations such as `500ms`, `2s`, `1m30s`, `1.5s`, `2h` and `7d`. The unit is required.

use std::error::Error;
use std::fmt;
use std::time::Duration;

/// Reads a duration. Largest unit first, each at most once; the last number may have a fraction.
///
/// ```
/// use std::time::Duration;
///
/// assert_eq!(distlock_template::duration("1m30s"), Ok(Duration::from_secs(90)));
/// assert_eq!(
///     distlock_template::duration("10").unwrap_err().to_string(),
///     "`10` has no unit; did you mean `10ms` or `10s`?"
/// );
/// ```
///
/// # Errors
///
/// No number, no unit, an unknown unit, a sign, a space, units out of order, or more than 365 days.
/// The text says what to write.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    if text.trim().is_empty() {
        return Err(DurationError(format!("a duration is empty; {EXAMPLES}")));
    }
    if text.starts_with('-') {
        return Err(DurationError(format!("`{text}` is negative; {EXAMPLES}")));
    }
    if ENDLESS.iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return Err(DurationError(format!(
            "`{text}` is not a duration; the longest `wait` is `365d`. Keep `lease` short: it is \
             renewed while the work runs, and a crash blocks the key until it ends. For a hold \
             without a limit, set no `max_hold`"
        )));
    }
    let mut total = Duration::ZERO;
    let mut rest = text;
    let mut previous: Option<&Unit> = None;
    while !rest.is_empty() {
        let part = Part::take(text, rest)?;
        if let Some(previous) = previous.filter(|previous| previous.nanos <= part.unit.nanos) {
            return Err(DurationError(format!(
                "`{text}` has `{}` after `{}`; write the largest unit first and each one once, as \
                 in `1m30s`",
                part.unit.name, previous.name
            )));
        }
        if part.has_fraction && !part.rest.is_empty() {
            return Err(DurationError(format!(
                "`{text}` has a fraction before its last unit; write whole numbers there, as in \
                 `1m30s`"
            )));
        }
        total = part.value.and_then(|value| total.checked_add(value)).unwrap_or(Duration::MAX);
        previous = Some(part.unit);
        rest = part.rest;
    }
    if total > MAX_DURATION {
        return Err(DurationError(format!(
            "`{text}` is too long; a duration may be at most 365 days (`8760h`)"
        )));
    }
    Ok(total)
}

/// The longest duration that [`duration`] reads.
pub const MAX_DURATION: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// An invalid duration. The message suggests a fix.
#[derive(Clone, PartialEq, Eq)]
pub struct DurationError(String);

impl fmt::Display for DurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The message, because this is what `unwrap` and a `?` in `main` print.
impl fmt::Debug for DurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DurationError: {self}")
    }
}

impl Error for DurationError {}

/// A number and its unit, from the front of a duration.
struct Part<'t> {
    /// `None` on overflow.
    value: Option<Duration>,
    unit: &'static Unit,
    has_fraction: bool,
    rest: &'t str,
}

impl<'t> Part<'t> {
    fn take(text: &str, rest: &'t str) -> Result<Self, DurationError> {
        let (number, after) = split_at_first(rest, |c| !(c.is_ascii_digit() || c == '.'));
        let (whole, fraction) =
            number.split_once('.').map_or((number, None), |(w, f)| (w, Some(f)));
        let malformed = whole.is_empty()
            || fraction.is_some_and(|fraction| {
                fraction.is_empty() || fraction.contains('.') || fraction.len() > 9
            });
        if malformed {
            return Err(DurationError(format!("`{text}` is not a duration; {EXAMPLES}")));
        }
        let before = &text[..text.len() - rest.len()];
        let (unit, rest) = split_at_first(after, |c| c.is_ascii_digit());
        let known = UNITS.iter().find(|known| known.name == unit);
        let unit = known.ok_or_else(|| no_unit(text, before, number, unit))?;
        Ok(Self {
            value: scale(whole, fraction, unit),
            unit,
            has_fraction: fraction.is_some(),
            rest,
        })
    }
}

/// Builds the error for an invalid `unit`, which follows `before` and `number` in `text`.
fn no_unit(text: &str, before: &str, number: &str, unit: &str) -> DurationError {
    let is_last = text.len() == before.len() + number.len() + unit.len();
    let bare = unit.trim().trim_end_matches('.').to_lowercase();
    let meant = UNITS.iter().find(|known| known.name == bare || known.spellings.contains(&&*bare));
    DurationError(match meant {
        // Libraries differ in what a bare number means, so neither unit is a safe guess.
        _ if unit.is_empty() && before.is_empty() => {
            format!("`{text}` has no unit; did you mean `{text}ms` or `{text}s`?")
        }
        _ if unit.is_empty() => match previous_unit_below(before) {
            Some(meant) => format!("`{text}` has no unit; did you mean `{text}{meant}`?"),
            None => format!("`{text}` has no unit; {EXAMPLES}"),
        },
        Some(meant) if is_last => {
            let fault = if unit.contains(char::is_whitespace) {
                String::from("a space in it")
            } else {
                format!("the unit `{unit}`")
            };
            format!("`{text}` has {fault}; did you mean `{before}{number}{}`?", meant.name)
        }
        _ => format!("`{text}` has the unknown unit `{unit}`; {EXAMPLES}"),
    })
}

/// Guesses the missing unit in a text like `1m30`: the next smaller than the last unit in `before`.
fn previous_unit_below(before: &str) -> Option<&'static str> {
    let at = UNITS.iter().position(|unit| {
        before
            .strip_suffix(unit.name)
            .is_some_and(|rest| rest.ends_with(|c: char| c.is_ascii_digit()))
    })?;
    UNITS.get(at + 1).map(|unit| unit.name)
}

/// Multiplies `whole.fraction` by `unit`; `None` on overflow. Uses integers, because an `f64`
/// cannot represent a fraction such as 0.1 exactly.
fn scale(whole: &str, fraction: Option<&str>, unit: &Unit) -> Option<Duration> {
    let mut nanos = whole.parse::<u128>().ok()?.checked_mul(unit.nanos)?;
    if let Some(fraction) = fraction {
        // At most nine digits, so neither the number nor the power of ten overflows.
        let parts = fraction.parse::<u128>().ok()?;
        let of = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
        nanos = nanos.checked_add(parts.checked_mul(unit.nanos)? / of)?;
    }
    let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
    let rest = u32::try_from(nanos % NANOS_PER_SECOND).ok()?;
    Some(Duration::new(seconds, rest))
}

fn split_at_first(text: &str, stop: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(stop).unwrap_or(text.len()))
}

struct Unit {
    name: &'static str,
    nanos: u128,
    /// Other common spellings, used for suggestions.
    spellings: &'static [&'static str],
}

/// Largest first.
const UNITS: &[Unit] = &[
    Unit { name: "d", nanos: 24 * 3600 * NANOS_PER_SECOND, spellings: &["day", "days"] },
    Unit { name: "h", nanos: 3600 * NANOS_PER_SECOND, spellings: &["hr", "hrs", "hour", "hours"] },
    Unit {
        name: "m",
        nanos: 60 * NANOS_PER_SECOND,
        spellings: &["min", "mins", "minute", "minutes"],
    },
    Unit { name: "s", nanos: NANOS_PER_SECOND, spellings: &["sec", "secs", "second", "seconds"] },
    Unit {
        name: "ms",
        nanos: 1_000_000,
        spellings: &["msec", "msecs", "milli", "millis", "millisecond", "milliseconds"],
    },
];

/// What people write for "no limit".
const ENDLESS: &[&str] = &["forever", "inf", "infinite", "infinity", "max", "never", "unlimited"];

const NANOS_PER_SECOND: u128 = 1_000_000_000;

const EXAMPLES: &str = "write a number and a unit, as in `500ms`, `10s`, `1m30s` or `2h`";
