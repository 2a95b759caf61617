//! Locks in PostgreSQL: one database for all tests of a process.

use std::sync::{Arc, Once};
use std::time::Duration;

use async_trait::async_trait;
use distlock::settings::LockClientBuilder;
use tokio::runtime::Builder;

use super::super::postgres_server::{PostgresServer, query};
use super::{OtherStore, Store, patient};

#[derive(Debug)]
struct Database(Arc<PostgresServer>);

impl Store {
    pub fn postgres() -> Self {
        static TABLES: Once = Once::new();
        let database = Database(PostgresServer::shared());
        TABLES.call_once(|| {
            let client = database.builder().build().unwrap();
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(client.migrate()).unwrap();
        });
        Self::Other(Arc::new(database))
    }
}

impl Database {
    /// The first column of the first row.
    fn ask(&self, statement: &str) -> Option<String> {
        query(&self.0.url("postgres"), statement).first()?.get(0).map(ToOwned::to_owned)
    }
}

#[async_trait]
impl OtherStore for Database {
    fn builder(&self) -> LockClientBuilder {
        patient(self.0.url("postgres"))
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        self.ask(&format!("SELECT owner FROM distlock.inspect({})", bytes(key)))
    }

    async fn remove(&self, key: &str) {
        self.ask(&format!("DELETE FROM distlock.locks WHERE key = {}", bytes(key)));
    }

    async fn waiting(&self, key: &str) -> usize {
        let key = bytes(key);
        let count = self.ask(&format!("SELECT count(*) FROM distlock.places WHERE key = {key}"));
        count.unwrap().parse().unwrap()
    }

    async fn remaining(&self, key: &str) -> Option<Duration> {
        let statement = format!("SELECT remaining_ms FROM distlock.inspect({})", bytes(key));
        self.ask(&statement).map(|millis| Duration::from_millis(millis.parse().unwrap()))
    }

    async fn put_foreign(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let (key, owner) = (bytes(key), format!("convert_from({}, 'UTF8')", bytes(value)));
        let millis = ttl.expect("the test needs `foreign`, and does not say so").as_millis();
        self.ask(&format!(
            "INSERT INTO distlock.locks VALUES ({key}, {owner}, distlock.after({millis})) \
             ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires = excluded.expires"
        ));
    }
}

/// Encodes `text` as a `bytea` literal.
fn bytes(text: &str) -> String {
    let digits: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("'\\x{digits}'::bytea")
}
