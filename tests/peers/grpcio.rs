//! Python's gRPC client, calling the server of the manual's page on gRPC.

use std::env;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use distlock::layer::{Hold, LockLayer};
use distlock::{LockClient, LockKey};
use testkit::{eventually, repository};
use tokio::sync::mpsc::unbounded_channel;
use tonic::Code;
use tonic::transport::Server;

use crate::program::Program;
use crate::shop::{Instance, PATIENCE, Probe, Seen, TOKEN, serve_locked};

fn client(address: SocketAddr, arguments: &[&str]) -> Program {
    let python = env::var_os("DISTLOCK_PEERS_PYTHON").expect("run by ./tests/peers/run");
    let mut command = Command::new(python);
    command.arg(repository().join("tests/peers/python/grpc_client.py"));
    command.arg(address.to_string()).args(arguments);
    Program::start(command)
}

/// Gives the orders for the call `name`, and returns the last answer.
fn follow(client: &mut Program, name: &str, orders: &[&str]) -> String {
    let (last, first) = orders.split_last().unwrap();
    for order in first {
        assert_eq!(client.ask(name, order), "OK");
    }
    client.ask(name, last)
}

/// The page's server, and a client whose call `first` has the lock.
async fn importing() -> (Instance, Program) {
    let shop = Instance::start().await;
    let mut client = client(shop.address, &[TOKEN]);
    assert_eq!(follow(&mut client, "first", BEGIN), "row");
    (shop, client)
}

const BEGIN: &[&str] = &["Import", "send", "read"];

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn stranger_gets_only_the_health_check() {
    let (shop, _holder) = importing().await;
    let mut stranger = client(shop.address, &["wrong"]);

    assert_eq!(stranger.ask("main", "health"), "SERVING");
    assert_eq!(stranger.ask("main", "Audit"), "UNAUTHENTICATED");
}

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn attribute_says_busy() {
    let (shop, mut client) = importing().await;
    assert_eq!(client.ask("main", "Sell"), "OK");

    shop.redis.run::<()>(&["SET", "stock:lock:7", "a rival", "EX", "600"]);

    assert_eq!(client.ask("main", "Sell"), "ABORTED BUSY");
}

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn duplex_calls_exclude_each_other() {
    let (shop, mut client) = importing().await;

    assert_eq!(follow(&mut client, "second", BEGIN), "ABORTED BUSY");

    assert_eq!(follow(&mut client, "first", &["commit", "close", "read"]), "OK");
    assert_eq!(follow(&mut client, "third", BEGIN), "row");
    assert_eq!(shop.printed("committed"), 1);
}

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn cancelled_import_is_not_committed() {
    let (shop, mut client) = importing().await;

    assert_eq!(client.ask("first", "cancel"), "OK");

    eventually("the lock is free", PATIENCE, async || !shop.is_locked("tenant:north")).await;
    assert_eq!(shop.printed("committed"), 0);
}

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn lost_lock_ends_a_stream() {
    let (shop, mut client) = importing().await;

    shop.redis.run::<()>(&["DEL", "tenant:north"]);

    assert_eq!(client.ask("first", "read"), "ABORTED LOST");
}

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn end_of_the_grace_period_ends_a_stream() {
    let (mut shop, mut client) = importing().await;

    shop.terminate();

    assert_eq!(client.ask("first", "read"), "ABORTED SHUT_DOWN");
    assert!(!shop.exit().await, "`serve` reports what it cut short");
    assert_eq!((shop.printed("committed"), shop.is_locked("tenant:north")), (0, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs ./tests/peers/run"]
async fn max_hold_ends_a_stream() {
    let lock = LockLayer::new(&LockClient::in_memory(), "import").hold(Hold::UntilBodyEnd);
    let lock = lock.max_hold(Duration::from_secs(3));
    let mut client = client(serve_locked(Server::builder(), &lock, Probe::Echo), &[TOKEN]);

    assert_eq!(follow(&mut client, "main", &["Import", "read"]), "ABORTED HOLD_LIMIT");
}

/// Sends three rows to a method that reads its whole upload, and then gives the `last` order.
async fn end_of_upload(server: Server, last: &str) -> Seen {
    let (probe, mut seen) = Probe::upload();
    let lock = LockLayer::new(&LockClient::in_memory(), "import");
    let mut client = client(serve_locked(server, &lock, probe), &[TOKEN]);
    follow(&mut client, "main", &["Import", "send", "send", "send"]);
    for _ in 0..3 {
        assert_eq!(seen.recv().await, Some(Seen::Row));
    }
    client.tell("main", last);
    tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs ./tests/peers/run"]
async fn cancelled_upload_fails() {
    assert_eq!(end_of_upload(Server::builder(), "close").await, Seen::End);
    assert_eq!(end_of_upload(Server::builder(), "cancel").await, Seen::Error(Code::Aborted));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs ./tests/peers/run"]
async fn upload_that_the_server_s_timeout_ends_fails() {
    let server = Server::builder().timeout(Duration::from_secs(8));

    assert_eq!(end_of_upload(server, "read").await, Seen::Error(Code::Aborted));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs ./tests/peers/run"]
async fn retry_follows_the_client_s_policy_and_not_the_holder_s_lease() {
    let (locks, (refusals, mut refused)) = (LockClient::in_memory(), unbounded_channel());
    let held = locks.lock(LockKey::literal("audit")).lease(5 * PATIENCE).acquire().await.unwrap();
    let lock = LockLayer::new(&locks, "audit").on_rejected(move |rejection| {
        refusals.send(rejection.retry_after()).unwrap();
        rejection.response()
    });
    let address = serve_locked(Server::builder(), &lock, Probe::Echo);
    let mut client = client(address, &[TOKEN, "retries"]);

    client.tell("main", "Audit");
    assert!(refused.recv().await.unwrap() > Some(PATIENCE), "the estimate exceeds the deadline");
    held.release().await.unwrap();

    assert_eq!(client.answer("main"), "OK");
}
