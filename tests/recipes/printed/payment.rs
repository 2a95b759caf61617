use std::future::Future;

use axum::extract::{Path, State};
use axum::{Router, routing::post};
use distlock::distributed_lock;
use sqlx::PgPool;

use super::service::Error;

/// Your client of the payment provider.
pub trait Provider: Clone + Send + Sync + 'static {
    /// Returns a receipt. Send `key` as the idempotency key: the provider must answer a key that it
    /// has seen with the first receipt, and not charge again.
    fn charge(
        &self,
        order_id: i64,
        key: &str,
    ) -> impl Future<Output = Result<String, Error>> + Send;
}

pub fn routes<P: Provider>(db: PgPool, provider: P) -> Router {
    Router::new().route("/orders/{order_id}/pay", post(pay::<P>)).with_state((db, provider))
}

// The lock only keeps retries from reaching the provider side by side.
#[distributed_lock(key = "payment:lock:<order_id>")]
async fn pay<P: Provider>(
    State((db, provider)): State<(PgPool, P)>,
    Path(order_id): Path<i64>,
) -> Result<String, Error> {
    // One row for each order, committed before the provider is called: every try gets the same key.
    let insert = "INSERT INTO payments (order_id) VALUES ($1) ON CONFLICT DO NOTHING";
    sqlx::query(insert).bind(order_id).execute(&db).await?;
    let read = "SELECT key, receipt FROM payments WHERE order_id = $1";
    let (key, receipt): (String, _) = sqlx::query_as(read).bind(order_id).fetch_one(&db).await?;
    if let Some(receipt) = receipt {
        return Ok(receipt);
    }

    let receipt = provider.charge(order_id, &key).await?;
    let write = "UPDATE payments SET receipt = $2 WHERE order_id = $1";
    sqlx::query(write).bind(order_id).bind(&receipt).execute(&db).await?;
    Ok(receipt)
}
