//! `distlock ls`: which locks are held.

use distlock::{LockClient, LockHolder};

use crate::args::ListArguments;
use crate::json;
use crate::say::written;
use crate::table::Table;
use crate::text::{kind, remaining, visible, who};

pub(crate) async fn list(locks: &LockClient, arguments: &ListArguments) -> Result<u8, String> {
    let holders = all(locks, &arguments.prefix).await?;
    if arguments.json {
        for holder in &holders {
            written(json::print(&json::holder(holder)))?;
        }
        return Ok(0);
    }
    if holders.is_empty() {
        return Ok(0);
    }
    let mut table = Table::new(["KEY", "HELD BY", "HOW", "LEASE"]);
    for holder in &holders {
        let owner = holder.owner();
        table.push([visible(holder.key()), who(owner), kind(owner), remaining(holder.remaining())]);
    }
    written(table.print())?;
    Ok(0)
}

/// Lists the holders of all locks under `prefix`, sorted by key and without duplicates.
pub(crate) async fn all(locks: &LockClient, prefix: &str) -> Result<Vec<LockHolder>, String> {
    let mut holders = Vec::new();
    let mut pages = locks.locks(prefix);
    while let Some(page) = pages.next().await.map_err(|error| error.to_string())? {
        holders.extend(page);
    }
    let name = |holder: &LockHolder| (holder.key().to_owned(), holder.owner().as_str().to_owned());
    holders.sort_by_cached_key(name);
    // A lock may be on two pages.
    holders.dedup_by_key(|holder| name(holder));
    Ok(holders)
}
