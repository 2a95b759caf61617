//! Libraries whose lock is a text under the key, as ours is. They look again and again whether it is free.

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use distlock::{LockClient, LockErrorKind, LockKey};
use redis::AsyncCommands;
use tokio::time::sleep;

use super::program::Program;
use crate::support::RedisServer;

const LONG: Duration = Duration::from_secs(60);

fn key() -> LockKey {
    LockKey::literal("stock:7")
}

fn variable(name: &str) -> String {
    env::var(name).expect("run by ./tests/peers/run")
}

fn source(path: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/peers").join(path).display().to_string()
}

fn python(url: &str) -> Program {
    let mut command = Command::new(variable("DISTLOCK_PEERS_PYTHON"));
    command.args([&*source("python/peer.py"), url]);
    Program::start(command)
}

fn node(url: &str) -> Program {
    let mut command = Command::new("node");
    command.env("NODE_PATH", variable("DISTLOCK_PEERS_NODE"));
    command.args([&*source("node/peer.js"), url]);
    Program::start(command)
}

fn go(library: &str, url: &str) -> Program {
    let mut command = Command::new(variable("DISTLOCK_PEERS_GO"));
    command.args([library, url]);
    Program::start(command)
}

/// Makes the tests for each library.
macro_rules! with_each {
    ($($module:ident: $start:expr;)+) => {$(
        mod $module {
            use super::*;

            #[tokio::test]
            #[ignore = "needs the library: ./tests/peers/run"]
            async fn each_waits_for_the_other() {
                let server = RedisServer::start();
                super::each_waits_for_the_other(&server, $start(&server.url())).await;
            }

            #[tokio::test]
            #[ignore = "needs the library: ./tests/peers/run"]
            async fn nobody_is_ever_inside_beside_another() {
                let server = RedisServer::start();
                super::nobody_is_ever_inside_beside_another(&server, $start(&server.url())).await;
            }
        }
    )+};
}

with_each! {
    node_redlock: node;
    redis_py: python;
    redislock: |url: &str| go("redislock", url);
    redsync: |url: &str| go("redsync", url);
}

async fn each_waits_for_the_other(server: &RedisServer, mut theirs: Program) {
    let ours = LockClient::builder().url(server.url()).wait(LONG).build().unwrap();

    assert_eq!(theirs.ask("a", "lock stock:7"), "locked");
    assert!(ours.lock(key()).try_acquire().await.unwrap().is_none());
    let error = ours.lock(key()).wait(Duration::from_secs(1)).acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout);
    assert_names_their_lock(&error.to_string(), server).await;
    let waiting = tokio::spawn(ours.lock(key()).acquire());
    sleep(Duration::from_millis(300)).await;
    assert!(!waiting.is_finished());
    assert_eq!(theirs.ask("a", "unlock stock:7"), "unlocked");
    let guard = waiting.await.unwrap().unwrap();

    assert_eq!(theirs.ask("b", "try stock:7 200"), "busy");
    theirs.tell("b", "lock stock:7");
    guard.release().await.unwrap();
    assert_eq!(theirs.answer("b"), "locked");
}

/// Ours pause between their rounds: a release gives the lock to the next of ours, so that those who look again and
/// again would find it free only by chance.
async fn nobody_is_ever_inside_beside_another(server: &RedisServer, mut theirs: Program) {
    let ours = LockClient::builder().url(server.url()).wait(LONG).build().unwrap();
    let mut connection = server.connection().await;
    theirs.tell("a", "work stock:7 30");
    theirs.tell("b", "work stock:7 30");
    for _ in 0..60 {
        let guard = ours.lock(key()).acquire().await.unwrap();
        let inside: i64 =
            redis::cmd("INCR").arg("inside").query_async(&mut connection).await.unwrap();
        assert_eq!(inside, 1);
        sleep(Duration::from_millis(1)).await;
        redis::cmd("DECR").arg("inside").exec_async(&mut connection).await.unwrap();
        guard.release().await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!([theirs.answer("a"), theirs.answer("b")], ["done", "done"]);
}

mod default_of_redis_py {
    use super::*;

    #[tokio::test]
    #[ignore = "needs the library: ./tests/peers/run"]
    async fn lock_without_ttl_is_named_and_left_alone() {
        let server = RedisServer::start();
        let mut theirs = python(&server.url());
        let ours = LockClient::builder().url(server.url()).wait(LONG).build().unwrap();
        assert_eq!(theirs.ask("a", "lock-for-ever stock:7"), "locked");

        let error = ours.lock(key()).acquire().await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::ForeignValue);
        let text = format!("{error}: {}", error.source().unwrap());
        assert!(text.contains("give that lock a timeout"), "{text}");
        assert_names_their_lock(&text, &server).await;
        assert_eq!(theirs.ask("a", "unlock stock:7"), "unlocked");
    }
}

async fn assert_names_their_lock(error: &str, server: &RedisServer) {
    let value: String = server.connection().await.get("stock:7").await.unwrap();
    assert!(error.contains(&value) && !error.contains("remove"), "{value}: {error}");
}
