//! A call with keys on a shard that is down and on one that answers.

use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use testkit::{Cluster, Plan};

use super::client;
use crate::common::{LockText, literal};

/// Returns whether the body ran without its locks.
#[distributed_lock(keys = keys.to_vec(), client = client, wait = "3s", guard = held, on_unavailable = "run_unlocked")]
async fn cart(client: &LockClient, keys: [LockKey; 2]) -> Result<bool, LockError> {
    Ok(held.is_none())
}

// Keep this test single-threaded. If one thread sends a request just as another sees the connection end,
// the `redis` crate may never answer that request.
#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn no_function_runs_unlocked_beside_a_holder_on_a_healthy_shard() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let (client, other) = (client(&cluster), client(&cluster));
    let healthy = cluster.key_at(1, "m");
    let holder = other.on(&healthy).acquire().await.unwrap();
    client.holder(literal(&healthy)).await.unwrap();
    let dead = ["a", "z"].map(|first_or_last| cluster.key_at(0, first_or_last));
    cluster.proxy(0).refuse();
    cluster.proxy(0).cut();
    let with = |dead: &str| cart(&client, [literal(dead), literal(&healthy)]);

    for dead in &dead {
        let error = with(dead).await.unwrap_err();
        let answer = (error.kind(), error.key(), error.owner());
        assert_eq!(answer, (LockErrorKind::Timeout, Some(&*healthy), Some(holder.owner())));
    }

    holder.release().await.unwrap();
    for dead in &dead {
        assert!(with(dead).await.unwrap());
    }
}
