//! Finding the held locks of a server, page by page.
//!
//! `SCAN` finds the strings, or in Redisson's format the hashes. A value may be anything, and very large, so a script
//! picks out the locks and returns only those.

use std::sync::Arc;

use futures_util::future::join_all;

use super::command::admin_reply::{self, HeldLocks};
use super::command::request::{Declared, Request};
use super::connection::Connection;
use crate::backend::StoreResult;
use crate::backend::redis::server::Fact;

/// Returns one page of locks, and the cursor of the next page: 0 after the last page.
pub(super) async fn page(
    connection: &Arc<Connection>,
    prefix: &str,
    cursor: u64,
) -> StoreResult<(HeldLocks, u64)> {
    let format = connection.server.config.format;
    let reply = connection.send(&Request::scan(prefix, cursor, format)).await?;
    let (keys, next) = admin_reply::scanned(&reply, connection.state())?;
    let mut found = Vec::new();
    for keys in keys.chunks(READ_AT_ONCE) {
        found.append(&mut held(connection, keys).await?);
    }
    let locks = found.into_iter().map(|(key, mut holders)| async move {
        if is_group(&holders[0].owner) {
            let request = Request::look(&key, HOLDERS_IN_LIST);
            holders = match connection.send_if_served(&request).await? {
                Some(reply) => admin_reply::occupancy(reply, connection.state())?.holders,
                // The slot is moving, so the list misses this lock.
                None => Vec::new(),
            };
        }
        Ok((key, holders))
    });
    let mut locks = join_all(locks).await.into_iter().collect::<StoreResult<HeldLocks>>()?;
    // All holders of a shared lock may have left in the meantime.
    locks.retain(|(_, holders)| !holders.is_empty());
    Ok((locks, next))
}

/// Finds the locks among `keys`, each with the value under its key as its only holder.
async fn held(connection: &Arc<Connection>, keys: &[Arc<str>]) -> StoreResult<HeldLocks> {
    let format = connection.server.config.format;
    // Undeclared keys may be in any slots, and the script skips keys that the user may not read.
    if !connection.server.is(Fact::Sharded) {
        match connection.send(&Request::held(keys, Declared::None, format)).await {
            // Some providers refuse scripts that do not declare their keys.
            Err(failure) if failure.is_refusal => {}
            reply => return admin_reply::held(&reply?, keys, connection.state()),
        }
    }
    // Declared keys may have to share a slot or a shard, so each key gets a script of its own.
    let scripts = keys.chunks(1).map(|key| async move {
        match connection.send(&Request::held(key, Declared::All, format)).await {
            // The script for undeclared keys skips these keys too.
            Err(failure) if failure.redirect.is_some() || failure.is_key_forbidden => {
                Ok(Vec::new())
            }
            reply => admin_reply::held(&reply?, key, connection.state()),
        }
    });
    let parts: StoreResult<Vec<_>> = join_all(scripts).await.into_iter().collect();
    Ok(parts?.into_iter().flatten().collect())
}

/// Whether the value under a key names a group of holders: `shared+<limit>/<id>`.
fn is_group(owner: &str) -> bool {
    let limit = owner.strip_prefix("shared+").and_then(|rest| rest.split_once('/'));
    limit.is_some_and(|(limit, _)| limit.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Keys per script call. A call of this size takes the server about 0.2 ms.
const READ_AT_ONCE: usize = 250;

/// The maximum number of holders listed for one lock.
const HOLDERS_IN_LIST: usize = 100;
