//! Finding the held locks of a server, page by page.
//!
//! `SCAN` finds strings by their keys. They may be anything, and very large, so a script says which of them are locks,
//! and only those are sent.

use std::sync::Arc;

use super::command::admin_reply;
use super::command::request::{Declared, Request};
use super::command::slot::slot;
use super::connection::Connection;
use crate::backend::{Holder, StoreErrorKind, StoreResult};
use crate::util::group::{by_group, pick};
use crate::util::join::all;

/// Keys with those who hold them, and where the next page begins: 0 after the last one.
pub(super) async fn page(
    connection: &Arc<Connection>,
    prefix: &str,
    cursor: u64,
) -> StoreResult<(Vec<(Arc<str>, Vec<Holder>)>, u64)> {
    let request = Request::scan(prefix, cursor);
    let (keys, next) = connection.request(request, admin_reply::scanned).await?;
    let mut found = Vec::new();
    for keys in keys.chunks(READ_AT_ONCE) {
        let mut texts = Vec::new();
        for key in keys {
            texts.push(key.as_str());
        }
        found.append(&mut held(connection, &texts).await?);
    }
    let mut requests = Vec::new();
    for (key, holder) in found {
        requests.push(Box::pin(async move {
            if !is_name_of_several(&holder.owner) {
                return Ok((key, vec![holder]));
            }
            let request = Request::look(&key, HOLDERS_IN_LIST);
            let seen = connection.request(request, admin_reply::occupancy).await?;
            Ok((key, seen.holders))
        }));
    }
    let answers: Vec<StoreResult<_>> = all(requests).await;
    let mut locks = Vec::new();
    for answer in answers {
        let (key, holders) = answer?;
        // Of several holders all may have left meanwhile.
        if !holders.is_empty() {
            locks.push((key, holders));
        }
    }
    Ok((locks, next))
}

/// Those of `keys` that are locks, with what stands under them.
async fn held(connection: &Arc<Connection>, keys: &[&str]) -> StoreResult<Vec<(Arc<str>, Holder)>> {
    let named = |keys: &[&str], found: Vec<(usize, Holder)>| -> Vec<(Arc<str>, Holder)> {
        let mut named = Vec::new();
        for (position, holder) in found {
            if let Some(key) = keys.get(position) {
                named.push((Arc::from(*key), holder));
            }
        }
        named
    };
    // Undeclared, keys may be in any slots, and those that the user may not read are left out.
    let request = Request::held(keys, Declared::None);
    match connection.request(request, admin_reply::held).await {
        // Some providers refuse scripts that do not declare their keys.
        Err(error) if error.kind == StoreErrorKind::Refused => {}
        found => return Ok(named(keys, found?)),
    }
    let is_clustered = connection.server.is_clustered();
    let slot_of = |key: &&str| if is_clustered { slot(key.as_bytes()).into() } else { 0 };
    let slots = by_group(&mut keys.iter().map(slot_of));
    let mut scripts = Vec::new();
    for (_, positions) in &slots {
        let keys = pick(keys, positions);
        let request = Request::held(&keys, Declared::All);
        let request = connection.request(request, admin_reply::held);
        scripts.push(Box::pin(async move {
            match request.await {
                // The slot has moved: the locks are in the list of another node.
                Err(error) if is_clustered && error.kind == StoreErrorKind::Refused => {
                    Ok(Vec::new())
                }
                found => Ok(named(&keys, found?)),
            }
        }));
    }
    let answers: Vec<StoreResult<_>> = all(scripts).await;
    let mut found = Vec::new();
    for answer in answers {
        found.append(&mut answer?);
    }
    Ok(found)
}

/// Whether the text under a key stands for several holders, `shared+<limit>/<id>`.
fn is_name_of_several(owner: &str) -> bool {
    let limit = owner.strip_prefix("shared+").and_then(|rest| rest.split_once('/'));
    limit.is_some_and(|(limit, _)| limit.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A script over so many keys takes a server some 0.2 ms.
const READ_AT_ONCE: usize = 250;

/// So many holders of one lock are named in a list.
const HOLDERS_IN_LIST: usize = 100;
