//! PostgreSQL behind the public trait `LockStore`, as a user would write it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use distlock::store::{BoxError, LockStore};
use futures_util::future::try_join_all;
use tokio_postgres::{Client, NoTls, Statement};

/// As many connections as the other SQL peers have, which are used in turn.
pub(super) struct PostgresStore {
    connections: Vec<Connection>,
    /// Relaxed: any connection will do.
    turn: AtomicUsize,
}

struct Connection {
    client: Client,
    take: Statement,
    renew: Statement,
    release: Statement,
    holder: Statement,
}

impl PostgresStore {
    pub(super) async fn open(url: &str) -> Result<Self, BoxError> {
        let connections = try_join_all((0..10).map(|_| Connection::open(url))).await?;
        Ok(Self { connections, turn: AtomicUsize::new(0) })
    }

    fn next(&self) -> &Connection {
        &self.connections[self.turn.fetch_add(1, Ordering::Relaxed) % self.connections.len()]
    }
}

impl LockStore for PostgresStore {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        let Connection { client, take, .. } = self.next();
        Ok(client.execute(take, &[&key, &owner, &lease.as_secs_f64()]).await? == 1)
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        let Connection { client, renew, .. } = self.next();
        Ok(client.execute(renew, &[&key, &owner, &lease.as_secs_f64()]).await? == 1)
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        let Connection { client, release, .. } = self.next();
        Ok(client.execute(release, &[&key, &owner, &keep.as_secs_f64()]).await? == 1)
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        let Connection { client, holder, .. } = self.next();
        let row = client.query_opt(holder, &[&key]).await?;
        Ok(row.map(|row| (row.get(0), Duration::from_secs_f64(row.get::<_, f64>(1).max(0.0)))))
    }
}

impl Connection {
    async fn open(url: &str) -> Result<Self, BoxError> {
        let (client, io) = tokio_postgres::connect(url, NoTls).await?;
        tokio::spawn(io);
        let end = "clock_timestamp() + make_interval(secs => $3)";
        let is_held = "key = $1 AND ends > clock_timestamp()";
        let statements = [
            format!(
                "INSERT INTO custom_locks AS held VALUES ($1, $2, {end}) ON CONFLICT (key)
                 DO UPDATE SET owner = $2, ends = {end} WHERE held.ends <= clock_timestamp()"
            ),
            format!(
                "UPDATE custom_locks SET ends = greatest(ends, {end}) WHERE {is_held} AND owner = $2"
            ),
            format!("UPDATE custom_locks SET ends = {end} WHERE {is_held} AND owner = $2"),
            format!(
                "SELECT owner, extract(epoch FROM ends - clock_timestamp())::float8
                 FROM custom_locks WHERE {is_held}"
            ),
        ];
        let [take, renew, release, holder] = statements.each_ref().map(|it| client.prepare(it));
        let (take, renew, release, holder) = tokio::try_join!(take, renew, release, holder)?;
        Ok(Self { client, take, renew, release, holder })
    }
}

pub(crate) const CREATE_RECORDS: &str =
    "CREATE TABLE custom_locks (key text PRIMARY KEY, owner text, ends timestamptz)";
