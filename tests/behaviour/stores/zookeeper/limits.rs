//! What a client leaves on the servers stays bounded.

use distlock::LockErrorKind;
use testkit::{ZookeeperServer, eventually, patient, unique_key};

use super::{SOON, client};
use crate::common::LockText;

/// The end of a session is one record with all its paths. Servers stop at a record of over 2 MiB.
#[tokio::test]
async fn client_is_refused_long_before_the_end_of_its_session_would_stop_the_servers() {
    let (server, root) = (ZookeeperServer::shared(), format!("/{}", unique_key("many")));
    let url = format!("zookeeper://{}{root}?session=60s", server.address());
    let client = patient(url).instance("long".repeat(4_000)).wait(SOON).build().unwrap();

    let mut guards = Vec::new();
    let error = loop {
        assert!(guards.len() < 100, "no limit");
        match client.on(&format!("key {}", guards.len())).acquire().await {
            Ok(guard) => guards.push(guard),
            Err(error) => break error,
        }
    };

    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    assert!(error.to_string().contains("several clients") && !error.is_retryable(), "{error}");
    let paths = server.ephemeral_nodes().into_iter().filter(|path| path.starts_with(&root));
    let bytes: usize = paths.map(|path| path.len()).sum();
    assert!((950_000..1_000_000).contains(&bytes), "{bytes}");
    for guard in guards {
        assert!(!guard.is_lost());
        guard.release().await.unwrap();
    }
    client.on("one more").acquire().await.unwrap().release().await.unwrap();
}

/// A server hangs up on a request of over 1 MiB, and on all that were sent with it.
#[tokio::test]
async fn key_that_is_too_long_for_a_node_is_refused() {
    let url = format!("zookeeper://{}/long?session=60s", ZookeeperServer::shared().address());
    let client = patient(url).max_key_bytes(2_000_000).build().unwrap();

    let error = client.on(&"k".repeat(1_100_000)).try_acquire().await.unwrap_err();

    let text = error.to_string().replace("kk", "");
    assert!(text.contains("shorter key") && !error.is_retryable(), "{text}");
}

#[tokio::test]
async fn neither_released_keys_nor_refused_sessions_pile_up() {
    // Left to itself, a server removes 167 empty nodes a second at most. This one removes none.
    let server = ZookeeperServer::start_with("", &["-Dznode.container.checkIntervalMs=3600000"]);
    let (holder, other) = (client(&server.address()).await, client(&server.address()).await);
    let nodes = || server.metric("zk_znode_count");
    // The path of the locks stays.
    let before = nodes() + 1;

    for number in 0..10 {
        let key = format!("order:{number}");
        let guard = holder.on(&key).acquire().await.unwrap();
        let waiting = tokio::spawn(other.on(&key).acquire());
        super::nodes(&server, 2).await;
        if number % 2 == 0 {
            waiting.abort();
        }
        guard.release().await.unwrap();
        match waiting.await {
            Ok(outcome) => drop(outcome.unwrap()),
            Err(error) => assert!(error.is_cancelled(), "{error}"),
        }
        super::nodes(&server, 0).await;
    }
    eventually("the nodes of the keys are gone", SOON / 3, async || nodes() == before).await;

    let url = format!("zookeeper://{}/locks?session=301s", server.address());
    let refused = patient(url).build().unwrap();
    for _ in 0..5 {
        let error = refused.on("k").acquire().await.unwrap_err();
        assert!(error.to_string().contains("maxSessionTimeout"), "{error}");
    }
    let sessions = || server.metric("zk_global_sessions");
    eventually("only two sessions are left", SOON / 3, async || sessions() == 2).await;
}

#[tokio::test]
async fn paths_may_nest() {
    let (server, root) = (ZookeeperServer::shared().address(), unique_key("nested"));
    let client = |path| patient(format!("zookeeper://{server}/{root}{path}?session=60s")).build();
    let (outer, inner) = (client("").unwrap(), client("/orders").unwrap());

    let nested = inner.on("orders").wait(SOON).acquire().await.unwrap();

    outer.on("orders").try_acquire().await.unwrap().unwrap().release().await.unwrap();
    nested.release().await.unwrap();
}
