//! Sessions that the client has left while a statement was under way.
//!
//! A commit that waits for a replica or for the disk has no time limit, and does not end with its
//! connection. If each timeout led to a new session, a few clients would fill `max_connections`.

use std::time::Duration;

use mysql_async::{Conn, Error, Result};

use super::row::query;
use crate::util::mutex::Mutex;

/// The server's id of each of these sessions, and the age from which a statement in it counts as hanging.
#[derive(Debug, Default)]
pub(super) struct Abandoned(Mutex<Vec<(u64, Duration)>>);

impl Abandoned {
    pub(super) fn add(&self, session: Option<u64>, hangs_after: Duration) {
        self.0.lock().extend(session.map(|id| (id, hangs_after)));
    }

    /// Asks which of the sessions still work, and forgets the others. If too many of them hang, returns
    /// what one of them is doing. They are not killed: that would publish a commit that no replica has.
    pub(super) async fn blocker(&self, conn: &mut Conn, settings: &str) -> Result<Option<String>> {
        let asked = self.0.lock().clone();
        if asked.len() <= TOLERATED {
            return Ok(None);
        }
        let ids = asked.iter().map(|(id, _)| id.to_string()).collect::<Vec<_>>().join(", ");
        // After a restart or a failover, the same ids belong to sessions of other programs.
        let working = format!(
            "{settings}; SELECT id, state, time FROM information_schema.processlist \
             WHERE id IN ({ids}) AND id <> CONNECTION_ID() AND info LIKE '%distlock%'"
        );
        let working = match query(conn, &working).await {
            // A proxy may not have this table. That is no reason to stay away for good.
            Err(Error::Server(_)) => Vec::new(),
            result => result?,
        };
        let works = |id| working.iter().any(|row| row.number(0) == Some(id));
        self.0.lock().retain(|it| works(it.0) || !asked.contains(it));
        let mut hanging = working.iter().filter(|row| {
            let age = Duration::from_secs(row.number(2).unwrap_or(0));
            asked.iter().any(|&(id, hangs_after)| row.number(0) == Some(id) && age >= hangs_after)
        });
        Ok(hanging.nth(TOLERATED).map(|it| it.text(1).as_deref().unwrap_or("state unknown").into()))
    }
}

/// One slow statement must not keep the client's other holds from being renewed.
const TOLERATED: usize = 1;
