//! Wrong recipes, as people write them. Their routes begin with the name of their mistake.

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use distlock::{distributed_lock, lock_key};
use redis::AsyncCommands;
use sqlx::PgPool;
use testkit::unique_key;

use crate::instance::Bank;
use crate::printed::payment::Provider;
use crate::printed::service::Error;

pub(crate) fn routes(db: PgPool) -> Router {
    Router::new()
        .route("/lock-alone/skus/{sku_id}/buy/{order_id}", post(buy))
        .route("/no-stamp/skus/{sku_id}/buy/{order_id}", post(buy_with_the_token_in_the_write))
        .route("/no-owner/fenced/skus/{sku_id}/buy/{order_id}", post(buy_without_the_owner))
        .route("/lock-alone/checkout/{order_id}", post(check_out))
        .route("/lock-alone/skus/{sku_id}/revenue", get(revenue))
        .route("/lock-alone/orders/{order_id}/pay", post(pay))
        .with_state(db)
}

#[distributed_lock(key = "stock:lock:<sku_id>")]
async fn buy(
    State(db): State<PgPool>,
    Path((sku_id, _)): Path<(i64, String)>,
) -> Result<StatusCode, Error> {
    let items @ 1.. = items(&db, sku_id).await? else { return Ok(StatusCode::CONFLICT) };
    sqlx::query(WRITE).bind(sku_id).bind(items - 1).execute(&db).await?;
    Ok(StatusCode::OK)
}

#[distributed_lock(key = "stock:lock:<sku_id>", guard = held)]
async fn buy_with_the_token_in_the_write(
    State(db): State<PgPool>,
    Path((sku_id, _)): Path<(i64, String)>,
) -> Result<StatusCode, Error> {
    let token = held.fencing_token().await?.as_i64();
    let items @ 1.. = items(&db, sku_id).await? else { return Ok(StatusCode::CONFLICT) };
    let write = "UPDATE stock SET items = $2, fence = $3 WHERE sku_id = $1 AND fence <= $3";
    let written = sqlx::query(write).bind(sku_id).bind(items - 1).bind(token).execute(&db).await?;
    Ok(if written.rows_affected() == 1 { StatusCode::OK } else { StatusCode::CONFLICT })
}

#[distributed_lock(key = "stock:lock:<sku_id>", fencing = true, guard = held)]
async fn buy_without_the_owner(
    State(db): State<PgPool>,
    Path((sku_id, _)): Path<(i64, String)>,
) -> Result<StatusCode, Error> {
    let token = held.fencing_token().await?.as_i64();
    let stamp = "INSERT INTO stock (sku_id, items, fence) VALUES ($1, 0, $2) ON CONFLICT (sku_id)
        DO UPDATE SET fence = $2 WHERE stock.fence <= $2 RETURNING items";
    let read = sqlx::query_scalar(stamp).bind(sku_id).bind(token).fetch_optional(&db).await?;
    let items @ 1_i64.. = read.ok_or(Error::Refused(sku_id))? else {
        return Ok(StatusCode::CONFLICT);
    };
    let write = "UPDATE stock SET items = $2 WHERE sku_id = $1 AND fence = $3";
    let written = sqlx::query(write).bind(sku_id).bind(items - 1).bind(token).execute(&db).await?;
    if written.rows_affected() == 1 { Ok(StatusCode::OK) } else { Err(Error::Refused(sku_id)) }
}

#[distributed_lock(key = "stock:lock:<sku_id>")]
pub(crate) async fn sell_in_redis(db: &mut impl AsyncCommands, sku_id: i64) -> Result<bool, Error> {
    let key = format!("stock:{{{sku_id}}}");
    let items @ 1_i64.. = db.get(&key).await? else { return Ok(false) };
    // A script only so that it waits at the same gate as the recipe's write.
    let mut write = redis::cmd("EVAL");
    write.arg("redis.call('SET', KEYS[1], ARGV[1]) return 1").arg(1).arg(key).arg(items - 1);
    Ok(write.query_async(db).await?)
}

#[distributed_lock(keys = cart.keys().map(|sku_id| lock_key!("stock:lock:<sku_id>")))]
async fn check_out(
    State(db): State<PgPool>,
    Json(cart): Json<BTreeMap<i64, i64>>,
) -> Result<StatusCode, Error> {
    let mut writes = Vec::new();
    for (&sku_id, amount) in &cart {
        let left @ 0.. = items(&db, sku_id).await? - amount else {
            return Ok(StatusCode::CONFLICT);
        };
        writes.push((sku_id, left));
    }
    let mut transaction = db.begin().await?;
    for (sku_id, left) in writes {
        sqlx::query(WRITE).bind(sku_id).bind(left).execute(&mut *transaction).await?;
    }
    transaction.commit().await?;
    Ok(StatusCode::OK)
}

#[distributed_lock(key = "revenue:lock:<sku_id>")]
async fn revenue(State(db): State<PgPool>, Path(sku_id): Path<i64>) -> Result<Json<i64>, Error> {
    let cached = sqlx::query_scalar("SELECT cents FROM revenue WHERE sku_id = $1").bind(sku_id);
    if let Some(cents) = cached.fetch_optional(&db).await? {
        return Ok(Json(cents));
    }
    let slow = "SELECT sum(cents)::bigint FROM sales WHERE sku_id = $1";
    let cents: i64 = sqlx::query_scalar(slow).bind(sku_id).fetch_one(&db).await?;
    let store =
        "INSERT INTO revenue VALUES ($1, $2, now()) ON CONFLICT (sku_id) DO UPDATE SET cents = $2";
    sqlx::query(store).bind(sku_id).bind(cents).execute(&db).await?;
    Ok(Json(cents))
}

#[distributed_lock(key = "payment:lock:<order_id>")]
async fn pay(State(db): State<PgPool>, Path(order_id): Path<i64>) -> Result<String, Error> {
    let paid = sqlx::query_scalar("SELECT receipt FROM payments WHERE order_id = $1");
    if let Some(receipt) = paid.bind(order_id).fetch_optional(&db).await? {
        return Ok(receipt);
    }
    let receipt = Bank(db.clone()).charge(order_id, &unique_key("try")).await?;
    let write = "INSERT INTO payments (order_id, receipt) VALUES ($1, $2) ON CONFLICT DO NOTHING";
    sqlx::query(write).bind(order_id).bind(&receipt).execute(&db).await?;
    Ok(receipt)
}

async fn items(db: &PgPool, sku_id: i64) -> sqlx::Result<i64> {
    sqlx::query_scalar("SELECT items FROM stock WHERE sku_id = $1").bind(sku_id).fetch_one(db).await
}

const WRITE: &str = "UPDATE stock SET items = $2 WHERE sku_id = $1";
