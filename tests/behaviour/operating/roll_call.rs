//! While a long search goes on, clients tell a viewer which locks they know of.

use std::collections::BTreeMap;

use testkit::{Cluster, RedisServer, eventually, patient};

use crate::common::{LONG, LockText};

#[tokio::test]
async fn clients_of_redis_name_their_locks() {
    let server = RedisServer::start();
    fill(&server, "").await;
    clients_name_their_locks(&server.url()).await;
}

#[tokio::test]
async fn clients_of_a_redis_cluster_name_their_locks() {
    let cluster = Cluster::start();
    fill(cluster.server(0), &cluster.key_at(0, "cache")).await;
    clients_name_their_locks(&cluster.url()).await;
}

/// A `LockClient` that gets too many roll calls also answers without its locks. Without any answer, it
/// would look dead.
#[tokio::test]
async fn roll_call_for_no_locks_is_answered_with_the_presence_of_the_client() {
    let server = RedisServer::start();
    let locks = patient(server.url()).wait(LONG).connect().await.unwrap();
    let _guard = locks.on("stock").acquire().await.unwrap();
    let id = "7".repeat(32);

    server.run::<()>(&["PUBLISH", "distlock:all", &format!("report\n{id}\n0\nunder\n")]);

    let answers = || server.run::<Vec<String>>(&["KEYS", &format!("*{id}*")]);
    eventually("it answers", LONG, async || !answers().is_empty()).await;
    assert_eq!(server.run::<usize>(&["ZCARD", &answers()[0]]), 1);
}

/// Adds so many keys that a search takes at least eight seconds.
async fn fill(server: &RedisServer, tag: &str) {
    let mut connection = server.connection().await;
    for part in 0..300 {
        let mut command = redis::cmd("EVAL");
        command.arg("for i = 1, 1000 do redis.call('SET', KEYS[1] .. i, '') end").arg(1);
        command.arg(format!("{{{tag}}}:{part}:")).exec_async(&mut connection).await.unwrap();
    }
}

async fn clients_name_their_locks(url: &str) {
    // Use a very long lease, so that a client cannot start listening because of a renewal.
    let client = || patient(url).lease(10 * LONG).wait(LONG).build().unwrap();
    let (holder, waiter, viewer) = (client(), client(), client());
    let _guards = [
        holder.on("jobs:held").acquire().await.unwrap(),
        holder.on("other:held").acquire().await.unwrap(),
    ];
    // This lock's holder is gone, so only the waiter knows of it.
    holder.on("jobs:stuck").min_hold(10 * LONG).wait(LONG).run(async |_| ()).await.unwrap();
    let _waiting = tokio::spawn(waiter.on("jobs:stuck").acquire());

    let mut seen = BTreeMap::<String, usize>::new();
    let mut pages = viewer.locks("jobs:").paced();
    // The search itself comes across each lock once.
    while seen.values().filter(|times| **times > 1).count() < 2 {
        let page = pages.next().await.unwrap().unwrap_or_else(|| panic!("no roll call: {seen:?}"));
        for holder in page {
            *seen.entry(holder.key().to_owned()).or_default() += 1;
        }
    }

    assert_eq!(Vec::from_iter(seen.keys()), ["jobs:held", "jobs:stuck"]);
}
