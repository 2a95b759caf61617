//! The end of an example service: a signal while its handlers are stuck under their locks.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use redis::AsyncCommands;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::{RedisServer, eventually};

use crate::instance::Instance;
use crate::stock::DeductRequest;
use crate::stock::stock_client::StockClient;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_free_their_locks_on_sigterm() {
    let service = Service::start("axum_stock");
    let _clients: Vec<_> = (100..150).map(|sku| service.post(sku)).collect();
    service.frees(100, Signal::TERM).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_free_their_locks_on_ctrl_c() {
    let service = Service::start("axum_stock");
    let _clients: Vec<_> = (200..250).map(|sku| service.post(sku)).collect();
    service.frees(200, Signal::INT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_methods_free_their_locks_on_sigterm() {
    let service = Service::start("grpc_stock");
    (300..350).for_each(|sku| service.call(sku));
    service.frees(300, Signal::TERM).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_methods_free_their_locks_on_ctrl_c() {
    let service = Service::start("grpc_stock");
    (400..450).for_each(|sku| service.call(sku));
    service.frees(400, Signal::INT).await;
}

/// A running example service. Its handlers work for an hour.
struct Service {
    instance: Instance,
    redis: Arc<RedisServer>,
    _folder: TempDir,
}

impl Service {
    fn start(name: &str) -> Self {
        let redis = RedisServer::shared();
        let folder = TempDir::new().unwrap();
        let stock = folder.path().join("stock.sqlite");
        let instance = Instance::start(name, &redis, &stock, Duration::from_hours(1));
        Self { instance, redis, _folder: folder }
    }

    fn post(&self, sku: u64) -> TcpStream {
        let mut client = TcpStream::connect(self.instance.address).unwrap();
        let request =
            format!("POST /skus/{sku}/deduct?work_ms=3600000 HTTP/1.1\r\nhost: shop\r\n\r\n");
        client.write_all(request.as_bytes()).unwrap();
        client
    }

    fn call(&self, sku_id: u64) {
        let address = format!("http://{}", self.instance.address);
        tokio::spawn(async move {
            let mut client = StockClient::connect(address).await.unwrap();
            // The call gets no reply when the service stops.
            let _ = client.deduct(DeductRequest { sku_id, quantity: 1 }).await;
        });
    }

    /// Waits until all 50 locks are held, sends the signal, and sees that the service leaves none.
    async fn frees(mut self, first: u64, signal: Signal) {
        let keys: Vec<_> = (first..first + 50).map(|sku| format!("stock:lock:{sku}")).collect();
        let mut redis = self.redis.connection().await;
        let mut held = async || -> usize { redis.exists(&keys).await.unwrap() };
        let limit = Duration::from_mins(1);
        eventually("all handlers are at work", limit, async || held().await == keys.len()).await;
        kill_process(Pid::from_child(&self.instance.child), signal).unwrap();
        let has_ended = async || self.instance.child.try_wait().unwrap().is_some();
        eventually("the service ends", limit, has_ended).await;
        assert_eq!(self.instance.child.wait().unwrap().code(), Some(1), "sales were cut short");
        // The keys stay for two seconds. Without a release, two thirds of a lease would be left.
        let longest = keys.iter().map(|key| self.redis.run::<i64>(&["PTTL", key])).max();
        assert!(longest <= Some(3_000), "{longest:?}");
        eventually("the keys have expired", limit, async || held().await == 0).await;
    }
}
