//! Creates the tables and functions.

use std::pin::pin;
use std::time::Duration;

use super::call::{rows, text};
use super::config::PostgresConfig;
use super::dial::{self, Link};
use super::error::explain;
use crate::backend::{StoreError, StoreErrorKind, StoreResult};
use crate::util::timeout::within;

/// Creates or updates the tables and functions in one transaction.
pub(super) async fn migrate(config: &PostgresConfig) -> StoreResult<()> {
    let limit = config.connect_timeout + MIGRATES_WITHIN;
    let migrating = async {
        let Link { client, mut reader, .. } = dial::connect(config, None).await?;
        let making = async {
            // Check the version first, so that an up-to-date schema needs no `CREATE` right.
            let version = client.simple_query("SELECT distlock.version()").await.map(rows);
            // In a rolling upgrade, a newer client may have migrated already.
            if version.ok().and_then(|answer| text(&answer, 0)?.parse().ok()) >= Some(VERSION) {
                return Ok(());
            }
            match client.batch_execute(&statements()).await {
                Err(error) if error.code().is_some_and(|code| code.code() == IS_NEWER) => Ok(()),
                outcome => outcome,
            }
        };
        dial::drive(&mut reader, making).await.map_err(|error| explain(&error, &config.name))
    };
    within(limit, pin!(migrating)).await.unwrap_or_else(|| {
        let text =
            format!("postgres at {} did not create the tables within {limit:?}", config.name);
        Err(StoreError::new(StoreErrorKind::Unavailable, text))
    })
}

/// The whole migration as one message. An advisory lock serializes concurrent migrations.
pub(super) fn statements() -> String {
    let turn = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; \
                SELECT pg_catalog.pg_advisory_xact_lock(1684632686, 0);";
    // A newer client may have migrated since the version was checked.
    let guard = format!(
        "DO $$ BEGIN
           IF EXISTS (SELECT FROM pg_catalog.pg_proc JOIN pg_catalog.pg_namespace n ON n.oid = pronamespace
                      WHERE nspname = 'distlock' AND proname = 'version') THEN
             IF distlock.version() > {VERSION} THEN RAISE SQLSTATE '{IS_NEWER}'; END IF;
           END IF;
         END $$;"
    );
    format!("{turn}\n{guard}\n{}\nCOMMIT;", FILES.concat())
}

const FILES: [&str; 7] = [
    include_str!("sql/1_tables.sql"),
    include_str!("sql/2_helpers.sql"),
    include_str!("sql/3_lock.sql"),
    include_str!("sql/4_group_helpers.sql"),
    include_str!("sql/4_groups.sql"),
    include_str!("sql/5_admin.sql"),
    include_str!("sql/6_rights.sql"),
];

/// The result of `distlock.version()` once all `FILES` have run.
const VERSION: u32 = 2;

/// The SQLSTATE with which the migration stops at a schema of a later version.
const IS_NEWER: &str = "LK001";

/// The migration timeout. It allows for waiting behind other instances that migrate.
const MIGRATES_WITHIN: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_file_tells_the_version() {
        assert!(FILES[6].contains(&format!("AS $$ SELECT {VERSION}; $$")));
    }
}
