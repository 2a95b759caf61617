//! Writes JSON strings.

use std::fmt::Write;

/// Writes `value` as a JSON string, quotes included.
pub(crate) fn string(json: &mut String, value: &str) {
    json.push('"');
    for character in value.chars() {
        match character {
            '"' => json.push_str("\\\""),
            '\\' => json.push_str("\\\\"),
            c if c < ' ' => {
                // Writing to a String cannot fail.
                let _ = write!(json, "\\u{:04x}", u32::from(c));
            }
            c => json.push(c),
        }
    }
    json.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped() {
        let mut json = String::new();
        string(&mut json, "a\"b\\c\n\u{1}ü");
        assert_eq!(json, r#""a\"b\\c\u000a\u0001ü""#);
    }
}
