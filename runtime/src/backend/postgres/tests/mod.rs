//! Tests specific to PostgreSQL, and the separate database that each test gets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use testkit::{PostgresServer, postgres_query as query, try_postgres_query as try_query};
use tokio_postgres::NoTls;

use super::call::owner;
use super::{PostgresBackend, PostgresConfig, migrate};
use crate::backend::Backend;
use crate::backend::contract::{CLAIM, Contender, TestStore};
use crate::backend::toolkit::settings::ConnectionSettings;
use crate::backend::toolkit::url::StoreUrl;

mod groups;
mod locked_rows;
mod permissions;
mod replies;
mod rows;
mod sessions;
mod urls;
#[cfg(target_os = "linux")]
mod without_tls;

/// A database on a server that the tests of this process share.
pub(crate) struct Database {
    url: String,
    /// The URL that clients use, if they connect through a pooler.
    pooled_url: Option<String>,
    server: Arc<PostgresServer>,
}

impl Database {
    pub(crate) fn new() -> Self {
        Self::on(PostgresServer::shared(), "")
    }

    /// A database behind a pooler that gives each transaction another session.
    pub(crate) fn pooled() -> Self {
        let mut database = Self::new();
        database.pooled_url = Some(PostgresServer::pooled_url(database.name()));
        database
    }

    fn name(&self) -> &str {
        self.url.rsplit('/').next().unwrap()
    }

    pub(super) fn config(&self) -> PostgresConfig {
        patient(self.pooled_url.as_ref().unwrap_or(&self.url))
    }

    /// A new database with `options` of `CREATE DATABASE`, and with the tables.
    fn on(server: Arc<PostgresServer>, options: &str) -> Self {
        let database = Self::empty(server, options);
        query(&database.url, &migrate::statements());
        database
    }

    fn empty(server: Arc<PostgresServer>, options: &str) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("test_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        query(&server.url("postgres"), &format!("CREATE DATABASE {name} {options}"));
        let url = server.url(&name);
        Self { url, pooled_url: None, server }
    }
}

impl Drop for Database {
    /// Frees the megabytes that each database takes, since the server's folder is in memory.
    fn drop(&mut self) {
        let statement = format!("DROP DATABASE {} WITH (FORCE)", self.name());
        // This fails on a server that a test has demoted, whose whole folder goes with it.
        let _ = try_query(&self.server.url("postgres"), &statement);
    }
}

impl TestStore for Database {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(PostgresBackend::new(self.config()))
    }

    fn get(&self, key: &str) -> Option<String> {
        let key: String = key.bytes().map(|byte| format!("{byte:02x}")).collect();
        let statement = format!("SELECT owner FROM distlock.inspect('\\x{key}')");
        query(&self.url, &statement)[0].get(0).map(|text| owner(text).into_owned())
    }

    fn is_empty(&self) -> bool {
        let live = "SELECT FROM distlock.locks WHERE expires > now() UNION ALL \
                    SELECT FROM distlock.places WHERE expires > now()";
        query(&self.url, live).is_empty()
    }

    fn listeners(&self) -> Option<usize> {
        let listening = "SELECT count(*) FROM pg_stat_activity \
                         WHERE datname = current_database() AND application_name = 'distlock listener'";
        query(&self.url, listening)[0].get(0)?.parse().ok()
    }
}

/// Opens a plain session on the calling runtime.
async fn session(url: &str) -> tokio_postgres::Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

fn parsed(url: &str) -> Result<PostgresConfig, String> {
    PostgresConfig::from_url(&mut StoreUrl::parse(url).unwrap(), &ConnectionSettings::default())
}

/// The settings of `url`, with timeouts and a time to confirm grants that are longer than the
/// busiest machine needs.
fn patient(url: &str) -> PostgresConfig {
    let (config, timeout) = (parsed(url).unwrap(), Duration::from_secs(20));
    let settings =
        ConnectionSettings { claim: CLAIM, ..ConnectionSettings::with_timeouts(timeout) };
    PostgresConfig { settings, ..config }
}
