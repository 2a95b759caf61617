//! The database's replies: rows of text values, validated as they are read.

use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row, Value};

/// The rows of all results of one [`Step`](super::step::Step), one after the other.
#[derive(Debug, Default)]
pub(super) struct Answer(Vec<TextRow>);

/// A row.
#[derive(Debug)]
pub(super) struct TextRow(Vec<Option<Vec<u8>>>);

impl Answer {
    /// Runs `statements`, and collects their rows.
    pub(super) async fn to(statements: &str, conn: &mut Conn) -> Result<Self, Error> {
        let (mut results, mut answer) = (conn.query_iter(statements).await?, Self::default());
        while !results.is_empty() {
            results.for_each(|row| answer.add(row)).await?;
        }
        // The error of a later statement looks like the end of the results, and shows only now.
        results.drop_result().await?;
        Ok(answer)
    }

    pub(super) fn add(&mut self, row: Row) {
        let column = |value| match value {
            Value::Bytes(bytes) => Some(bytes),
            // The text protocol returns only strings and `NULL`.
            _ => None,
        };
        self.0.push(TextRow(row.unwrap().into_iter().map(column).collect()));
    }

    pub(super) fn rows(&self) -> &[TextRow] {
        &self.0
    }

    /// The first row, for steps that return at most one.
    pub(super) fn row(&self) -> Option<&TextRow> {
        self.0.first()
    }
}

impl TextRow {
    /// Reads a column as text. Returns `None` if it is empty or `NULL`.
    pub(super) fn text(&self, column: usize) -> Option<Arc<str>> {
        let bytes = self.0.get(column)?.as_deref()?;
        str::from_utf8(bytes).ok().filter(|text| !text.is_empty()).map(Into::into)
    }

    /// All columns, with an empty text for `NULL`.
    pub(super) fn texts(&self) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .map(|bytes| String::from_utf8_lossy(bytes.as_deref().unwrap_or_default()).into())
    }

    pub(super) fn number<T: std::str::FromStr>(&self, column: usize) -> Option<T> {
        str::from_utf8(self.0.get(column)?.as_deref()?).ok()?.parse().ok()
    }

    pub(super) fn is_true(&self, column: usize) -> bool {
        self.number::<u64>(column) == Some(1)
    }

    /// Reads a column as microseconds. Returns `None` unless the value is positive.
    pub(super) fn time_left(&self, column: usize) -> Option<Duration> {
        self.number::<u64>(column).filter(|micros| *micros > 0).map(Duration::from_micros)
    }
}
