//! Locks in MariaDB: one database for all tests of this process.

use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use distlock::settings::LockClientBuilder;
use tokio::runtime::Builder;

use super::super::mariadb::{MariadbServer, Rows, run};
use super::{OtherStore, Store, patient};

/// The URL of a database with the tables of distlock.
#[derive(Debug)]
struct Database(&'static str);

impl Store {
    pub fn mysql() -> Self {
        Self::Other(Arc::new(Database(mysql_url())))
    }
}

/// The URL of the database.
pub fn mysql_url() -> &'static str {
    static URL: LazyLock<String> = LazyLock::new(|| {
        let server = MariadbServer::shared();
        run(&server.url("mysql"), "CREATE DATABASE locks");
        let url = server.url("locks");
        let client = patient(&url).build().unwrap();
        // On a thread of its own, since the caller may be on a runtime.
        let migrating = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(client.migrate())
        });
        migrating.join().unwrap().unwrap();
        url
    });
    &URL
}

impl Database {
    /// Columns of the lock that is held under `key`.
    fn held(&self, columns: &str, key: &str) -> Rows {
        let key = literal(key);
        let held = "owner <> '' AND expires > UTC_TIMESTAMP(6)";
        run(self.0, &format!("SELECT {columns} FROM distlock_locks WHERE name = {key} AND {held}"))
    }
}

#[async_trait]
impl OtherStore for Database {
    fn builder(&self) -> LockClientBuilder {
        patient(self.0)
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        self.held("owner", key).pop()?.remove(0)
    }

    async fn remove(&self, key: &str) {
        run(self.0, &format!("DELETE FROM distlock_locks WHERE name = {}", literal(key)));
    }

    /// Returns 1 if the statement log shows an acquire by an owner other than the holder. The
    /// database does not record waiters.
    async fn waiting(&self, key: &str) -> usize {
        let holder = self.owner_of(key).await.unwrap_or_default();
        let (key, holder) = (literal(key), literal(&holder));
        // What precedes the owner in a single acquire, and in one that shares a commit.
        let asks = [format!("VALUES ({key}, "), format!("{key} wanted, ")];
        let statements = MariadbServer::shared().statements();
        let mut owners = asks.iter().flat_map(|ask| statements.split(ask).skip(1));
        usize::from(owners.any(|owner| !owner.starts_with(&*holder)))
    }

    async fn remaining(&self, key: &str) -> Option<Duration> {
        let left = "TIMESTAMPDIFF(MICROSECOND, UTC_TIMESTAMP(6), expires)";
        let micros = self.held(left, key).pop()?.remove(0)?;
        Some(Duration::from_micros(micros.parse().unwrap()))
    }

    async fn put_foreign(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let ttl = ttl.expect("every row is a lock, which has a time").as_micros();
        let (key, value) = (literal(key), literal(value));
        let ends = format!("UTC_TIMESTAMP(6) + INTERVAL {ttl} MICROSECOND");
        run(self.0, &format!("REPLACE INTO distlock_locks VALUES ({key}, {value}, 0, {ends})"));
    }
}

fn literal(text: &str) -> String {
    let digits: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("x'{digits}'")
}
