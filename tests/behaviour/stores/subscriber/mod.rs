//! On Redis, the driver receives its messages on a second socket, the subscriber.

use std::time::Duration;

use distlock::LockClient;
use testkit::{RedisServer, eventually, unique_key};

use super::redis_as_run::{sentinel_of, serve_all_slots};
use crate::common::{LONG, LockText, queued_at};

/// Runs the async function `$test` on each way to set up Redis. Its argument is the URL's scheme.
macro_rules! on_every_setup {
    ($(#[$meta:meta])? $test:ident) => {
        mod $test {
            on_every_setup!($(#[$meta])? $test, redis, "redis");
            on_every_setup!($(#[$meta])? $test, sentinel, "redis-sentinel");
            on_every_setup!($(#[$meta])? $test, quorum, "redlock");
            on_every_setup!($(#[$meta])? $test, cluster, "redis-cluster");
            on_every_setup!($(#[$meta])? $test, redisson, "redisson+redis");
            on_every_setup!($(#[$meta])? $test, redisson_cluster, "redisson+redis-cluster");
        }
    };
    ($(#[$meta:meta])? $test:ident, $name:ident, $scheme:literal) => {
        #[tokio::test]
        $(#[$meta])?
        async fn $name() {
            super::$test($scheme).await;
        }
    };
}

mod balancer;
mod ending;
mod idle;
mod limits;
mod opening;
mod separation;

const HOUR: Duration = Duration::from_hours(1);

/// The fewest servers that a scheme needs.
struct Setup {
    url: String,
    /// The servers that keep locks.
    servers: Vec<RedisServer>,
    _sentinel: Option<RedisServer>,
}

impl Setup {
    async fn start(scheme: &str, arguments: &[&str]) -> Self {
        let is_cluster = scheme.ends_with("cluster");
        let mode = ["--cluster-enabled", if is_cluster { "yes" } else { "no" }];
        let start = |_| RedisServer::with_arguments(&[&mode, arguments].concat());
        let servers: Vec<_> = (0..if scheme == "redlock" { 3 } else { 1 }).map(start).collect();
        if is_cluster {
            serve_all_slots(&servers[0]).await;
        }
        let sentinel = scheme.ends_with("sentinel").then(|| sentinel_of(&servers[0], ""));
        let hosts: Vec<_> = match &sentinel {
            Some(sentinel) => vec![format!("{}/orders", sentinel.address())],
            None => servers.iter().map(|it| it.address().to_string()).collect(),
        };
        Self { url: format!("{scheme}://{}", hosts.join(",")), servers, _sentinel: sentinel }
    }
}

/// How many `LockClient`s have a subscriber on `server`.
fn subscribers(server: &RedisServer) -> usize {
    server.run::<(String, usize)>(&["PUBSUB", "NUMSUB", "distlock:all"]).1
}

async fn has_subscribers(server: &RedisServer, count: usize) {
    eventually("the subscribers are there", LONG, async || subscribers(server) == count).await;
}

#[derive(Debug, PartialEq, Eq)]
enum Waiter {
    Listens,
    Polls,
}

/// Lets `locks` wait for a lock until it gets it. Returns what its place in the queue said.
async fn served_waiter(locks: &LockClient, server: &RedisServer) -> Waiter {
    let key = unique_key("waits");
    server.run::<()>(&["SET", &key, "another program", "EX", "3600"]);
    let waiter = tokio::spawn(locks.on(&key).wait(LONG).run(async |_| ()));
    queued_at(server, &key, 1).await;
    let places: Vec<String> = server.run(&["HVALS", &format!("distlock:{{{key}}}:waiters")]);
    server.run::<()>(&["DEL", &key]);
    waiter.await.unwrap().unwrap();
    // A place ends with the waiter's channel, if it has one.
    if places[0].ends_with(' ') { Waiter::Polls } else { Waiter::Listens }
}
