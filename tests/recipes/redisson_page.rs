//! The permissions, the key and the counter that the manual prints for Redisson, on a server that
//! another application uses.

use std::fs;

use distlock::{LockKey, lock_key};
use testkit::{Data, RedisServer, patient};

use crate::pages::blocks;

#[tokio::test]
async fn only_a_verbatim_key_finds_the_lock_of_java() {
    let server = RedisServer::start();
    server.run::<()>(&["HSET", "user:a@b", "8743c9c0-0795-4907-87fd-6c719a6b4586:1", "1"]);
    server.run::<()>(&["EXPIRE", "user:a@b", "3600"]);
    let locks = patient(format!("redisson+{}", server.url())).connect().await.unwrap();
    let is_free = async |key: LockKey| locks.lock(key).try_acquire().await.unwrap().is_some();
    let email = "a@b";

    assert!(is_free(lock_key!("user:<email>")).await);
    assert!(!is_free(LockKey::verbatim(format!("user:{email}"))).await);
}

#[tokio::test]
async fn permissions_and_counter_survive_a_restart_beside_another_application() {
    let folder = tempfile::tempdir().unwrap();
    let users = folder.path().join("users.acl");
    fs::write(&users, "user app on >secret ~* +@all\n").unwrap();
    let server = RedisServer::with_arguments(&["--aclfile", users.to_str().unwrap()]);
    let url = |user: &str| format!("redis://{user}@{}/", server.address());
    let run = |line: &str| server.run::<()>(&line.split_whitespace().collect::<Vec<_>>());
    run("SET visits 1");
    let usual = testkit::section(include_str!("../../runtime/docs/redis.md"), "Permissions");
    let usual = usual.lines().find(|line| line.starts_with("ACL SETUSER locks ")).unwrap();
    let [permissions, counter] = blocks("runtime/docs/migrating.md", "text").try_into().unwrap();

    run(&format!("{usual} >secret {permissions}"));
    run("ACL SAVE");
    run(&counter.replace("<highest token>", "1767225600123456"));
    run("SAVE");
    server.restart(Data::Kept);

    let locks = patient(format!("redisson+{}", url("locks:secret"))).connect().await.unwrap();
    let guard = locks.lock(LockKey::literal("stock:lock:7")).acquire().await.unwrap();
    assert_eq!(guard.fencing_token().await.unwrap().to_string(), "1767225600123457");
    let mut app = redis::Client::open(url("app:secret")).unwrap();
    assert_eq!(redis::cmd("INCR").arg("visits").query::<u64>(&mut app).unwrap(), 2);
}
