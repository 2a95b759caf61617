//! Creates the tables.

use std::pin::pin;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::config::MysqlConfig;
use super::connection::connect;
use super::error::{explain, is_conflict};
use crate::backend::{StoreError, StoreErrorKind, StoreResult};
use crate::util::timeout::within;

/// Creates the tables unless they exist.
pub(super) async fn migrate(config: &MysqlConfig) -> StoreResult<()> {
    let limit = config.connect_timeout + MIGRATES_WITHIN;
    let migrating = async {
        let mut conn = connect(config).await?;
        make_tables(&mut conn).await
    };
    let Some(outcome) = within(limit, pin!(migrating)).await else {
        let text =
            format!("the database at {} did not create the tables within {limit:?}", config.name);
        return Err(StoreError::new(StoreErrorKind::Unavailable, text));
    };
    outcome.map_err(|error| explain(&error, &config.name))
}

async fn make_tables(conn: &mut Conn) -> Result<(), Error> {
    // Check first, so that existing tables need no `CREATE` right.
    let counter = conn.query_first::<u64, _>("SELECT last FROM distlock_tokens WHERE id = 1");
    if let Ok(Some(_)) = counter.await
        && conn.query_drop("SELECT request FROM distlock_locks LIMIT 1").await.is_ok()
    {
        return Ok(());
    }
    loop {
        match conn.query_drop(TABLES).await {
            // Another instance is migrating at the same time: retry.
            Err(Error::Server(error)) if is_conflict(&error) => {}
            outcome => return outcome,
        }
    }
}

const TABLES: &str = include_str!("tables.sql");

/// The migration timeout. It allows for waiting behind other instances that migrate.
const MIGRATES_WITHIN: Duration = Duration::from_secs(30);
