//! Four ways to sell one item of an article whose row says how many there are.

use std::time::Duration;

use distlock::distributed_lock;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error};

use crate::Result;

/// How an attempt to sell ended.
pub(crate) enum Sale {
    /// Another caller wrote first, or held the lock for too long: try again.
    Repeat,
    Sold,
    SoldOut,
}

/// The statement checks and writes in one step, so there is nothing to lock. The best way wherever the new value
/// follows from the old one.
async fn conditional_update(database: &Client, sku_id: i64) -> Result<Sale> {
    work().await;
    let sql = "UPDATE distlock_example.stock SET items = items - 1 WHERE sku_id = $1 AND items > 0";
    let rows = database.execute_typed(sql, &numbers(&[sku_id])).await?;
    Ok(if rows == 1 { Sale::Sold } else { Sale::SoldOut })
}

/// Reads, works, and writes only if nobody wrote meanwhile. Good where that is rare, as when a person edits a form:
/// nothing is locked for as long as the work takes. Where many want one row, most of the work is done in vain.
async fn version_column(database: &Client, sku_id: i64) -> Result<Sale> {
    let sql = "SELECT items, version FROM distlock_example.stock WHERE sku_id = $1";
    let row = database.query_typed_one(sql, &numbers(&[sku_id])).await?;
    let (items, version): (i64, i64) = (row.get(0), row.get(1));
    if items == 0 {
        return Ok(Sale::SoldOut);
    }
    work().await;
    let sql = "UPDATE distlock_example.stock SET items = $2, version = version + 1 \
               WHERE sku_id = $1 AND version = $3";
    let rows = database.execute_typed(sql, &numbers(&[sku_id, items - 1, version])).await?;
    Ok(if rows == 1 { Sale::Sold } else { Sale::Repeat })
}

/// The database lets one transaction at a time lock the row. Good for short work that needs the old
/// value; each waiting caller occupies a connection.
async fn row_lock(database: &mut Client, sku_id: i64) -> Result<Sale> {
    let transaction = database.transaction().await?;
    // Without this timeout, one stuck transaction would block all others for ever.
    transaction.batch_execute("SET LOCAL lock_timeout = '5s'").await?;
    let sql = "SELECT items FROM distlock_example.stock WHERE sku_id = $1 FOR UPDATE";
    let row = match transaction.query_typed_one(sql, &numbers(&[sku_id])).await {
        Err(error) if is_timeout(&error) => return Ok(Sale::Repeat),
        row => row?,
    };
    let items: i64 = row.get(0);
    if items == 0 {
        return Ok(Sale::SoldOut);
    }
    work().await;
    let sql = "UPDATE distlock_example.stock SET items = $2 WHERE sku_id = $1";
    transaction.execute_typed(sql, &numbers(&[sku_id, items - 1])).await?;
    transaction.commit().await?;
    Ok(Sale::Sold)
}

/// One caller at a time, for work that no transaction covers, such as a file or a call to another
/// service. The caller occupies no connection while it waits or works. The row is stamped with the
/// fencing token and the owner before it is read, and then accepts only a write that has both.
#[distributed_lock(key = "stock:lock:<sku_id>", wait = "30s", fencing = true, guard = held)]
async fn distributed(database: &Client, sku_id: i64) -> Result<Sale> {
    let (token, owner) = (held.fencing_token().await?.as_i64(), held.owner());
    let mut values: Vec<(&(dyn ToSql + Sync), Type)> =
        vec![(&sku_id, Type::INT8), (&token, Type::INT8), (&owner, Type::TEXT)];
    let sql = "UPDATE distlock_example.stock SET fence = $2, holder = $3 \
               WHERE sku_id = $1 AND (fence < $2 OR (fence = $2 AND holder = $3)) RETURNING items";
    let Some(row) = database.query_typed_opt(sql, &values).await? else {
        return Ok(Sale::Repeat);
    };
    let items: i64 = row.get(0);
    if items == 0 {
        return Ok(Sale::SoldOut);
    }
    work().await;
    let left = items - 1;
    values.push((&left, Type::INT8));
    let sql = "UPDATE distlock_example.stock SET items = $4 \
               WHERE sku_id = $1 AND fence = $2 AND holder = $3";
    let rows = database.execute_typed(sql, &values).await?;
    Ok(if rows == 1 { Sale::Sold } else { Sale::Repeat })
}

/// Simulates the part of a sale that happens outside the database.
async fn work() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Adds types to the parameters, which saves the two round trips for preparing a statement.
fn numbers<const N: usize>(values: &[i64; N]) -> [(&(dyn ToSql + Sync), Type); N] {
    values.each_ref().map(|value| (value as _, Type::INT8))
}

fn is_timeout(error: &Error) -> bool {
    error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    ConditionalUpdate,
    VersionColumn,
    RowLock,
    DistributedLock,
}

impl Strategy {
    pub(crate) const ALL: [Self; 4] =
        [Self::ConditionalUpdate, Self::VersionColumn, Self::RowLock, Self::DistributedLock];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ConditionalUpdate => "conditional update",
            Self::VersionColumn => "version column",
            Self::RowLock => "row lock",
            Self::DistributedLock => "distributed lock",
        }
    }

    pub(crate) fn is_for(self) -> &'static str {
        match self {
            Self::ConditionalUpdate => "a new value that follows from the old one",
            Self::VersionColumn => "long work on a row with little contention",
            Self::RowLock => "short work on a row with much contention",
            Self::DistributedLock => "work that no transaction covers",
        }
    }

    pub(crate) async fn sell(self, database: &mut Client, sku_id: i64) -> Result<Sale> {
        match self {
            Self::ConditionalUpdate => conditional_update(database, sku_id).await,
            Self::VersionColumn => version_column(database, sku_id).await,
            Self::RowLock => row_lock(database, sku_id).await,
            Self::DistributedLock => distributed(database, sku_id).await,
        }
    }
}
