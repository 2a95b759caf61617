//! The end of a service, as `examples/service/stop.rs` shows it: a signal while its handlers are stuck under their locks.

// Both examples include `service/stop.rs`.
#![allow(clippy::duplicate_mod)]

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, thread};

use grpc_stock::stock::DeductRequest;
use grpc_stock::stock::stock_client::StockClient;
use redis::AsyncCommands;
use rustix::process::{Pid, Signal, kill_process};
use support::{RedisServer, eventually};
use tempfile::TempDir;

#[allow(dead_code)]
#[path = "../examples/axum_stock.rs"]
mod axum_stock;
#[allow(dead_code)]
#[path = "../examples/grpc_stock.rs"]
mod grpc_stock;
#[path = "support/mod.rs"]
mod support;

/// Not a test: the `main` of the service processes that the tests below start.
#[test]
fn service() {
    match env::var(SERVICE).as_deref() {
        Ok("axum") => axum_stock::main().unwrap(),
        Ok("grpc") => grpc_stock::main().unwrap(),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_free_their_locks_on_sigterm() {
    let service = Service::start("axum");
    let _clients: Vec<_> = (100..150).map(|sku| service.post(sku)).collect();
    service.frees(100, Signal::TERM).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_free_their_locks_on_ctrl_c() {
    let service = Service::start("axum");
    let _clients: Vec<_> = (200..250).map(|sku| service.post(sku)).collect();
    service.frees(200, Signal::INT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_methods_free_their_locks_on_sigterm() {
    let service = Service::start("grpc");
    (300..350).for_each(|sku| service.call(sku));
    service.frees(300, Signal::TERM).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_methods_free_their_locks_on_ctrl_c() {
    let service = Service::start("grpc");
    (400..450).for_each(|sku| service.call(sku));
    service.frees(400, Signal::INT).await;
}

/// A running example service. Its handlers work for an hour.
struct Service {
    process: Child,
    address: SocketAddr,
    redis: Arc<RedisServer>,
    _folder: TempDir,
}

impl Service {
    fn start(name: &str) -> Self {
        let redis = RedisServer::shared();
        let folder = TempDir::new().unwrap();
        let mut process = Command::new(env::current_exe().unwrap())
            .args(["--exact", "service", "--nocapture"])
            .env(SERVICE, name)
            .env("PORT", "0")
            .env("REDIS_URL", redis.url())
            .env("STOCK_FILE", folder.path().join("stock.sqlite"))
            .env("WORK_MS", "3600000")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let mut lines = output.lines().map_while(Result::ok);
        let address = lines
            .find_map(|line| line.split_once("listening on http://")?.1.parse().ok())
            .expect("the example says where it listens");
        // Keep draining stdout, or the service could no longer write to it.
        thread::spawn(move || lines.for_each(drop));
        Self { process, address, redis, _folder: folder }
    }

    fn post(&self, sku: u64) -> TcpStream {
        let mut client = TcpStream::connect(self.address).unwrap();
        let request =
            format!("POST /skus/{sku}/deduct?work_ms=3600000 HTTP/1.1\r\nhost: shop\r\n\r\n");
        client.write_all(request.as_bytes()).unwrap();
        client
    }

    fn call(&self, sku_id: u64) {
        let address = format!("http://{}", self.address);
        tokio::spawn(async move {
            let mut client = StockClient::connect(address).await.unwrap();
            // The call gets no reply when the service stops.
            let _ = client.deduct(DeductRequest { sku_id, quantity: 1 }).await;
        });
    }

    /// Waits until all 50 locks are held, sends the signal, and sees that they are free soon, and the service ends.
    async fn frees(mut self, first: u64, signal: Signal) {
        let keys: Vec<_> = (first..first + 50).map(|sku| format!("stock:lock:{sku}")).collect();
        let mut redis = self.redis.connection().await;
        let mut held = async || -> usize { redis.exists(&keys).await.unwrap() };
        let limit = Duration::from_secs(60);
        eventually("all handlers are at work", limit, async || held().await == keys.len()).await;
        kill_process(Pid::from_child(&self.process), signal).unwrap();
        let start = Instant::now();
        eventually("all locks are free", limit, async || held().await == 0).await;
        let took = start.elapsed();
        // A second at most, and some more for a busy machine. A lease lasts nine seconds.
        assert!(took < Duration::from_secs(5), "{took:?}");
        println!("50 locks were free after {took:?}");
        let has_ended = async || self.process.try_wait().unwrap().is_some();
        eventually("the service ends", limit, has_ended).await;
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The service is still running if the test failed.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

const SERVICE: &str = "DISTLOCK_TEST_SERVICE";
