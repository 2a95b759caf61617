//! Percent-decoding of paths and queries.

use std::borrow::Cow;
use std::str::Utf8Error;

use percent_encoding::{percent_decode, percent_decode_str};

/// Decodes a field of a query: `%20` and `+` are spaces.
pub(crate) fn field(text: &str) -> Result<Cow<'_, str>, Utf8Error> {
    if !text.contains('+') {
        return percent_decode_str(text).decode_utf8();
    }
    Ok(percent_decode_str(&text.replace('+', " ")).decode_utf8()?.into_owned().into())
}

/// Decodes a path, except for `/` and `%`: decoded, `a%2Fb` would be the same as the path `a/b`.
pub(crate) fn path(text: &str) -> Result<Cow<'_, str>, Utf8Error> {
    if !text.contains('%') {
        return Ok(Cow::Borrowed(text));
    }
    let mut decoded = Vec::with_capacity(text.len());
    // Each piece begins with the only `%` in it, if it has one.
    for piece in text.as_bytes().chunk_by(|_, next| *next != b'%') {
        match piece {
            [b'%', b'2', digit @ (b'5' | b'F' | b'f'), rest @ ..] => {
                // Upper case, so that %2f and %2F give one key.
                decoded.extend([b'%', b'2', digit.to_ascii_uppercase()]);
                decoded.extend(rest);
            }
            _ => decoded.extend(percent_decode(piece)),
        }
    }
    String::from_utf8(decoded).map(Cow::Owned).map_err(|error| error.utf8_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_decoded_once() {
        let field = |text| field(text).map(Cow::into_owned).ok();
        assert_eq!(field("a").as_deref(), Some("a"));
        assert_eq!(field("a+b%20c%2Bd").as_deref(), Some("a b c+d"));
        assert_eq!(field("%2541%C3%BC").as_deref(), Some("%41ü"));
        assert_eq!(field("100%,%4,%zz").as_deref(), Some("100%,%4,%zz"));
        assert_eq!(field("%ff"), None);
    }

    #[test]
    fn spellings_of_a_path_are_one_and_different_paths_are_not() {
        let path = |text| path(text).map(Cow::into_owned).ok();
        assert_eq!(path("/%61/b").as_deref(), Some("/a/b"));
        assert_eq!(path("/a%2fb").as_deref(), Some("/a%2Fb"));
        assert_eq!(path("/a%252Fb").as_deref(), Some("/a%252Fb"));
        assert_eq!(path("/%%2f%C3%BC%2").as_deref(), Some("/%%2Fü%2"));
        assert_eq!(path("/%ff"), None);
        assert_eq!(path("/a+b").as_deref(), Some("/a+b"));
    }
}
