//! Finding the held locks of a server, page by page.
//!
//! `SCAN` finds the strings, or in Redisson's format the hashes. A value may be anything, and very large, so a script
//! picks out the locks and returns only those.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;

use super::command::admin_reply::{self, HeldLocks};
use super::command::request::{Declared, Request};
use super::command::slot::slot;
use super::connection::Connection;
use crate::backend::redis::server::Fact;
use crate::backend::{StoreErrorKind, StoreResult};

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
            holders = connection.request(request, admin_reply::occupancy).await?.holders;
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
    let is_sharded = connection.server.is(Fact::Sharded);
    // Undeclared keys may be in any slots, and the script skips keys that the user may not read.
    if !is_sharded {
        match connection.send(&Request::held(keys, Declared::None, format)).await {
            // Some providers refuse scripts that do not declare their keys.
            Err(failure) if failure.error.kind == StoreErrorKind::Permanent => {}
            reply => return admin_reply::held(&reply?, keys, connection.state()),
        }
    }
    let is_clustered = connection.server.is(Fact::Clustered);
    let mut keys_by_script = BTreeMap::<usize, Vec<_>>::new();
    for (index, key) in keys.iter().enumerate() {
        let script = match (is_sharded, is_clustered) {
            (true, _) => index,
            (false, true) => slot(key.as_bytes()).into(),
            (false, false) => 0,
        };
        keys_by_script.entry(script).or_default().push(Arc::clone(key));
    }
    let scripts = keys_by_script.into_values().map(|keys| async move {
        match connection.send(&Request::held(&keys, Declared::All, format)).await {
            // The slot has moved: the locks are in the list of another node.
            Err(failure) if is_clustered && failure.error.kind == StoreErrorKind::Permanent => {
                Ok(Vec::new())
            }
            reply => admin_reply::held(&reply?, &keys, connection.state()),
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
