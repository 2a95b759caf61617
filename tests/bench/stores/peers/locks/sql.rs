//! Hand-written locks on PostgreSQL and MariaDB. Each statement takes one round trip.

use std::time::Duration;

use futures_util::future::join_all;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};
use tokio::time::sleep;
use tokio_postgres::{NoTls, SimpleQueryMessage};

/// A connection pool that spends no round trip on checking or resetting a connection.
pub(crate) struct Pool {
    connections: Vec<Mutex<Connection>>,
    idle: Semaphore,
}

struct Borrowed<'a> {
    /// Declared first, so that the connection is free before the permit is.
    connection: MutexGuard<'a, Connection>,
    _permit: SemaphorePermit<'a>,
}

enum Connection {
    Postgres(tokio_postgres::Client),
    Mysql(Conn),
}

impl Pool {
    pub(super) async fn postgres(url: &str) -> Self {
        let connect = async |_| {
            let (client, io) = tokio_postgres::connect(url, NoTls).await.expect("the store runs");
            tokio::spawn(io);
            Connection::Postgres(client)
        };
        Self::of(join_all((0..POOL_SIZE).map(connect)).await)
    }

    pub(super) async fn mysql(url: &str) -> Self {
        let connect = async |_| {
            let options = OptsBuilder::from_opts(Opts::from_url(url).expect("our own URL"));
            // The server's Unix socket would bypass the proxy.
            Connection::Mysql(
                Conn::new(options.prefer_socket(false)).await.expect("the store runs"),
            )
        };
        Self::of(join_all((0..POOL_SIZE).map(connect)).await)
    }

    /// Locks by inserting a row under a unique index, and polls while that row exists. To be as cheap
    /// as possible, the row has no owner and never expires.
    pub(super) async fn with_row<T>(&self, key: i64, section: impl Future<Output = T>) -> T {
        while !self.borrow().await.connection.insert(key).await {
            sleep(POLL_INTERVAL).await;
        }
        let output = section.await;
        let delete = format!("DELETE FROM peer_locks WHERE id = {key}");
        assert_eq!(self.borrow().await.connection.execute(&delete).await, 1);
        output
    }

    /// Takes the server's own lock, which occupies a connection while it is awaited or held.
    pub(super) async fn with_session_lock<T>(
        &self,
        key: i64,
        section: impl Future<Output = T>,
    ) -> T {
        let mut borrowed = self.borrow().await;
        let (acquire, release) = match *borrowed.connection {
            Connection::Postgres(_) => (
                format!("SELECT pg_advisory_lock({key})"),
                format!("SELECT pg_advisory_unlock({key})"),
            ),
            Connection::Mysql(_) => {
                (format!("SELECT GET_LOCK('{key}', 600)"), format!("SELECT RELEASE_LOCK('{key}')"))
            }
        };
        borrowed.connection.execute(&acquire).await;
        let output = section.await;
        borrowed.connection.execute(&release).await;
        output
    }

    fn of(connections: Vec<Connection>) -> Self {
        let idle = Semaphore::new(connections.len());
        Self { connections: connections.into_iter().map(Mutex::new).collect(), idle }
    }

    async fn borrow(&self) -> Borrowed<'_> {
        let permit = self.idle.acquire().await.expect("it is never closed");
        // One connection is free at every instant, but a single pass can miss it.
        let free = self.connections.iter().cycle().find_map(|it| it.try_lock().ok());
        Borrowed { connection: free.expect("the pool is not empty"), _permit: permit }
    }
}

impl Connection {
    /// Returns `false` if the row exists already.
    async fn insert(&mut self, key: i64) -> bool {
        let insert = match self {
            Self::Postgres(_) => {
                format!("INSERT INTO peer_locks VALUES ({key}) ON CONFLICT DO NOTHING")
            }
            Self::Mysql(_) => format!("INSERT IGNORE INTO peer_locks VALUES ({key})"),
        };
        self.execute(&insert).await == 1
    }

    /// Returns the number of affected rows.
    async fn execute(&mut self, statement: &str) -> u64 {
        match self {
            Self::Postgres(client) => {
                match client.simple_query(statement).await.expect("the store runs").pop() {
                    Some(SimpleQueryMessage::CommandComplete(rows)) => rows,
                    other => panic!("{statement} ended with {other:?}"),
                }
            }
            Self::Mysql(connection) => loop {
                match connection.query_drop(statement).await {
                    Ok(()) => break connection.affected_rows(),
                    // Inserts that have waited for the same deleted row deadlock with each other.
                    Err(mysql_async::Error::Server(error)) if error.code == DEADLOCK => {}
                    Err(error) => panic!("{statement} failed: {error}"),
                }
            },
        }
    }
}

pub(crate) const CREATE_TABLE: &str = "CREATE TABLE peer_locks (id BIGINT PRIMARY KEY)";

const POOL_SIZE: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const DEADLOCK: u16 = 1213;
