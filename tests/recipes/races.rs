//! The recipes and their controls, raced on PostgreSQL. The module `seats` has its own races.

use std::time::Instant;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use distlock::testing::{RaceError, Round, race, race_rounds};
use distlock::{LockClient, distributed_lock};
use redis::AsyncCommands;
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use testkit::http;
use tower::ServiceExt;

use crate::database::{Cable, Database};
use crate::instance::{LONG, redis_connection, routes};
use crate::printed::service::{Error, with_layers};
use crate::printed::{fenced, stock};
use crate::redis_data;
use crate::trial::Work::{self, Cache, Cart, Fenced, Payment, RedisStock, Stock};

include!("../../examples/recipes/tcp_proxy.rs");

macro_rules! races {
    ($($name:ident: $work:expr, $prefix:literal;)+) => {$(
        #[tokio::test]
        async fn $name() {
            expect($prefix.is_empty(), play($work, $prefix)).await;
        }
    )+};
}

races! {
    stock_passes: Stock, "";
    stock_with_a_token_passes: Fenced, "";
    stock_in_redis_passes: RedisStock, "";
    cart_passes: Cart, "";
    cache_passes: Cache, "";
    payment_passes: Payment, "";
    control_stock_fails: Stock, "/lock-alone";
    control_token_in_the_write_fails: Stock, "/no-stamp";
    control_stock_in_redis_fails: RedisStock, "/lock-alone";
    control_cart_fails: Cart, "/lock-alone";
    control_cache_fails: Cache, "/lock-alone";
    control_payment_fails: Payment, "/lock-alone";
}

/// A race tries no equal tokens, as the documentation of `race_rounds` warns.
#[tokio::test]
async fn control_without_the_owner_passes() {
    expect(true, play(Fenced, "/no-owner")).await;
}

#[tokio::test]
async fn last_item_is_sold_once() {
    let db = test_database().await;

    let ann = async |_| stock::sell(&db, 2, "ann").await;
    let bob = async |_| stock::sell(&db, 2, "bob").await;
    let check = async |_, _| assert_eq!(number(&db, "SELECT count(*) FROM orders").await, 1);
    expect(true, race_rounds(Round::ALL, async || reset(&db).await, ann, bob, check)).await;
}

#[tokio::test]
async fn row_lock_passes_though_the_calls_block_each_other() {
    #[distributed_lock(key = "stock:lock:2", on_lost = "signal")]
    async fn sell(db: &PgPool) -> Result<(), Error> {
        let mut tx = db.begin().await?;
        let read = sqlx::query_scalar("SELECT items FROM stock WHERE sku_id = 2 FOR UPDATE");
        let items @ 1_i64.. = read.fetch_one(&mut *tx).await? else { return Ok(()) };
        let write = sqlx::query("UPDATE stock SET items = $1 WHERE sku_id = 2");
        write.bind(items - 1).execute(&mut *tx).await?;
        Ok(tx.commit().await?)
    }
    let db = test_database().await;

    let buy = async |_| sell(&db).await;
    let check = async |_, _| assert_eq!(number(&db, SOLD).await, 1);
    expect(true, race_rounds(Round::ALL, async || reset(&db).await, buy, buy, check)).await;
}

#[tokio::test]
async fn control_on_one_connection_fails_without_a_relay() {
    #[distributed_lock(key = "stock:lock:<sku_id>")]
    async fn sell(db: &PgPool, sku_id: i64, order_id: &str) -> Result<bool, Error> {
        let db = &mut *db.acquire().await?;
        let read = sqlx::query_scalar("SELECT items FROM stock WHERE sku_id = $1").bind(sku_id);
        let items @ 1_i64.. = read.fetch_one(&mut *db).await? else { return Ok(false) };
        let write = "WITH sale AS (UPDATE stock SET items = $2 WHERE sku_id = $1)
            INSERT INTO orders VALUES ($3, $1)";
        sqlx::query(write).bind(sku_id).bind(items - 1).bind(order_id).execute(db).await?;
        Ok(true)
    }
    let db = Database::create().await.pool().await;

    let (ann, bob) = (async |_| sell(&db, 2, "ann").await, async |_| sell(&db, 2, "bob").await);
    let check = async |_, _| assert_eq!(number(&db, "SELECT count(*) FROM orders").await, 1);
    expect(false, race(async || reset(&db).await, ann, bob, check)).await;
}

#[tokio::test]
async fn control_that_deletes_a_refused_order_fails_when_it_is_stopped() {
    #[distributed_lock(key = "stock:lock:2")]
    async fn sell(db: &PgPool, order_id: &str) -> Result<(), Error> {
        sqlx::query("INSERT INTO orders VALUES ($1, 2)").bind(order_id).execute(db).await?;
        let write = sqlx::query("UPDATE stock SET items = 0 WHERE sku_id = 2 AND items = 1");
        if write.execute(db).await?.rows_affected() == 0 {
            sqlx::query("DELETE FROM orders WHERE id = $1").bind(order_id).execute(db).await?;
        }
        Ok(())
    }
    let db = test_database().await;

    let (ann, bob) = (async |_| sell(&db, "ann").await, async |_| sell(&db, "bob").await);
    let check = async |_, _| assert_eq!(number(&db, "SELECT count(*) FROM orders").await, 1);
    let set_up = async || reset(&db).await;
    expect(false, race_rounds(&[Round::BodyStopped], set_up, ann, bob, check)).await;
}

#[tokio::test]
async fn only_a_compared_write_survives_a_restock_without_the_lock() {
    let db = test_database().await;
    let set_up = async || reset(&db).await;
    let restock = async |_| run(&db, "UPDATE stock SET items = items + 5 WHERE sku_id = 2").await;
    let check = async |sold: Result<bool, Error>, ()| {
        let items = number(&db, "SELECT items FROM stock WHERE sku_id = 2").await;
        assert_eq!(items + i64::from(sold.is_ok()), 6);
    };

    expect(true, race(set_up, async |_| stock::sell(&db, 2, "a").await, restock, check)).await;
    expect(false, race(set_up, async |_| fenced::sell(&db, 2, "a").await, restock, check)).await;
}

#[tokio::test]
async fn retry_beside_its_first_try_buys_once() {
    let db = test_database().await;
    let set_up = async || {
        reset(&db).await;
        run(&db, "UPDATE stock SET items = 9; DELETE FROM sold").await;
    };
    let buy = async |_| stock::sell(&db, 2, "a").await.ok();
    let check = async |first, retry| {
        assert!(first != Some(false) && retry != Some(false), "told that it is sold out");
        assert_eq!(number(&db, SOLD).await, 1);
    };

    expect(true, race_rounds(Round::ALL, set_up, buy, buy, check)).await;
}

#[tokio::test]
async fn only_an_upsert_protects_a_row_that_is_new() {
    #[distributed_lock(key = "stock:lock:9", fencing = true, guard = held)]
    async fn restock(db: &PgPool, stamp: &str) -> Result<bool, Error> {
        let token = held.fencing_token().await?.as_i64();
        let stamped = sqlx::query_scalar(sqlx::AssertSqlSafe(stamp)).bind(token).bind(held.owner());
        let stamped = stamped.fetch_optional(db).await?;
        let write =
            "INSERT INTO stock (sku_id, items, fence) VALUES (9, $2, $1) ON CONFLICT (sku_id)
            DO UPDATE SET items = $2, fence = $1 WHERE stock.fence <= $1";
        let write = sqlx::query(write).bind(token).bind(stamped.unwrap_or(0_i64) + 1);
        Ok(write.execute(db).await?.rows_affected() == 1)
    }
    let db = test_database().await;
    let [upsert, update] = [0, 1].map(|block| {
        let stamp = &crate::statements::printed(block)[0];
        stamp.replace(":token", "$1").replace(":owner", "$2").replace(":sku_id", "9")
    });

    for (stamp, is_right) in [(&*upsert, true), (&*update, false)] {
        let set_up = async || run(&db, "DELETE FROM stock").await;
        let add = async |_| i64::from(restock(&db, stamp).await.unwrap());
        let check = async |a, b| assert_eq!(number(&db, "SELECT items FROM stock").await, a + b);
        expect(is_right, race(set_up, add, add, check)).await;
    }
}

#[tokio::test]
async fn tokens_that_went_back_are_an_error_to_retry_and_stop_no_compared_write() {
    let db = test_database().await;
    run(&db, "UPDATE stock SET fence = 1::bigint << 53").await;
    let (app, locks) = (routes(db, None), LockClient::in_memory());

    let refused = app.clone().oneshot(http::post("/fenced/skus/2/buy/a"));
    let refused = locks.scope_default(refused).await.unwrap();
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(refused.headers()["retry-after"], "1");
    assert_eq!(
        locks.scope_default(send(&app, http::post("/skus/2/buy/a"))).await.0,
        StatusCode::OK
    );
}

/// Two requests for the same last item, cached value or order.
async fn play(work: Work, prefix: &str) -> Result<usize, RaceError> {
    let db = test_database().await;
    let server = (work == RedisStock).then(redis_data::start);
    let redis = redis_connection(server.as_ref().map(|server| server.url())).await;
    let app = with_layers(routes(db.clone(), redis.clone()), LONG);
    let set_up = async || match redis.clone() {
        Some(mut redis) => {
            let reset = redis::pipe().flushdb().set("stock:{2}", 1).clone();
            reset.exec_async(&mut redis).await.unwrap();
        }
        None => reset(&db).await,
    };
    let rival = async |_| {
        if work == Cache {
            // What the first call has read is out of date from here on.
            run(&db, "INSERT INTO all_sales VALUES (2, 1)").await;
        }
        send(&app, work.request(prefix, 4)).await
    };
    let check = async |first: (StatusCode, String), rival: (StatusCode, String)| match work {
        Cache => assert_eq!(number(&db, "SELECT cents FROM revenue").await.to_string(), rival.1),
        Payment => {
            assert_eq!(number(&db, "SELECT count(*) FROM charges").await, 1);
            let paid = "SELECT id FROM charges JOIN payments ON receipt = id::text";
            let receipt = number(&db, paid).await.to_string();
            for (status, text) in [first, rival] {
                let is_lost = status == 500 && text.contains("urn:distlock:lost");
                assert!(text == receipt || status == 423 || is_lost, "{status}: {text}");
            }
        }
        // A buyer whose body was stopped may have bought without being told.
        _ => {
            assert!(!(first.0.is_success() && rival.0.is_success()), "two buyers");
            if let Some(mut redis) = redis.clone() {
                assert_eq!(redis.get::<_, i64>("stock:{2}").await.unwrap(), 0);
                let orders: Vec<String> = redis.keys("order:*").await.unwrap();
                assert_eq!(orders.len(), usize::from(prefix.is_empty()));
            } else {
                assert_eq!(number(&db, SOLD).await, if work == Cart { 2 } else { 1 });
            }
        }
    };
    let rounds = if prefix.is_empty() { Round::ALL } else { &[Round::LossUnnoticed] };
    race_rounds(rounds, set_up, async |_| send(&app, work.request(prefix, 3)).await, rival, check)
        .await
}

/// Wrong code must fail by its check, and only where the calls overlap.
async fn expect(is_right: bool, race: impl Future<Output = Result<usize, RaceError>>) {
    let start = Instant::now();
    let outcome = race.await;
    println!("after {:?}: {outcome:?}", start.elapsed());
    if is_right {
        outcome.unwrap();
    } else {
        assert!(outcome.unwrap_err().to_string().contains("The store loses the lock"));
    }
}

async fn send(app: &Router, request: Request<Body>) -> (StatusCode, String) {
    let (head, body) = app.clone().oneshot(request).await.unwrap().into_parts();
    (head.status, String::from_utf8(to_bytes(body, 1024).await.unwrap().into()).unwrap())
}

pub(crate) async fn test_database() -> PgPool {
    let url = Database::create().await.url("race", &Cable::lay().await);
    proxied_pool(url.parse().unwrap()).await
}

async fn reset(db: &PgPool) {
    let stock = "DELETE FROM stock; INSERT INTO stock VALUES (2, 1), (3, 1), (4, 1)";
    let others = ["orders", "sold", "revenue", "payments", "charges", "all_sales WHERE cents = 1"];
    run(db, &others.iter().fold(stock.to_owned(), |all, table| all + "; DELETE FROM " + table))
        .await;
}

pub(crate) async fn run(db: &PgPool, statements: &str) {
    sqlx::raw_sql(sqlx::AssertSqlSafe(statements)).execute(db).await.unwrap();
}

pub(crate) async fn number(db: &PgPool, query: &str) -> i64 {
    sqlx::query_scalar(sqlx::AssertSqlSafe(query)).fetch_one(db).await.unwrap()
}

const SOLD: &str = "SELECT count(*) FROM sold";
