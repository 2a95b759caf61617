//! Sends several steps as one message, and reads their replies.
//!
//! The server commits the steps of a message one after the other, and waits for its disk each time.
//! The releases share one commit. Otherwise they would take half of the commits during a burst, while
//! the acquires behind them time out.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, QueryResult, TextProtocol};

use super::queue::QueuedStep;
use super::row::TextRow;
use super::step::{Step, Tables};

pub(super) struct Message {
    /// The steps that have no reply yet. After an error, the first is the one that failed, and the
    /// server has not reached the others.
    pub(super) unanswered: VecDeque<QueuedStep>,
    /// One step that releases several keys in one commit. It replaces the releases at the front of
    /// `unanswered`, and has one key for each of them. `None` if there is no such step, or once it has
    /// its reply.
    shared_release: Option<Step>,
}

impl Message {
    pub(super) fn new(batch: VecDeque<QueuedStep>, tables: &Tables) -> Self {
        if batch.iter().filter(|queued| queued.step.releases.is_some()).count() < 2 {
            return Self { unanswered: batch, shared_release: None };
        }
        // A release moves to the front only if no step on its key is ahead of it. If it overtook the
        // acquire of a call that was dropped, that acquire would leave a lock behind.
        let mut keys_ahead = HashSet::new();
        let (mut unanswered, mut others): (VecDeque<_>, _) =
            batch.into_iter().partition(|queued| {
                let lock = queued.step.releases.as_ref().filter(|_| !queued.has_failed);
                let is_moved = lock.is_some_and(|lock| !keys_ahead.contains(&lock.key));
                keys_ahead.extend(queued.step.keys.iter().map(Arc::clone));
                is_moved
            });
        let locks: Vec<_> = unanswered.iter().filter_map(|it| it.step.releases.as_ref()).collect();
        let shared_release = (locks.len() > 1).then(|| tables.release_together(&locks));
        unanswered.append(&mut others);
        Self { unanswered, shared_release }
    }

    /// The steps as the server gets them.
    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        let single = self.unanswered.iter().skip(self.shared_count());
        self.shared_release.iter().chain(single.map(|queued| &*queued.step))
    }

    /// Sends `text`, which is that of the [`steps`](Self::steps), and passes each queued step with its
    /// reply to `deliver`.
    pub(super) async fn exchange(
        &mut self,
        conn: &mut Conn,
        text: String,
        mut deliver: impl FnMut(QueuedStep, Vec<TextRow>),
    ) -> Result<(), Error> {
        let mut results = conn.query_iter(text).await?;
        if let Some(step) = &self.shared_release {
            let rows = read_reply(&mut results, step).await?;
            if rows.len() != step.keys.len() {
                return Err(Error::Driver(DriverError::PacketOutOfOrder));
            }
            self.shared_release = None;
            for (queued, row) in self.unanswered.drain(..rows.len()).zip(rows) {
                deliver(queued, vec![row]);
            }
        }
        while let Some(queued) = self.unanswered.front() {
            let rows = read_reply(&mut results, &queued.step).await?;
            if let Some(queued) = self.unanswered.pop_front() {
                deliver(queued, rows);
            }
        }
        Ok(())
    }

    /// Call this after an error. If the shared release has failed, marks its releases to be sent
    /// singly, and returns true: the error does not say which of them it concerns.
    pub(super) fn split_failed_release(&mut self) -> bool {
        let count = self.shared_count();
        self.unanswered.iter_mut().take(count).for_each(|queued| queued.has_failed = true);
        self.shared_release.take().is_some()
    }

    fn shared_count(&self) -> usize {
        self.shared_release.as_ref().map_or(0, |step| step.keys.len())
    }
}

/// Reads the rows of all result sets of `step`.
async fn read_reply(
    results: &mut QueryResult<'_, 'static, TextProtocol>,
    step: &Step,
) -> Result<Vec<TextRow>, Error> {
    let mut rows = Vec::new();
    let mut left = step.results;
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
    Ok(rows)
}
