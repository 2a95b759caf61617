//! Sends several steps as one message, and reads their replies.

use std::collections::VecDeque;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error};

use super::queue::QueuedStep;
use super::row::TextRow;

/// Sends `message`, which is the text of `batch`, and passes each step with its reply to `deliver`.
/// After an error, `batch` contains the failed step, followed by those that the server did not
/// reach.
pub(super) async fn exchange(
    conn: &mut Conn,
    message: String,
    batch: &mut VecDeque<QueuedStep>,
    mut deliver: impl FnMut(QueuedStep, Vec<TextRow>),
) -> Result<(), Error> {
    let mut results = conn.query_iter(message).await?;
    while let Some(queued) = batch.front() {
        let mut rows = Vec::new();
        let mut left = queued.step.results;
        while left > 0 {
            let has_rows = !results.columns_ref().is_empty();
            let is_last = results.is_empty();
            while let Some(row) = results.next().await? {
                rows.push(TextRow::new(row));
            }
            if has_rows {
                left -= 1;
            } else if is_last {
                return Err(Error::Driver(DriverError::PacketOutOfOrder));
            }
        }
        if let Some(queued) = batch.pop_front() {
            deliver(queued, rows);
        }
    }
    Ok(())
}
