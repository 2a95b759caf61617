//! Text from outside, such as a key, as errors and logs show it: on one line, and not too long.

use std::fmt::{self, Debug, Display, Write};

use percent_encoding::percent_decode_str;

/// A value whose `Display` neither ends the line nor steers a terminal.
pub(crate) struct OneLine<T>(pub(crate) T);

/// A text whose `Debug` is that of its beginning.
pub(crate) struct Quoted<'a>(pub(crate) &'a str);

/// Whether a character moves the cursor, reorders the text around it, or cannot be seen.
#[must_use]
pub fn is_invisible(sign: char) -> bool {
    sign.is_control()
        || matches!(u32::from(sign),
            0xad | 0x61c | 0x180e | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x206f | 0xfeff
            | 0xfff9..=0xfffb | 0xe0000..=0xe007f)
}

/// Whether somebody who searches for `text` means `field`. Case is ignored, and so is the percent-encoding
/// that a template gives to a value.
pub(crate) fn has_text(field: &str, text: &str) -> bool {
    // Upper case, since a Greek word's last letter has a lower case of its own.
    let text = text.to_uppercase();
    let has_it = |field: &str| field.to_uppercase().contains(&text);
    has_it(field) || field.contains('%') && has_it(&percent_decode_str(field).decode_utf8_lossy())
}

impl<T: Display> Display for OneLine<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        let (shown, rest) = cut(&text, LONGEST_LINE);
        for sign in shown.chars() {
            if is_invisible(sign) {
                write!(f, "{}", sign.escape_default())?;
            } else {
                f.write_char(sign)?;
            }
        }
        f.write_str(rest)
    }
}

impl Debug for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, rest) = cut(self.0, LONGEST_QUOTE);
        write!(f, "{shown:?}{rest}")
    }
}

/// The first `most` characters, and what stands for the others.
fn cut(text: &str, most: usize) -> (&str, &'static str) {
    text.char_indices().nth(most).map_or((text, ""), |(at, _)| (&text[..at], "..."))
}

/// Room for an error that lists what each of several servers has said.
const LONGEST_LINE: usize = 4096;

/// A key within the default `max_key_bytes` is shown whole.
const LONGEST_QUOTE: usize = 512;
