use std::collections::BTreeMap;

use axum::{Json, Router, extract::State, http::StatusCode, routing::post};
use distlock::{LockKey, distributed_lock, lock_key};
use sqlx::PgPool;

use super::service::Error;

/// The amount of each SKU. Sorted, so that all transactions lock their rows in one order.
type Cart = BTreeMap<i64, u32>;

pub fn routes(db: PgPool) -> Router {
    Router::new().route("/checkout", post(check_out)).with_state(db)
}

async fn check_out(State(db): State<PgPool>, Json(cart): Json<Cart>) -> Result<StatusCode, Error> {
    Ok(if sell(&db, &cart).await? { StatusCode::OK } else { StatusCode::CONFLICT })
}

fn key(sku_id: &i64) -> LockKey {
    lock_key!("stock:lock:<sku_id>")
}

// With "signal", a lost lock does not drop the body inside its transaction: the fence decides.
#[distributed_lock(keys = cart.keys().map(key), fencing = true, on_lost = "signal", guard = held)]
async fn sell(db: &PgPool, cart: &Cart) -> Result<bool, Error> {
    // Stamp and read every row. Each stamp commits at once.
    let stamp = "UPDATE stock SET fence = $2 WHERE sku_id = $1 AND fence <= $2 RETURNING items";
    let mut writes = Vec::new();
    for (sku_id, &amount) in cart {
        let token = held.fencing_token_of(key(sku_id)).await?.as_i64();
        let items = sqlx::query_scalar::<_, i64>(stamp).bind(sku_id).bind(token);
        let left = items.fetch_optional(db).await?.map(|items| items - i64::from(amount));
        let Some(left @ 0..) = left else { return Ok(false) };
        writes.push((sku_id, token, left));
    }

    // Write all rows or none. A frozen process keeps its row locks until the timeout.
    let mut transaction = db.begin().await?;
    let timeout = "SET LOCAL idle_in_transaction_session_timeout = '5s'";
    sqlx::query(timeout).execute(&mut *transaction).await?;
    let write = "UPDATE stock SET items = $3 WHERE sku_id = $1 AND fence = $2";
    for (sku_id, token, left) in writes {
        let written = sqlx::query(write).bind(sku_id).bind(token).bind(left);
        if written.execute(&mut *transaction).await?.rows_affected() == 0 {
            transaction.rollback().await?;
            return Ok(false);
        }
    }
    transaction.commit().await?;
    Ok(true)
}
