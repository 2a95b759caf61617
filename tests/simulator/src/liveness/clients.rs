//! Plays a workload on real `LockClient`s of one memory store.

use std::rc::Rc;
use std::time::Duration;

use distlock::__simulator::set_world;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey};

use super::network::{Surroundings, in_paused_time};
use super::workload::{CLIENTS, Call, Workload};

/// Returns the outcome of each call.
pub(super) fn play(workload: &Workload) -> Vec<Result<(), LockError>> {
    let outcomes = in_paused_time(async |clock| {
        set_world(Some(Rc::new(Surroundings::new(workload.network, clock))));
        let store = MemoryStore::new();
        let client = |()| LockClient::builder().memory_store(store.clone()).build();
        let clients = [(); CLIENTS].map(client).map(|built| built.expect("valid settings"));
        let make = |call: Call| {
            let key = |key| LockKey::literal(format!("{}:{}:{key}", call.stream, call.position));
            let request = clients[call.client].lock_all((0..call.keys).map(key));
            let hold = async move |_| clock.until(clock.now_ms() + call.hold_ms).await;
            request.wait(Duration::from_millis(call.wait_ms)).run(hold)
        };
        workload.play(clock, make).await
    });
    set_world(None);
    outcomes
}
