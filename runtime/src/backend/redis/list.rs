//! Finding the held locks of a server, page by page.
//!
//! `SCAN` finds strings by their keys. They may be anything, and very large, so a script says which of them are locks,
//! and only those are sent.

use std::sync::Arc;

use super::command::admin_reply::{self, HeldLocks};
use super::command::request::{Declared, Request};
use super::command::slot::slot;
use super::connection::{Connection, SendMode};
use crate::backend::{BoxFuture, StoreErrorKind, StoreResult};
use crate::util::group::{by_group, pick};
use crate::util::join::all;

/// Keys with those who hold them, and where the next page begins: 0 after the last one.
pub(super) async fn page(
    connection: &Arc<Connection>,
    prefix: &str,
    cursor: u64,
) -> StoreResult<(HeldLocks, u64)> {
    let reply = connection.send(&Request::scan(prefix, cursor), SendMode::Plain).await?;
    let (keys, next) = admin_reply::scanned(&reply, connection.address())?;
    let mut found = Vec::new();
    for keys in keys.chunks(READ_AT_ONCE) {
        found.append(&mut held(connection, keys).await?);
    }
    let mut requests: Vec<BoxFuture<_>> = Vec::new();
    for (key, mut holders) in found {
        let connection = Arc::clone(connection);
        requests.push(Box::pin(async move {
            if is_group(&holders[0].owner) {
                let request = Request::look(&key, HOLDERS_IN_LIST);
                holders = connection.request(request, admin_reply::occupancy).await?.holders;
            }
            // All holders of a shared lock may have left in the meantime.
            Ok(if holders.is_empty() { Vec::new() } else { vec![(key, holders)] })
        }));
    }
    Ok((concat(all(requests).await)?, next))
}

/// Finds the locks among `keys`, each with the value under its key as its only holder.
async fn held(connection: &Arc<Connection>, keys: &[Arc<str>]) -> StoreResult<HeldLocks> {
    // Undeclared keys may be in any slots, and the script skips keys that the user may not read.
    match connection.send(&Request::held(keys, Declared::None), SendMode::Plain).await {
        // Some providers refuse scripts that do not declare their keys.
        Err(failure) if failure.error.kind == StoreErrorKind::Refused => {}
        reply => return admin_reply::held(&reply?, keys, connection.address()),
    }
    let is_clustered = connection.server.is_clustered();
    let slot_of = |key: &Arc<str>| if is_clustered { slot(key.as_bytes()).into() } else { 0 };
    let mut scripts: Vec<BoxFuture<_>> = Vec::new();
    for (_, positions) in &by_group(&mut keys.iter().map(slot_of)) {
        let (connection, keys) = (Arc::clone(connection), pick(keys, positions));
        scripts.push(Box::pin(async move {
            match connection.send(&Request::held(&keys, Declared::All), SendMode::Plain).await {
                // The slot has moved: the locks are in the list of another node.
                Err(failure) if is_clustered && failure.error.kind == StoreErrorKind::Refused => {
                    Ok(Vec::new())
                }
                reply => admin_reply::held(&reply?, &keys, connection.address()),
            }
        }));
    }
    concat(all(scripts).await)
}

fn concat(parts: Vec<StoreResult<HeldLocks>>) -> StoreResult<HeldLocks> {
    let mut locks = Vec::new();
    for part in parts {
        locks.append(&mut part?);
    }
    Ok(locks)
}

/// Whether the text under a key stands for several holders, `shared+<limit>/<id>`.
fn is_group(owner: &str) -> bool {
    let limit = owner.strip_prefix("shared+").and_then(|rest| rest.split_once('/'));
    limit.is_some_and(|(limit, _)| limit.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A script over so many keys takes a server some 0.2 ms.
const READ_AT_ONCE: usize = 250;

/// So many holders of one lock are named in a list.
const HOLDERS_IN_LIST: usize = 100;
