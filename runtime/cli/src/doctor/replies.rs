//! Reads the servers' replies, so that a check can tell an answer from a failure to ask.

use std::str::FromStr;

use distlock::__private::PostgresProbe;
use redis::RedisError;

/// Whether Redis has not considered the command: it is silent or gone, or wants a password first.
pub(super) fn is_unanswered(error: &RedisError) -> bool {
    matches!(error.code(), None | Some("NOAUTH"))
}

pub(super) fn failed(command: &str, error: &RedisError) -> String {
    format!("{command} failed: {}", error.to_string().trim_end())
}

/// The first value of a query to PostgreSQL that always has one.
pub(super) async fn value<T: FromStr>(server: &PostgresProbe, query: &str) -> Result<T, String> {
    let value = server.ask(query).await?.and_then(|text| text.parse().ok());
    value.ok_or_else(|| "the server's answer has an unexpected form".to_owned())
}
