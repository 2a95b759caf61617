//! Loads the scripts on a new connection, unless the server has them.
//!
//! After `NOSCRIPT`, a call is sent again with the script's text. But a program may exit right after it
//! has sent a release, and never read that reply. So the scripts are loaded before the first call.
//!
//! They are about 65 KB, and clients that reconnect together would saturate a slow link with them. So
//! a connection first calls the *marker*: a script that does nothing, and is loaded after the others.
//! If that call succeeds, the server has them all. `SCRIPT EXISTS` would need one more permission.

use futures_util::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult, Value};

use crate::backend::redis::command::{error, script};
use crate::backend::redis::format::LockFormat;
use crate::backend::redis::server::Server;

/// The commands for a connection's first round trip, with one reply each.
pub(super) fn questions(server: &Server) -> Vec<Cmd> {
    let format = server.config.format;
    if server.may_be_sharded() {
        // Only one of the proxy's servers would answer a call of the marker.
        return loads(format).collect();
    }
    // The short acquire script is always loaded, which shows whether the server accepts loads. It also
    // precedes the self-test's `EVAL`: Redis 7.4 and later may evict a script that first came by `EVAL`.
    // It may still evict the self-test's renewal and release, but resending those fails no call.
    let acquire = script::loaded_for(format)[0].load();
    let hash = redis::Script::new(&marker(format)).get_hash().to_owned();
    // The marker ignores its argument, which names the call in `MONITOR` and in tests.
    vec![acquire, redis::cmd("EVALSHA").arg(hash).arg(0).arg("distlock:scripts:probe").take()]
}

/// Loads the scripts if the `replies` to the [`questions`] call for that. A refused load is no error,
/// because that script can still be sent in full.
pub(super) async fn finish(
    server: &Server,
    redis: &MultiplexedConnection,
    replies: &[Value],
) -> RedisResult<()> {
    // For a known proxy, the questions were the loads themselves, so there are more than two replies.
    let [loaded, marker] = replies else { return Ok(()) };
    // The server may have turned out to be a proxy since the questions were sent.
    let has_scripts = error::in_reply(marker).is_none() && !server.may_be_sharded();
    if has_scripts || error::in_reply(loaded).is_some() {
        return Ok(());
    }
    // Concurrent requests, but not one pipeline, so that each reply restarts the connect timeout.
    // Otherwise, clients that share a slow link could all time out and start over, again and again.
    let send = |load| async move { redis.clone().send_packed_command(&load).await };
    try_join_all(loads(server.config.format).map(send)).await.map(drop)
}

fn loads(format: LockFormat) -> impl Iterator<Item = Cmd> {
    let last = redis::cmd("SCRIPT").arg("LOAD").arg(marker(format)).take();
    script::loaded_for(format).iter().map(|script| script.load()).chain([last])
}

/// The marker's text. It lists the scripts' hashes, so a release with other scripts has another marker.
fn marker(format: LockFormat) -> String {
    let hashes: Vec<_> = script::loaded_for(format).iter().map(|script| script.hash()).collect();
    format!("-- Loaded: {}\nreturn 1", hashes.join(" "))
}
