//! Redis holds writes back for a moment, as it does during an orderly failover.

use std::time::Duration;

use testkit::{RedisServer, patient, unique_key};

use crate::common::{LONG, LockText};

/// The server answers `PING` meanwhile, so the waiting connection could be taken for a dead one.
#[tokio::test]
async fn try_lock_and_release_outlast_a_pause_of_writes() {
    let server = RedisServer::start();
    let locks = patient(server.url()).wait(LONG).connect().await.unwrap();
    let pause = || server.run::<()>(&["CLIENT", "PAUSE", "700", "WRITE"]);
    for fencing in [false, true] {
        let request = locks.on(&unique_key("paused")).wait(Duration::ZERO);
        let request = if fencing { request.fencing() } else { request };

        pause();
        let guard = request.acquire().await.unwrap();
        pause();
        guard.release().await.unwrap();
    }
}
