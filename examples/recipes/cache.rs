use axum::extract::{Path, State};
use axum::{Json, Router, routing::get};
use distlock::distributed_lock;
use sqlx::PgPool;

use super::service::Error;

pub fn routes(db: PgPool) -> Router {
    Router::new().route("/skus/{sku_id}/revenue", get(revenue)).with_state(db)
}

async fn revenue(State(db): State<PgPool>, Path(sku_id): Path<i64>) -> Result<Json<i64>, Error> {
    // A hit takes no lock.
    if let Some(cents) = cached(&db, sku_id).await? {
        return Ok(Json(cents));
    }
    if let Some(cents) = try_refill(&db, sku_id).await? {
        return Ok(Json(cents));
    }
    wait_for_refill(sku_id).await?;
    match cached(&db, sku_id).await? {
        Some(cents) => Ok(Json(cents)),
        None => refill_in_turn(&db, sku_id).await.map(Json), // That refill has failed.
    }
}

#[distributed_lock(key = "revenue:lock:<sku_id>", wait = "0s", if_busy = Ok(None))]
async fn try_refill(db: &PgPool, sku_id: i64) -> Result<Option<i64>, Error> {
    refill(db, sku_id).await.map(Some)
}

// All waiters get this read lock together. An exclusive lock would let them leave only one by one.
#[distributed_lock(key = "revenue:lock:<sku_id>", shared = true, wait = "15s")]
async fn wait_for_refill(sku_id: i64) -> Result<(), Error> {
    Ok(())
}

#[distributed_lock(key = "revenue:lock:<sku_id>", wait = "15s")]
async fn refill_in_turn(db: &PgPool, sku_id: i64) -> Result<i64, Error> {
    refill(db, sku_id).await
}

async fn cached(db: &PgPool, sku_id: i64) -> sqlx::Result<Option<i64>> {
    let fresh = "SELECT cents FROM revenue WHERE sku_id = $1 AND as_of > now() - interval '10 min'";
    sqlx::query_scalar(fresh).bind(sku_id).fetch_optional(db).await
}

async fn refill(db: &PgPool, sku_id: i64) -> Result<i64, Error> {
    // The previous holder may have filled the cache since this request looked.
    if let Some(cents) = cached(db, sku_id).await? {
        return Ok(cents);
    }
    let slow = "SELECT coalesce(sum(cents), 0)::bigint, now()::text FROM sales WHERE sku_id = $1";
    let (cents, as_of): (i64, String) = sqlx::query_as(slow).bind(sku_id).fetch_one(db).await?;

    // A value that arrives late does not replace a newer one.
    let store = "INSERT INTO revenue VALUES ($1, $2, $3::timestamptz) ON CONFLICT (sku_id)
        DO UPDATE SET cents = $2, as_of = excluded.as_of WHERE revenue.as_of < excluded.as_of";
    sqlx::query(store).bind(sku_id).bind(cents).bind(as_of).execute(db).await?;
    Ok(cents)
}
