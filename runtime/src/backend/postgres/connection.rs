//! A connection, and the calls that are sent on it.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::task::AbortHandle;
use tokio_postgres::{AsyncMessage, Client, Error, SimpleQueryRow};

use super::call::{Answer, Call, rows};
use super::config::PostgresConfig;
use super::dial::{self, Link, Reader};
use super::error::{explain, is_conflict, is_read_only, is_unprepared};
use super::messages;
use crate::backend::reporter::Reporter;
use crate::backend::{BoxFuture, StoreError, StoreErrorKind, StoreResult};
use crate::util::task;
use crate::util::timeout::{each_trip_within, within};

/// A connection to the server, or to a pooler.
pub(super) struct Connection {
    client: Client,
    config: Arc<PostgresConfig>,
    /// The `LISTEN` channel on which grants arrive. Empty if this connection does not listen.
    listens_to: Arc<str>,
    /// Whether the session has the prepared calls. Relaxed: this is only a hint.
    is_prepared: AtomicBool,
    /// The task that reads from the connection until it ends.
    reader: AbortHandle,
    /// Set by `close`, and never cleared. Relaxed: a stale read only leads to a failed request.
    closed: AtomicBool,
    /// The number of calls sent; `answered` is the number of the latest call with a reply. Replies
    /// arrive in order, so the two differ while a reply is outstanding. Relaxed: they are only
    /// compared with each other.
    sent: AtomicU64,
    answered: AtomicU64,
}

impl Connection {
    /// Opens a connection, which listens on `channel` if given.
    pub(super) async fn open(
        config: &Arc<PostgresConfig>,
        channel: Option<Arc<str>>,
        reporter: Reporter,
    ) -> StoreResult<Self> {
        let limit = config.connect_timeout;
        let opening = Box::pin(async {
            let Link { client, reader, listens, is_prepared } =
                dial::connect(config, channel.as_deref()).await?;
            let reader = task::spawn(Box::pin(read(Lost(reporter), reader)));
            let listens_to = channel.filter(|_| listens).unwrap_or_default();
            Ok(Self {
                client,
                config: Arc::clone(config),
                listens_to,
                is_prepared: AtomicBool::new(is_prepared),
                reader,
                closed: AtomicBool::new(false),
                sent: AtomicU64::new(0),
                answered: AtomicU64::new(0),
            })
        });
        each_trip_within(limit, pin!(opening)).await.unwrap_or_else(|| {
            let text = format!("no connection to postgres at {} within {limit:?}", config.name);
            Err(StoreError::new(StoreErrorKind::Unavailable, text))
        })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.closed.load(Ordering::Relaxed) && !self.client.is_closed()
    }

    pub(super) fn config(&self) -> &PostgresConfig {
        &self.config
    }

    pub(super) fn listens_to(&self) -> &str {
        &self.listens_to
    }

    pub(super) fn owes_an_answer(&self) -> bool {
        self.answered.load(Ordering::Relaxed) < self.sent.load(Ordering::Relaxed)
    }

    /// Closes the connection, which fails all pending requests.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        self.reader.abort();
    }

    /// Sends a call at the first poll, and reads its answer.
    pub(super) fn request<T: Send + 'static>(
        self: &Arc<Self>,
        call: Call,
        read: impl Fn(&Answer) -> Option<T> + Send + 'static,
    ) -> BoxFuture<StoreResult<T>> {
        let connection = Arc::clone(self);
        Box::pin(async move {
            let (name, limit) = (&connection.config.name, connection.config.response_timeout);
            let unavailable = |text| Err(StoreError::new(StoreErrorKind::Unavailable, text));
            let asking = pin!(connection.ask(&call));
            let Some(answer) = within(limit, asking).await else {
                connection.close();
                return unavailable(format!("postgres at {name} did not answer within {limit:?}"));
            };
            let answer = answer.map_err(|error| {
                if is_read_only(&error) {
                    // The next connection looks for the primary.
                    connection.close();
                }
                explain(&error, name)
            })?;
            match read(&answer) {
                Some(answer) => Ok(answer),
                None => unavailable(format!(
                    "postgres at {name} gave an answer to distlock.{} that is not understood: {answer:?}",
                    call.function
                )),
            }
        })
    }

    /// Sends a call. Retries at once after a row conflict, or if the prepared call is missing.
    async fn ask(&self, call: &Call) -> Result<Vec<SimpleQueryRow>, Error> {
        loop {
            let is_prepared = self.is_prepared.load(Ordering::Relaxed);
            let prepared = is_prepared.then(|| call.prepared_message()).flatten();
            let message = prepared.unwrap_or_else(|| call.message());
            let number = self.sent.fetch_add(1, Ordering::Relaxed) + 1;
            let answer = self.client.simple_query(&message).await;
            self.answered.fetch_max(number, Ordering::Relaxed);
            match answer {
                Err(error) if is_conflict(&error) => {}
                Err(error) if is_unprepared(&error) => {
                    self.is_prepared.store(false, Ordering::Relaxed);
                }
                answer => return Ok(rows(answer?)),
            }
        }
    }
}

/// Drives the connection, and passes notifications on. `lost` is the first parameter so that it is
/// dropped last, after the connection has closed.
async fn read(lost: Lost, mut reader: Reader) {
    while let Some(Ok(message)) = poll_fn(|cx| reader.poll_message(cx)).await {
        if let AsyncMessage::Notification(notification) = message {
            lost.0.tell(|events| messages::deliver(notification.payload(), events));
        }
    }
}

/// A guard that reports the connection as closed when the reader task ends, for whatever reason.
struct Lost(Reporter);

impl Drop for Lost {
    fn drop(&mut self) {
        self.0.closed();
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("config", &self.config)
            .field("is_open", &self.is_open())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Database;
    use super::*;
    use crate::backend::contract::{CLAIM, LEASE, lock};

    async fn open(database: &Database) -> Arc<Connection> {
        let config = Arc::new(database.config());
        Arc::new(Connection::open(&config, None, Reporter::default()).await.unwrap())
    }

    /// Acquires and releases a free lock.
    async fn lock_and_release(connection: &Arc<Connection>) {
        let lock = lock("k", "ours");
        for (function, time) in [("acquire", LEASE), ("release", CLAIM)] {
            let time = i64::try_from(time.as_millis()).unwrap();
            let call = Call::of(function, &lock).number(time);
            connection.request(call, |_| Some(())).await.unwrap();
        }
    }

    async fn prepared_calls(connection: &Connection) -> usize {
        let used = "SELECT FROM pg_prepared_statements WHERE generic_plans + custom_plans > 0";
        rows(connection.client.simple_query(used).await.unwrap()).len()
    }

    #[tokio::test]
    async fn calls_are_prepared_in_a_session_of_its_own_and_in_no_other() {
        let (direct, pooled) = (Database::new(), Database::pooled());
        for (database, prepared) in [(&direct, 2), (&pooled, 0)] {
            let connection = open(database).await;
            lock_and_release(&connection).await;
            assert_eq!(prepared_calls(&connection).await, prepared);
        }
    }

    #[tokio::test]
    async fn session_that_has_forgotten_the_prepared_calls_is_asked_without_them() {
        let database = Database::new();
        let connection = open(&database).await;
        connection.client.batch_execute("DEALLOCATE ALL").await.unwrap();
        lock_and_release(&connection).await;
    }
}
