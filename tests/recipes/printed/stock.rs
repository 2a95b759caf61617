use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::post};
use distlock::distributed_lock;
use sqlx::PgPool;

use super::service::Error;

pub fn routes(db: PgPool) -> Router {
    Router::new().route("/skus/{sku_id}/buy", post(buy)).with_state(db)
}

async fn buy(State(db): State<PgPool>, Path(sku_id): Path<i64>) -> Result<StatusCode, Error> {
    Ok(if sell(&db, sku_id).await? { StatusCode::OK } else { StatusCode::CONFLICT })
}

#[distributed_lock(key = "stock:lock:<sku_id>", fencing = true, guard = held)]
async fn sell(db: &PgPool, sku_id: i64) -> Result<bool, Error> {
    let token = held.fencing_token().await?.as_i64();

    // Stamp and read. From here on, the row refuses the writes of earlier holders.
    let stamp = "UPDATE stock SET fence = $2 WHERE sku_id = $1 AND fence <= $2 RETURNING items";
    let items = sqlx::query_scalar::<_, i64>(stamp).bind(sku_id).bind(token);
    let Some(items @ 1..) = items.fetch_optional(db).await? else { return Ok(false) };

    // Decide here. Then write, unless a later holder has stamped the row.
    let write = "UPDATE stock SET items = $3 WHERE sku_id = $1 AND fence = $2";
    let written = sqlx::query(write).bind(sku_id).bind(token).bind(items - 1).execute(db).await?;
    Ok(written.rows_affected() == 1)
}
