//! What a buyer gets from the printed code, without any fault.

use std::env;
use std::fs::{self, File};
use std::net::SocketAddr;

use distlock::{LockClient, LockKey};
use testkit::{RedisServer, free_port, http, patient};
use tokio::net::TcpStream;
use tokio::process::Command;
use tower::ServiceExt;

use crate::database::{Cable, Database};
use crate::instance::until;
use crate::printed::{cart, fenced, stock, transfer};

pub(crate) const IS_SHOP: &str = "DISTLOCK_TEST_IS_SHOP";

#[tokio::test]
async fn printed_program_sells_in_its_namespace_and_logs_its_errors() {
    let (database, redis) = (Database::as_printed().await, RedisServer::start());
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let log = tempfile::NamedTempFile::new().unwrap();
    let _shop = Command::new(env::current_exe().unwrap())
        .args(["--exact", "printed::child", "--nocapture"])
        .env(IS_SHOP, "1")
        .env("LOCKS_URL", redis.url())
        .env("DATABASE_URL", database.url("shop", &Cable::lay().await))
        .env("ADDRESS", address.to_string())
        .stdout(File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    until("the shop listens", async || TcpStream::connect(address).await.is_ok()).await;
    let buy = async |sku_id: i64| {
        let request = http::post(&format!("/skus/{sku_id}/buy/order-1"));
        http::fetch(address, request).await.unwrap().status
    };

    assert_eq!([buy(7).await, buy(8).await, buy(9).await, buy(7).await], [200, 200, 409, 200]);
    assert_eq!(items(&database).await, [99, 99, 0]);

    let other = patient(redis.url()).connect().await.unwrap();
    let guard = other.lock(LockKey::literal("shop-locks:stock:lock:9")).acquire().await.unwrap();
    assert_eq!(buy(9).await, 423);
    guard.release().await.unwrap();

    database.run("DROP TABLE orders").await;
    assert_eq!(buy(7).await, 500);
    let log = fs::read_to_string(&log).unwrap();
    assert!(log.contains(r#""orders" does not exist"#), "{log}");
}

#[tokio::test]
async fn each_line_of_an_order_is_a_sale_of_its_own() {
    for recipe in ["stock", "token", "cart"] {
        let (database, locks) = (Database::create().await, LockClient::in_memory());
        let db = database.pool().await;
        let sell = async |sku_id| match recipe {
            "stock" => stock::sell(&db, sku_id, "order-1").await,
            "token" => fenced::sell(&db, sku_id, "order-1").await,
            _ => cart::sell(&db, &[(7, 1), (sku_id, 1)].into(), "order-1").await,
        };

        for (sku_id, is_sold) in [(7, true), (8, true), (9, false), (8, true), (9, false)] {
            let answer = locks.scope_default(sell(sku_id)).await.unwrap();
            assert_eq!(answer, is_sold, "{recipe}, SKU {sku_id}");
        }
        assert_eq!(items(&database).await, [99, 99, 0], "{recipe}");
    }
}

#[tokio::test]
async fn transfer_is_made_whole_and_once_or_not_at_all() {
    let (database, locks) = (Database::as_printed().await, LockClient::in_memory());
    let app = transfer::routes(database.pool().await);
    let cents = async |id: i64| {
        database.number(&format!("SELECT cents FROM accounts WHERE id = {id}")).await
    };

    for (case, path, status, balances) in [
        ("a transfer", "a/1/2/300", 200, [700, 300]),
        ("its retry", "a/1/2/300", 200, [700, 300]),
        ("too little money, found after the credit", "b/2/1/301", 409, [700, 300]),
        ("an unknown account, found after the debit", "b/1/3/100", 409, [700, 300]),
        ("to the same account", "c/1/1/700", 200, [700, 300]),
        ("the id of a refused transfer", "b/2/1/300", 200, [1000, 0]),
    ] {
        let request = http::post(&format!("/transfers/{path}"));
        let response = locks.scope_default(app.clone().oneshot(request)).await.unwrap();
        assert_eq!(response.status(), status, "{case}");
        assert_eq!([cents(1).await, cents(2).await], balances, "{case}");
    }
}

/// What is left of the SKUs that the page stocks.
async fn items(database: &Database) -> [i64; 3] {
    let of = async |sku_id: i64| {
        database.number(&format!("SELECT items FROM stock WHERE sku_id = {sku_id}")).await
    };
    [of(7).await, of(8).await, of(9).await]
}
