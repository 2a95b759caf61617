//! Sessions that the client has left while a statement was under way.
//!
//! A commit that waits for a replica or for the disk has no time limit, and does not end with its
//! connection. If each timeout led to a new session, a few clients would fill `max_connections`.

use mysql_async::{Conn, Error};

use super::row::query;
use crate::util::mutex::Mutex;

/// The server's ids of these sessions.
#[derive(Debug, Default)]
pub(super) struct Abandoned(Mutex<Vec<u64>>);

impl Abandoned {
    pub(super) fn add(&self, session: Option<u64>) {
        self.0.lock().extend(session);
    }

    /// Asks which of the sessions still work, and forgets the others. If they are too many for
    /// another session, returns what one of them is doing.
    ///
    /// They are not killed: that would publish a commit that no replica has.
    pub(super) async fn in_the_way(
        &self,
        conn: &mut Conn,
        settings: &str,
    ) -> Result<Option<String>, Error> {
        let asked = self.0.lock().clone();
        if asked.len() <= TOLERATED {
            return Ok(None);
        }
        let ids = asked.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
        // After a restart or a failover, the same ids belong to sessions of other programs.
        let working = format!(
            "{settings}; SELECT id, state FROM information_schema.processlist \
             WHERE id IN ({ids}) AND id <> CONNECTION_ID() AND info LIKE '%distlock%'"
        );
        let working = match query(conn, &working).await {
            // A proxy may not have this table. That is no reason to stay away for good.
            Err(Error::Server(_)) => Vec::new(),
            result => result?,
        };
        let works = |id: &u64| working.iter().any(|row| row.number(0) == Some(*id));
        self.0.lock().retain(|id| works(id) || !asked.contains(id));
        let one_too_many = working.get(TOLERATED);
        Ok(one_too_many.map(|row| row.text(1).as_deref().unwrap_or("state unknown").to_owned()))
    }
}

/// One slow statement must not keep the client's other holds from being renewed.
const TOLERATED: usize = 1;
