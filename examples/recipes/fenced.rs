use distlock::distributed_lock;
use sqlx::PgPool;

use super::service::Error;

#[distributed_lock(key = "stock:lock:<sku_id>", fencing = true, max_waiters = 100, guard = held)]
pub async fn sell(db: &PgPool, sku_id: i64, order_id: &str) -> Result<bool, Error> {
    let (token, owner) = (held.fencing_token().await?.as_i64(), held.owner());

    // Stamp and read. From here on, the row refuses the writes of earlier holders.
    let stamp = "INSERT INTO stock (sku_id, items, fence, holder) VALUES ($1, 0, $2, $3)
        ON CONFLICT (sku_id) DO UPDATE SET fence = $2, holder = $3
        WHERE stock.fence < $2 OR (stock.fence = $2 AND stock.holder = $3) RETURNING items";
    let stamp = sqlx::query_scalar(stamp).bind(sku_id).bind(token).bind(owner);
    let items: i64 = stamp.fetch_optional(db).await?.ok_or(Error::Refused(sku_id))?;
    let order = sqlx::query("SELECT FROM orders WHERE id = $1 AND sku_id = $2");
    let is_retry = order.bind(order_id).bind(sku_id).fetch_optional(db).await?.is_some();
    if is_retry || items < 1 {
        return Ok(is_retry);
    }

    // Decide here. Then write and record the order, unless a later holder has stamped the row.
    let write = "WITH sale AS (
            UPDATE stock SET items = $4 WHERE sku_id = $1 AND fence = $2 AND holder = $3 RETURNING 1
        ) INSERT INTO orders SELECT $5, $1 FROM sale";
    let write = sqlx::query(write).bind(sku_id).bind(token).bind(owner).bind(items - 1);
    let is_written = write.bind(order_id).execute(db).await?.rows_affected() == 1;
    if is_written { Ok(true) } else { Err(Error::Refused(sku_id)) }
}
