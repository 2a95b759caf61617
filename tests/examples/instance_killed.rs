//! The examples as they are meant to run: several processes over one Redis, one of them killed at work.

use std::collections::BTreeSet;
use std::time::Duration;

use http::StatusCode;
use tempfile::TempDir;
use testkit::http::{fetch, get, post};
use testkit::{RedisServer, Store, eventually};
use tokio::time::Instant;
use tonic::Code;

use crate::instance::Instance;
use crate::stock::DeductRequest;
use crate::stock::stock_client::StockClient;

const SOON: Duration = Duration::from_secs(30);
const MOMENT: Duration = Duration::from_millis(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_of_the_axum_example_sell_each_item_once_though_one_is_killed() {
    let redis = std::sync::Arc::new(RedisServer::start());
    let store = Store::Redis(std::sync::Arc::clone(&redis));
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("stock.sqlite");
    let instances = [(); 3].map(|()| Instance::start("axum_stock", &redis, &file, MOMENT));
    let addresses = [0, 1, 2].map(|number: usize| instances[number].address);

    // Three clients, one at each instance, with three spellings of one number.
    let clients = [0, 1, 2].map(|number: usize| {
        let uri = ["/skus/7/deduct", "/skus/007/deduct", "/skus/+7/deduct"][number];
        tokio::spawn(async move {
            let mut sold = Vec::new();
            for _ in 0..20 {
                let answer = fetch(addresses[number], post(uri)).await.unwrap();
                sold.push(answer.text().split(", under stock:lock:").next().unwrap().to_owned());
            }
            sold
        })
    });
    let mut sold = Vec::new();
    for client in clients {
        sold.extend(client.await.unwrap());
    }
    let expected: BTreeSet<_> = (40..100).map(|left| format!("sold: {left} left")).collect();
    assert_eq!(sold.iter().cloned().collect::<BTreeSet<_>>(), expected);
    assert_eq!(sold.len(), 60);

    // Kill an instance inside its handler. The others get the lock only when its lease has ended.
    let [mut doomed, alive, _] = instances;
    let asked = tokio::spawn(fetch(doomed.address, post("/skus/7/deduct?work_ms=60000")));
    let is_held = async || store.owner_of("stock:lock:7").await.is_some();
    eventually("it is at work", SOON, is_held).await;
    doomed.child.kill().unwrap();
    assert!(asked.await.unwrap().is_err());
    let (begun, mut refusals) = (Instant::now(), 0);
    let answer = loop {
        let answer = fetch(alive.address, post("/skus/7/deduct")).await.unwrap();
        if answer.status != StatusCode::LOCKED {
            break answer;
        }
        let seconds: u64 = answer.header("retry-after").unwrap().parse().unwrap();
        assert!((1..=9).contains(&seconds) && begun.elapsed() < SOON, "{seconds}");
        refusals += 1;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    };
    assert!(refusals > 0, "the killed instance's lease was respected");
    assert_eq!(answer.text(), "sold: 39 left, under stock:lock:7\n");
    assert_eq!(fetch(alive.address, get("/skus/7")).await.unwrap().text(), "39\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_of_the_grpc_example_sell_each_item_once_though_one_is_killed() {
    let redis = std::sync::Arc::new(RedisServer::start());
    let store = Store::Redis(std::sync::Arc::clone(&redis));
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("stock.sqlite");
    let start = |work| Instance::start("grpc_stock", &redis, &file, work);
    let (first, second) = (start(MOMENT), start(MOMENT));
    let connect = async |instance: &Instance| {
        StockClient::connect(format!("http://{}", instance.address)).await.unwrap()
    };
    let message = || DeductRequest { sku_id: 7, quantity: 1 };

    let clients = [connect(&first).await, connect(&second).await].map(|mut client| {
        tokio::spawn(async move {
            let mut left = Vec::new();
            for _ in 0..20 {
                left.push(client.deduct(message()).await.unwrap().into_inner().left);
            }
            left
        })
    });
    let mut left = Vec::new();
    for client in clients {
        left.extend(client.await.unwrap());
    }
    left.sort_unstable();
    assert_eq!(left, (60..100).collect::<Vec<_>>());

    let mut doomed = start(Duration::from_mins(1));
    let mut client = connect(&doomed).await;
    let asked = tokio::spawn(async move { client.deduct(message()).await });
    let is_held = async || store.owner_of("stock:lock:7").await.is_some();
    eventually("it is at work", SOON, is_held).await;
    doomed.child.kill().unwrap();
    assert!(asked.await.unwrap().is_err());
    let mut client = connect(&first).await;
    let begun = Instant::now();
    let left = loop {
        match client.deduct(message()).await {
            Ok(reply) => break reply.into_inner().left,
            Err(status) => assert_eq!(status.code(), Code::Aborted, "{status:?}"),
        }
        assert!(begun.elapsed() < Duration::from_secs(30));
    };
    assert_eq!(left, 59);
    // If the last renewal was on time, at least two thirds of the 10 s lease remained at the kill.
    assert!(begun.elapsed() > Duration::from_secs(3), "the killed instance's lease was respected");
}
