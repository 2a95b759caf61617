//! What the page about deploying says of Redis's settings, and of the probes and signals of the recipes' service.

use std::env;
use std::net::SocketAddr;

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Data, RedisServer, free_port, http};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::database::{Cable, Database};
use crate::instance::until;
use crate::pages::{RARER_RECIPES, blocks};
use crate::shop::IS_SHOP;

const PAGE: &str = "runtime/docs/deploying.md";

#[test]
fn lock_outlasts_a_restart_of_a_redis_with_the_printed_settings() {
    let settings = blocks(PAGE, "text").concat();
    let settings: Vec<_> = settings.lines().map(|line| format!("--{line}")).collect();
    let arguments: Vec<_> = settings.iter().flat_map(|setting| setting.split(' ')).collect();
    let redis = RedisServer::with_arguments(&arguments);
    redis.run::<()>(&["SET", "stock:lock:7", "a holder", "EX", "600"]);

    redis.restart(Data::Kept);

    assert!(redis.run::<bool>(&["EXISTS", "stock:lock:7"]));
}

#[tokio::test]
async fn outage_fails_the_check_of_locks_but_no_probe() {
    let (database, redis) = (Database::as_printed().await, RedisServer::start());
    let (_service, address) = start(&database, &redis).await;
    let manifest = blocks(RARER_RECIPES, "yaml").concat();
    let probes = manifest.lines().filter_map(|line| line.trim().strip_prefix("path: "));
    let probes: Vec<_> = probes.collect();
    assert_eq!(probes.len(), 2);
    assert_eq!(status(address, "/health/locks").await, 200);

    redis.pause();

    assert_eq!(status(address, "/health/locks").await, 503);
    for path in probes {
        assert_eq!(status(address, path).await, 200);
    }
    redis.resume();
}

#[tokio::test]
async fn sigterm_and_ctrl_c_end_the_service_without_an_error() {
    let (database, redis) = (Database::as_printed().await, RedisServer::start());
    for signal in [Signal::TERM, Signal::INT] {
        let (mut service, address) = start(&database, &redis).await;
        assert_eq!(status(address, "/health").await, 200);

        let id = service.id().unwrap().try_into().unwrap();
        kill_process(Pid::from_raw(id).unwrap(), signal).unwrap();

        assert!(service.wait().await.unwrap().success());
    }
}

async fn start(database: &Database, redis: &RedisServer) -> (Child, SocketAddr) {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let service = Command::new(env::current_exe().unwrap())
        .args(["--exact", "printed::child"])
        .env(IS_SHOP, "1")
        .env("LOCKS_URL", redis.url())
        .env("DATABASE_URL", database.url("shop", &Cable::lay().await))
        .env("ADDRESS", address.to_string())
        .stdout(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    until("the service listens", async || TcpStream::connect(address).await.is_ok()).await;
    (service, address)
}

async fn status(address: SocketAddr, path: &str) -> u16 {
    http::fetch(address, http::get(path)).await.unwrap().status.as_u16()
}
