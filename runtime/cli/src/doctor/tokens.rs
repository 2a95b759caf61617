//! Whether fencing tokens would go back if the store lost its counter.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::{LockClient, LockKey};

use super::finding::Finding;
use crate::text::time;

/// Compares a new token with our clock, on the stores whose tokens follow a clock.
pub(super) async fn check(locks: &LockClient, key: String) -> Finding {
    let address = locks.address();
    if ["etcd", "redisson", "zookeeper"].iter().any(|store| address.starts_with(store)) {
        return Finding::not_checked("tokens", "this store's tokens do not follow a clock");
    }
    let issued = locks.lock(LockKey::verbatim(key)).run(async |held| held.fencing_token().await);
    let token = match issued.await.and_then(|token| token) {
        Ok(token) => token.get(),
        Err(error) => return Finding::not_checked("tokens", error),
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let ahead = Duration::from_millis(token / TOKENS_PER_MILLI).saturating_sub(now);
    let slot = if address.contains("-cluster:") { " of one hash slot" } else { "" };
    if ahead < Duration::from_secs(1) {
        return Finding::right("tokens", format!("the counter{slot} is at {token}"));
    }
    let text = format!(
        "the counter{slot} is at {token}, {} ahead of our clock: if the store loses this counter, \
         fencing tokens go back, and fenced writes are refused for that long",
        time(ahead)
    );
    let remedy = "check the clocks of this machine and of the server, and keep the counter until \
                  they have caught up with it. If it is lost before then, follow \"Resetting the \
                  fence column\" in the manual, which begins with stopping your service";
    Finding::wrong("tokens", text).remedy(remedy)
}

const TOKENS_PER_MILLI: u64 = 2048;
