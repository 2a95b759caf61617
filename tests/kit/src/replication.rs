//! Waiting until a new replica receives writes.

use std::time::Duration;

use super::eventually::eventually_blocking;
use super::query::query;
use super::redis_server::RedisServer;

/// Waits until a write to `primary` has reached `replica`. Both have this `password`, if any. It empties
/// the primary, so call it before the first lock.
///
/// Redis reports a new replica as online up to a second before it sends that replica any write. A call that
/// waits for replicas would fail in that time, although the test has caused no fault.
pub fn wait_for_replication(primary: &RedisServer, replica: &RedisServer, password: Option<&str>) {
    let run = |server: &RedisServer, words: &[&str]| -> String {
        let reply = query(server.address(), password, words, LIMIT).expect("the server answers");
        redis::from_redis_value(reply).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    };
    eventually_blocking("the replica receives writes", LIMIT, || {
        // This write needs no key of a cluster node's slots, and leaves nothing behind.
        run(primary, &["FLUSHALL"]);
        run(replica, &["INFO", "commandstats"]).contains("cmdstat_flushall")
    });
}

const LIMIT: Duration = Duration::from_secs(30);
