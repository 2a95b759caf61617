//! Calls of the functions in `sql/`, each written as one message.
//!
//! Each message is one transaction, and sets its own isolation level and write mode. So it works
//! even if a pooler gives each transaction a different session, whatever that session's settings
//! are. If the client has the session to itself, the calls for an uncontended lock are prepared.

use std::borrow::Cow;
use std::fmt::Write;

use percent_encoding::{
    AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode as encode,
};
use tokio_postgres::{SimpleQueryMessage, SimpleQueryRow};

use crate::backend::Lock;

/// A call of one function, with its arguments so far.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) function: &'static str,
    arguments: Vec<String>,
}

impl Call {
    pub(super) const fn new(function: &'static str) -> Self {
        Self { function, arguments: Vec::new() }
    }

    /// Starts a call whose first two arguments are the key and the owner.
    pub(super) fn of(function: &'static str, lock: &Lock) -> Self {
        Self::new(function).key(&lock.key).owner(&lock.owner)
    }

    pub(super) fn key(self, key: &str) -> Self {
        self.bytes(key.as_bytes())
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Self {
        self.with(hexadecimal(bytes))
    }

    pub(super) fn owner(self, owner: &str) -> Self {
        self.with(format!("'{}'", encode(owner, ESCAPED)))
    }

    pub(super) fn number(self, number: i64) -> Self {
        self.with(number.to_string())
    }

    pub(super) fn keys<'a>(self, keys: impl Iterator<Item = &'a str>) -> Self {
        self.array("bytea", keys.map(|key| hexadecimal(key.as_bytes())))
    }

    pub(super) fn owners<'a>(self, owners: impl Iterator<Item = &'a str>) -> Self {
        self.array("text", owners.map(|owner| format!("'{}'", encode(owner, ESCAPED))))
    }

    pub(super) fn numbers(self, numbers: impl Iterator<Item = i64>) -> Self {
        self.array("int8", numbers.map(|number| number.to_string()))
    }

    fn array(self, kind: &str, values: impl Iterator<Item = String>) -> Self {
        let values: Vec<_> = values.collect();
        self.with(format!("ARRAY[{}]::pg_catalog.{kind}[]", values.join(",")))
    }

    fn with(mut self, argument: String) -> Self {
        self.arguments.push(argument);
        self
    }

    pub(super) fn message(&self) -> String {
        let (function, arguments) = (self.function, self.arguments.join(","));
        format!("SET TRANSACTION {MODE}; SELECT * FROM distlock.{function}({arguments})")
    }

    /// The message for a session that has run [`prepare`]. `None` if this function is not prepared.
    pub(super) fn prepared_message(&self) -> Option<String> {
        let (function, arguments) = (self.function, self.arguments.join(","));
        PREPARED.contains(&function).then(|| format!("EXECUTE distlock_{function}({arguments})"))
    }
}

/// The SQL that sets up an unshared session. Prepared calls save the server a third of the work for
/// an uncontended lock.
pub(super) fn prepare() -> String {
    let mut text = format!("SET SESSION CHARACTERISTICS AS TRANSACTION {MODE}");
    for function in PREPARED {
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "; PREPARE distlock_{function} AS SELECT * FROM distlock.{function}($1, $2, $3)"
        );
    }
    text
}

/// The rows of an answer.
pub(super) type Answer = [SimpleQueryRow];

pub(super) fn rows(messages: Vec<SimpleQueryMessage>) -> Vec<SimpleQueryRow> {
    let row = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    };
    messages.into_iter().filter_map(row).collect()
}

/// The text in a column of the first row.
pub(super) fn text(answer: &Answer, column: usize) -> Option<&str> {
    answer.first()?.get(column)
}

pub(super) fn number(answer: &Answer, column: usize) -> Option<i64> {
    text(answer, column)?.parse().ok()
}

/// Decodes an owner, which the database stores percent-encoded.
pub(super) fn owner(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// Encodes arbitrary bytes as a `bytea` literal.
fn hexadecimal(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(6 + 2 * bytes.len());
    // An `E` string means the same with `standard_conforming_strings` on or off.
    text.push_str("E'\\\\x");
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text.push('\'');
    text
}

const MODE: &str = "ISOLATION LEVEL READ COMMITTED, READ WRITE";

/// The functions that an uncontended lock calls. Each takes three arguments.
const PREPARED: [&str; 3] = ["acquire", "draw", "release"];

/// The characters to percent-encode in an owner. The others are safe in a literal, and exist in
/// every database encoding.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'/')
    .remove(b':')
    .remove(b'_')
    .remove(b'+')
    .remove(b'~');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_never_becomes_sql() {
        let lock = Lock::new("'; DROP".into(), "\\', 店:1/ab+3".into());
        assert_eq!(
            Call::of("acquire", &lock).number(10).message(),
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; SELECT * FROM \
             distlock.acquire(E'\\\\x273b2044524f50','%5C%27%2C%20%E5%BA%97:1/ab+3',10)"
        );
        assert_eq!(owner("%5C%27%2C%20%E5%BA%97:1/ab+3"), &*lock.owner);
    }
}
