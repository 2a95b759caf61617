//! Formats values for display on one line, whatever characters a key or an owner contains.

use std::fmt::Write;
use std::time::Duration;

use distlock::__private::is_invisible;
use distlock::inspect::{LockKind, LockOwner};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// Escapes every character that would move the cursor, end the line or be invisible.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\\' => shown.push_str("\\\\"),
            '\n' | '\r' | '\t' => shown.extend(character.escape_default()),
            _ if character.is_control() && character.is_ascii() => {
                let _ = write!(shown, "\\x{:02x}", u32::from(character));
            }
            _ if is_invisible(character) => {
                shown.extend(character.escape_unicode());
            }
            _ => shown.push(character),
        }
    }
    shown
}

/// Truncates `text` to a width of `columns`, ending it with `…` if it was cut.
pub(crate) fn cut(text: &str, columns: usize) -> String {
    if text.width() <= columns {
        return text.to_owned();
    }
    let mut cut = String::new();
    let mut left = columns.saturating_sub(1);
    for character in text.chars() {
        let width = character.width().unwrap_or_default();
        if width > left {
            break;
        }
        left -= width;
        cut.push(character);
    }
    cut.push('…');
    cut
}

/// Breaks `text` into two lines of this width, at a space if it can. The second line is [`cut`].
pub(crate) fn wrap(text: &str, columns: usize) -> [String; 2] {
    let ends = text.match_indices(' ').map(|(at, _)| at).chain([text.len()]);
    let fitting = ends.take_while(|at| text[..*at].width() <= columns).last();
    let (first, rest) = text.split_at(fitting.or_else(|| text.find(' ')).unwrap_or(text.len()));
    [first, rest.trim_start()].map(|line| cut(line, columns))
}

/// Pads `text` with spaces to a width of `columns`.
pub(crate) fn pad(text: &str, columns: usize) -> String {
    format!("{text}{}", " ".repeat(columns.saturating_sub(text.width())))
}

/// The owner's instance name, or a description if another program wrote it.
pub(crate) fn who(owner: &LockOwner) -> String {
    owner.instance().map_or_else(|| cut(&visible(&owner.to_string()), 72), visible)
}

pub(crate) fn kind(kind: LockKind) -> String {
    match kind {
        LockKind::Exclusive => "exclusive".to_owned(),
        LockKind::Limited(limit) => format!("one of {limit} permits"),
        _ => "shared".to_owned(),
    }
}

/// Formats the remaining time of a lease.
pub(crate) fn remaining(remaining: Duration) -> String {
    let has_end = remaining != Duration::MAX;
    if has_end { format!("{} left", time(remaining)) } else { "until its process ends".to_owned() }
}

/// Formats a duration with at most two units, which is enough to show its magnitude.
pub(crate) fn time(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0 => format!("{}ms", time.as_millis()),
        1..60 => format!("{:.1}s", time.as_secs_f64()),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        _ => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown_and_others_stay() {
        assert_eq!(visible("a\x1b[2J\r\nb\u{9b}\\"), r"a\x1b[2J\r\nb\u{9b}\\");
        assert_eq!(visible("Gerät:锁:<7> \"x\" e\u{301}"), "Gerät:锁:<7> \"x\" e\u{301}");
        assert_eq!(visible("a\u{202e}b\u{200b}"), r"a\u{202e}b\u{200b}");
    }

    #[test]
    fn columns_are_those_of_the_terminal() {
        assert_eq!(cut("锁锁锁", 6), "锁锁锁");
        assert_eq!(cut("锁锁锁", 5), "锁锁…");
        assert_eq!(cut("锁锁锁", 4), "锁…");
        assert_eq!(pad("锁", 4), "锁  ");
        assert_eq!(wrap("a 锁 bb cc dd", 5), ["a 锁", "bb c…"]);
        assert_eq!(wrap("锁锁锁 a", 5), ["锁锁…", "a"]);
    }

    #[test]
    fn times_are_short() {
        assert_eq!(time(Duration::from_micros(300)), "0ms");
        assert_eq!(time(Duration::from_millis(9_960)), "10.0s");
        assert_eq!(time(Duration::from_secs(61)), "1m01s");
        assert_eq!(time(Duration::from_mins(121)), "2h01m");
    }
}
