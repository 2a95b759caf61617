//! On a healthy store with default timeouts, a service with long leases logs no warning.

use std::time::Duration;

use distlock::{LockClient, LockError, distributed_lock};
use testkit::{Deployment, patient, unique_key};

use crate::common::{LONG, LockText, calls_wait, literal};
use crate::logged;

const HOUR: Duration = Duration::from_hours(1);

macro_rules! tests {
    ($($name:ident)+) => {$(
        testkit::on_store! { $name:
            #[test]
            fn $name() {
                healthy_store_is_quiet(stringify!($name));
            }
        }
    )+};
}

tests!(cluster etcd mysql postgres quorum redis redisson sentinel zookeeper);
#[cfg(target_os = "linux")]
tests!(file);

fn healthy_store_is_quiet(name: &str) {
    if testkit::ran_in_own_process() {
        return;
    }
    let deployment = Deployment::start(name);
    logged::listen();
    for url in deployment.urls() {
        testkit::run(Box::pin(run_a_service(url.clone())), false);
    }

    assert_eq!(logged::warnings(), [""; 0]);
    assert!(!logged::about("lock acquired").is_empty(), "the log is being read");
}

#[distributed_lock(key = "stock:lock:<sku_id>", client = locks, lease = "1h")]
async fn sell(locks: &LockClient, sku_id: u64) -> Result<(), LockError> {
    Ok(())
}

/// Two instances use the attribute, wait for each other, elect a leader, and shut down.
async fn run_a_service(url: String) {
    let connect = || patient(&url).wait(LONG).lease(HOUR).connect();
    let (first, second) = (connect().await.unwrap(), connect().await.unwrap());
    if url.starts_with("mysql") || url.starts_with("postgres") {
        first.migrate().await.unwrap();
    }
    // Enough keys to reach every shard of a cluster.
    for sku_id in 0..10 {
        sell(&first, sku_id).await.unwrap();
    }

    let key = unique_key("quiet");
    let guard = first.on(&key).acquire().await.unwrap();
    let waiter = tokio::spawn(second.on(&key).acquire());
    calls_wait(&second, &key, 1).await;
    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();

    let (elected, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let lead = |locks: &LockClient| {
        let elected = elected.clone();
        tokio::spawn(locks.leader(literal("leader")).run(move |term| {
            elected.send(()).unwrap();
            async move { term.stopping().await }
        }))
    };
    let leader = lead(&first);
    terms.recv().await.unwrap();
    let standby = lead(&second);
    calls_wait(&second, "leader", 1).await;
    first.shutdown(LONG).await.unwrap();
    leader.await.unwrap().unwrap();
    terms.recv().await.unwrap();
    second.shutdown(LONG).await.unwrap();
    standby.await.unwrap().unwrap();
}
