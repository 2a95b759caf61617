//! `distlock inspect`: who holds a lock, and who waits for it.

use std::io::{self, Write, stdout};

use distlock::{LockClient, LockKey, LockStatus};

use crate::args::InspectArguments;
use crate::json;
use crate::say::written;
use crate::text::{kind, remaining, visible, who};

pub(crate) async fn inspect(
    locks: &LockClient,
    arguments: &InspectArguments,
) -> Result<u8, String> {
    let status = locks.inspect(LockKey::verbatim(arguments.key.clone())).await;
    let status = status.map_err(|error| error.to_string())?;
    let printed = if arguments.json {
        json::print(&json::status(&status))
    } else {
        print(&status, &mut stdout().lock())
    };
    written(printed)?;
    Ok(0)
}

/// Prints the status in human-readable form.
pub(crate) fn print(status: &LockStatus, out: &mut impl Write) -> io::Result<()> {
    let key = visible(status.key());
    let is_free = status.holders().is_empty();
    writeln!(out, "{key} is {}", if is_free { "free" } else { "held by" })?;
    for holder in status.holders() {
        let owner = holder.owner();
        writeln!(out, "  {}, {}, {}", who(owner), kind(owner), remaining(holder.remaining()))?;
    }
    match status.waiting_total() {
        None | Some(0) if is_free => Ok(()),
        None => writeln!(out, "this store does not say who waits"),
        Some(0) => writeln!(out, "nobody waits"),
        Some(total) => {
            writeln!(out, "waiting, the next one first: {total}")?;
            status
                .waiting()
                .iter()
                .try_for_each(|owner| writeln!(out, "  {}, {}", who(owner), kind(owner)))
        }
    }
}
