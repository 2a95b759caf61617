use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::post};
use distlock::distributed_lock;
use sqlx::PgPool;

use super::service::Error;

pub fn routes(db: PgPool) -> Router {
    let buy = async |State(db), Path((sku_id, order_id)): Path<(i64, String)>| {
        let status = |is_sold| if is_sold { StatusCode::OK } else { StatusCode::CONFLICT };
        sell(&db, sku_id, &order_id).await.map(status)
    };
    Router::new().route("/skus/{sku_id}/buy/{order_id}", post(buy)).with_state(db)
}

#[distributed_lock(key = "stock:lock:<sku_id>", max_waiters = 100)]
pub async fn sell(db: &PgPool, sku_id: i64, order_id: &str) -> Result<bool, Error> {
    let read = "SELECT items, EXISTS (SELECT FROM orders WHERE id = $2 AND sku_id = $1)
        FROM stock WHERE sku_id = $1";
    let row = sqlx::query_as::<_, (i64, bool)>(read).bind(sku_id).bind(order_id);
    let items = match row.fetch_optional(db).await? {
        Some((_, true)) => return Ok(true), // A retry of an order that was sold.
        Some((items @ 1.., _)) => items,
        _ => return Ok(false),
    };
    // Decide here. Then write and record the order, if the row still has what was read.
    let write = "WITH sale AS (UPDATE stock SET items = $4 WHERE sku_id = $1 AND items = $3
        RETURNING 1) INSERT INTO orders SELECT $2, $1 FROM sale";
    let write = sqlx::query(write).bind(sku_id).bind(order_id).bind(items).bind(items - 1);
    let is_written = write.execute(db).await?.rows_affected() == 1;
    if is_written { Ok(true) } else { Err(Error::Refused(sku_id)) }
}
