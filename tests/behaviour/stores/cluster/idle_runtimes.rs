//! A runtime loses a connection, makes a call, and is then no longer polled. The calls of other runtimes
//! must not depend on it.

use distlock::LockClient;
use testkit::{Cluster, Plan, acquire_command, patient, woken_within};
use tokio::runtime::{Builder, Runtime};

use super::client;
use crate::common::{LONG, LockText, WOKEN, calls_wait};

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
fn free_key_is_served_after_another_runtime_has_lost_a_connection_and_gone_idle() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let (locks, idle, busy) = (client(&cluster), runtime(), runtime());
    busy.block_on(locks.on(&cluster.key_at(0, "warm")).run(async |_| ())).unwrap();
    idle.block_on(lose_a_connection(&cluster, &locks));

    let call = locks.on(&cluster.key_at(NODE, "free")).try_acquire();
    let outcome = busy.block_on(async { woken_within(WOKEN, call).await });

    assert!(outcome.expect("it is stuck").unwrap().is_some());
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
fn waiter_is_served_after_another_runtime_has_lost_a_connection_and_gone_idle() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let (idle, busy, key) = (runtime(), runtime(), cluster.key_at(NODE, "held"));
    let locks = idle.block_on(patient(cluster.url()).connect()).unwrap();
    idle.block_on(lose_a_connection(&cluster, &locks));

    busy.block_on(async {
        let holder = client(&cluster).on(&key).lease(LONG).acquire().await.unwrap();
        let waiting = tokio::spawn(locks.on(&key).wait(LONG).acquire());
        calls_wait(&locks, &key, 1).await;
        holder.release().await.unwrap();

        drop(woken_within(WOKEN, waiting).await.expect("it is stuck").unwrap().unwrap());
    });
}

/// A runtime that is polled only inside `block_on`.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Makes a call whose connection to `NODE` is cut. It succeeds on a new one.
async fn lose_a_connection(cluster: &Cluster, locks: &LockClient) {
    let proxy = cluster.proxy(NODE);
    let request = locks.on(&cluster.key_at(NODE, "cut"));
    request.clone().run(async |_| ()).await.unwrap();
    let connections = proxy.connections();
    proxy.cut_at_next_request(acquire_command());
    request.try_acquire().await.unwrap().unwrap().release().await.unwrap();
    assert!(proxy.connections() > connections, "no connection was replaced");
}

/// The node that the URL does not name. Only a call on one of its keys connects to it.
const NODE: usize = 2;
