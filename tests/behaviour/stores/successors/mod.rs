//! A Redis server that has restarted or taken over may lack locks that are still held. Their holders must stop
//! before anybody else gets those locks.

mod failovers;
mod planned;
mod restarts;
mod without_info;

use distlock::{LockClient, LockGuard};
use futures_util::future::join_all;
use testkit::{RedisServer, patient};

use crate::common::{LONG, LockText, ms};

/// Holds each key with a `LockClient` of its own, so that each finds the next server at its own time.
///
/// These holders retry every 0.6 s instead of every second, which leaves room for the delays of a busy machine.
async fn hold(url: &str, keys: &[String]) -> Vec<(LockGuard, LockClient)> {
    let hold = async |key: &String| {
        let locks = patient(url).__renew_often().lease(ms(12_000)).connect().await.unwrap();
        (locks.on(key).acquire().await.unwrap(), locks)
    };
    join_all(keys.iter().map(hold)).await
}

/// Asks for each key without a pause until `rival` gets it. Returns how many holders were still working then.
async fn overlaps(rival: &LockClient, holders: &[(LockGuard, LockClient)]) -> usize {
    let overlaps = async |(holder, _): &(LockGuard, _)| loop {
        match rival.on(holder.key()).try_acquire().await {
            Ok(Some(_)) => break !holder.is_lost(),
            Ok(None) | Err(_) => tokio::time::sleep(ms(5)).await,
        }
    };
    let outcomes = tokio::time::timeout(LONG, join_all(holders.iter().map(overlaps))).await;
    outcomes.expect("the rival gets each lock").into_iter().filter(|it| *it).count()
}

/// Lets `replica` lack the `keys` that it has received, as if they had never arrived.
fn forget(replica: &RedisServer, keys: &[String]) {
    replica.run::<()>(&["CONFIG", "SET", "replica-read-only", "no"]);
    for key in keys {
        testkit::eventually_blocking("the replica has the lock", LONG, || {
            replica.run::<bool>(&["DEL", key])
        });
    }
    replica.run::<()>(&["CONFIG", "SET", "replica-read-only", "yes"]);
}
