use std::collections::BTreeMap;

use distlock::{distributed_lock, lock_key};
use sqlx::PgPool;

use super::service::Error;

/// The amount of each SKU. Sorted, so that all transactions lock their rows in one order.
pub type Cart = BTreeMap<i64, u32>;

#[distributed_lock(
    keys = cart.keys().map(|id| lock_key!("stock:lock:<id>")),
    on_lost = "signal",
    max_waiters = 100
)]
pub async fn sell(db: &PgPool, cart: &Cart, order_id: &str) -> Result<bool, Error> {
    // A return before the commit rolls back. A frozen process keeps its rows until the timeout.
    let mut tx = db.begin().await?;
    sqlx::query("SET LOCAL idle_in_transaction_session_timeout = '5s'").execute(&mut *tx).await?;
    for (&sku_id, &amount) in cart {
        let line = sqlx::query("INSERT INTO orders VALUES ($1, $2) ON CONFLICT DO NOTHING");
        if line.bind(order_id).bind(sku_id).execute(&mut *tx).await?.rows_affected() == 0 {
            continue; // A retry of a line that was sold.
        }
        let read = sqlx::query_scalar("SELECT items FROM stock WHERE sku_id = $1").bind(sku_id);
        let items: i64 = read.fetch_optional(&mut *tx).await?.unwrap_or(0);
        let left @ 0.. = items - i64::from(amount) else { return Ok(false) };
        let write = sqlx::query("UPDATE stock SET items = $3 WHERE sku_id = $1 AND items = $2");
        if write.bind(sku_id).bind(items).bind(left).execute(&mut *tx).await?.rows_affected() == 0 {
            return Err(Error::Refused(sku_id));
        }
    }
    tx.commit().await?;
    Ok(true)
}
