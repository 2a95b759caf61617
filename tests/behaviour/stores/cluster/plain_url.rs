//! A node of a cluster that is named by a `redis://` URL, so that no router follows its redirects.

use distlock::{LockClient, LockErrorKind};
use futures_util::future::join_all;
use testkit::{Cluster, Proxy, eventually, patient};

use crate::common::{LONG, LockText, literal};

/// Each `LockClient` meets the former primary with another kind of request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn planned_failover_of_the_only_shard_fails_no_call_and_loses_no_lock() {
    let [former, successor] = Cluster::one_shard();
    let name = Proxy::start(former.address());
    let connect = async |url: String| patient(url).wait(LONG).lease(LONG).connect().await.unwrap();
    let clients = join_all([(); 5].map(|()| connect(name.url()))).await;
    let [single, batched, fenced, renewing, releasing] = &clients[..] else { unreachable!() };
    let java = connect(format!("redisson+{}", name.url())).await;
    let renewed = renewing.on("renewed").acquire().await.unwrap();
    let released = releasing.on("released").acquire().await.unwrap();

    name.lead_to(successor.address());
    successor.run::<()>(&["CLUSTER", "FAILOVER"]);
    eventually("the former primary is a replica", LONG, async || {
        former.run::<String>(&["INFO", "replication"]).contains("role:slave")
    })
    .await;

    single.on("single").run(async |_| ()).await.unwrap();
    java.on("java").run(async |_| ()).await.unwrap();
    fenced.on("fenced").fencing().run(async |_| ()).await.unwrap();
    let keys: Vec<_> = (0..50).map(|it| format!("batched:{it}")).collect();
    for outcome in join_all(keys.iter().map(|key| batched.on(key).run(async |_| ()))).await {
        outcome.unwrap();
    }
    eventually("the successor renews the lock", LONG, async || renewed.extend(LONG).await.is_ok())
        .await;
    assert_eq!(successor.run::<String>(&["GET", "renewed"]), renewed.owner());
    drop(released);
    eventually("the successor frees the lock", LONG / 2, async || {
        !successor.run::<bool>(&["EXISTS", "released"])
    })
    .await;
}

#[tokio::test]
async fn redirects_to_another_shard_keep_the_connection() {
    let cluster = Cluster::shared();
    let node = Proxy::start(cluster.address(0));
    let locks: LockClient = patient(node.url()).wait(LONG).build().unwrap();
    let [ours, foreign] = [0, 1].map(|shard| cluster.key_at(shard, "plain"));
    let _held = locks.on(&ours).acquire().await.unwrap();

    for _ in 0..20 {
        let error = locks.on(&foreign).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend);
        assert!(error.to_string().contains("write redis-cluster://"), "{error}");
    }

    assert!(locks.holder(literal(&ours)).await.unwrap().is_some());
    // The callers' connection, and the two of the background thread.
    assert!(node.connections() <= 3, "{} connections", node.connections());
}
