//! Keys as bytes, for the stores that keep them in order.

/// The exclusive upper bound of the keys that begin with `prefix`. Empty if `prefix` is.
pub(crate) fn prefix_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    // Cannot overflow: UTF-8 never contains the byte 255.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

/// An SQL literal: `opening`, then `bytes` in hexadecimal, then a quote.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn hex_literal(opening: &str, bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    let mut literal = String::with_capacity(opening.len() + 2 * bytes.len() + 1);
    literal.push_str(opening);
    literal.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
    literal.push('\'');
    literal
}
