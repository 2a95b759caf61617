//! Libraries that store a lock as a string under its key, as we do, and poll until it is free.

use std::env;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use distlock::{LockErrorKind, LockKey};
use redis::AsyncCommands;
use testkit::{RedisServer, eventually, patient};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::program::{Program, java};

const LONG: Duration = Duration::from_mins(1);

fn key() -> LockKey {
    LockKey::literal("stock:7")
}

fn variable(name: &str) -> String {
    env::var(name).expect("run by ./tests/peers/run")
}

fn source(path: &str) -> String {
    testkit::repository().join("tests/peers").join(path).display().to_string()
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

fn spring(kind: &str, url: &str) -> Program {
    let mut command = java("DISTLOCK_PEERS_SPRING");
    command.args([url, kind]);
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

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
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
    spring: |url: &str| spring("SPIN_LOCK", url);
}

async fn each_waits_for_the_other(server: &RedisServer, mut theirs: Program) {
    let ours = patient(server.url()).wait(LONG).build().unwrap();

    assert_eq!(theirs.ask("a", "lock stock:7"), "locked");
    assert!(ours.lock(key()).try_acquire().await.unwrap().is_none());
    let error = ours.lock(key()).wait(Duration::from_secs(1)).acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout);
    assert_hides_their_token(&error.to_string(), server).await;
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

/// Two processes of ours want the lock all the time. Without `leave_free` the others would never find it free.
async fn nobody_is_ever_inside_beside_another(server: &RedisServer, mut theirs: Program) {
    let (stop, mut tasks) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    let client = || {
        let builder = patient(server.url()).wait(LONG);
        builder.leave_free(Duration::from_millis(20)).build().unwrap()
    };
    let (one, other) = (client(), client());
    for ours in [one.clone(), one, other.clone(), other] {
        let (stop, mut connection) = (Arc::clone(&stop), server.connection().await);
        tasks.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let guard = ours.lock(key()).acquire().await.unwrap();
                assert_eq!(connection.incr("inside", 1).await, Ok(1));
                sleep(Duration::from_millis(1)).await;
                assert_eq!(connection.decr("inside", 1).await, Ok(0));
                assert!(connection.incr::<_, _, u64>("ours", 1).await.is_ok());
                guard.release().await.unwrap();
            }
        });
    }
    let mut connection = server.connection().await;
    for _ in 0..5 {
        let () = connection.set("ours", 0).await.unwrap();
        let are_busy = async || connection.get::<_, u64>("ours").await.unwrap() >= 30;
        eventually("ours get their turns", LONG, are_busy).await;
        theirs.tell("a", "work stock:7 5");
        theirs.tell("b", "work stock:7 5");
        assert_eq!([theirs.answer("a"), theirs.answer("b")], ["done", "done"]);
    }
    stop.store(true, Ordering::Relaxed);
    tasks.join_all().await;
}

mod default_of_redis_py {
    use super::*;

    #[tokio::test]
    #[ignore = "needs the library: ./tests/peers/run"]
    async fn lock_without_ttl_is_named_and_left_alone() {
        let server = RedisServer::start();
        let mut theirs = python(&server.url());
        let ours = patient(server.url()).wait(LONG).build().unwrap();
        assert_eq!(theirs.ask("a", "lock-for-ever stock:7"), "locked");

        let error = ours.lock(key()).acquire().await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::ForeignValue);
        let text = error.to_string();
        assert!(text.contains("give that lock a timeout"), "{text}");
        assert_hides_their_token(&text, &server).await;
        assert_eq!(theirs.ask("a", "unlock stock:7"), "unlocked");
    }
}

mod messages_of_spring {
    use super::*;

    /// The manual advises `SPIN_LOCK` for this reason.
    #[tokio::test]
    #[ignore = "needs the library: ./tests/peers/run"]
    async fn waiter_is_kept_out_but_not_woken() {
        let server = RedisServer::start();
        let mut theirs = spring("PUB_SUB_LOCK", &server.url());
        let ours = patient(server.url()).wait(LONG).build().unwrap();
        assert_eq!(theirs.ask("a", "lock stock:7"), "locked");
        assert!(ours.lock(key()).try_acquire().await.unwrap().is_none());
        assert_eq!(theirs.ask("a", "unlock stock:7"), "unlocked");
        let guard = ours.lock(key()).acquire().await.unwrap();
        assert_eq!(theirs.ask("a", "try stock:7 1000"), "busy");
        theirs.tell("a", "try stock:7 7000");
        assert_eq!(theirs.answer_within("a", Duration::from_secs(3)), None);

        guard.release().await.unwrap();

        assert_eq!(theirs.answer_within("a", Duration::from_secs(1)), None);
        assert_eq!(theirs.answer("a"), "locked", "at the end of its wait");
    }
}

async fn assert_hides_their_token(error: &str, server: &RedisServer) {
    let value: String = server.connection().await.get("stock:7").await.unwrap();
    assert!(!error.contains(&value) && !error.contains("remove"), "{value}: {error}");
}
