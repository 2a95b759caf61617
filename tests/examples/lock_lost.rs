//! The shops sell each item once even if a lock has two holders.

use std::net::SocketAddr;
use std::time::Duration;

use tempfile::TempDir;
use testkit::RedisServer;
use testkit::http::{fetch, post};
use tonic::Code;

use crate::instance::Instance;
use crate::stock::DeductRequest;
use crate::stock::stock_client::StockClient;

const WORK: Duration = Duration::from_millis(500);

#[tokio::test]
async fn axum_example_refuses_the_write_of_a_second_holder() {
    assert_second_write_is_refused("axum_stock", buy_over_http).await;
}

#[tokio::test]
async fn actix_example_refuses_the_write_of_a_second_holder() {
    assert_second_write_is_refused("actix_stock", buy_over_http).await;
}

#[tokio::test]
async fn grpc_example_refuses_the_write_of_a_second_holder() {
    assert_second_write_is_refused("grpc_stock", buy_over_grpc).await;
}

/// `buy` returns the number of items left, or `None` if the sale was refused.
async fn assert_second_write_is_refused(
    example: &str,
    buy: impl AsyncFn(SocketAddr, u64) -> Option<u32>,
) {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("stock.sqlite");
    // With a Redis each, both instances get the lock and neither notices, as after a failover.
    let servers = [(); 2].map(|()| RedisServer::start());
    let [one, other] = servers.each_ref().map(|redis| Instance::start(example, redis, &file, WORK));

    // On a busy machine two sales may not overlap, so try further SKUs until they do.
    for sku_id in 0..30 {
        let mut left = Vec::new();
        // The first pair of sales finds no row for the SKU, and the second finds one.
        for _ in 0..2 {
            let (first, second) =
                tokio::join!(buy(one.address, sku_id), buy(other.address, sku_id));
            assert_ne!(first, second, "both buyers got the same item, or neither got one");
            left.extend(first.into_iter().chain(second));
        }
        if left.len() == 2 {
            assert_eq!(left, [99, 98]);
            return;
        }
    }
    panic!("the sales never overlapped");
}

async fn buy_over_http(address: SocketAddr, sku_id: u64) -> Option<u32> {
    let uri = format!("/skus/{sku_id}/deduct?work_ms={}", WORK.as_millis());
    let answer = fetch(address, post(&uri)).await.unwrap();
    // The shop has refused the write, or the lock was lost under the sale.
    if answer.status == 503 || answer.status == 500 {
        return None;
    }
    assert_eq!(answer.status, 200, "{answer:?}");
    Some(answer.text().split(' ').nth(1).unwrap().parse().unwrap())
}

async fn buy_over_grpc(address: SocketAddr, sku_id: u64) -> Option<u32> {
    let mut client = StockClient::connect(format!("http://{address}")).await.unwrap();
    let reply = match client.deduct(DeductRequest { sku_id, quantity: 1 }).await {
        Err(status) if status.code() == Code::Aborted => return None,
        reply => reply.unwrap().into_inner(),
    };
    assert!(reply.deducted, "{reply:?}");
    Some(reply.left)
}
