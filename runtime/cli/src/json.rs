//! JSON output. Fields may be added, but are never renamed.

use std::io::{self, Write, stdout};
use std::time::Duration;

use distlock::{LockHolder, LockKind, LockOwner, LockStatus};
use serde_json::{Value, json};

/// One holder of one lock.
pub(crate) fn holder(holder: &LockHolder) -> Value {
    let mut value = owner(holder.owner());
    value["key"] = holder.key().into();
    value["remaining_ms"] = milliseconds(holder.remaining());
    value
}

/// A lock with its holders and waiters.
pub(crate) fn status(status: &LockStatus) -> Value {
    json!({
        "key": status.key(),
        "holders": status.holders().iter().map(holder).collect::<Vec<_>>(),
        "waiting": status.waiting().iter().map(owner).collect::<Vec<_>>(),
        "waiting_total": status.waiting_total(),
    })
}

fn owner(owner: &LockOwner) -> Value {
    let max_holders = match owner.kind() {
        LockKind::Exclusive => json!(1),
        LockKind::Limited(limit) => json!(limit),
        // No limit.
        _ => Value::Null,
    };
    json!({
        "owner": owner.as_str(),
        "instance": owner.instance(),
        "host": owner.host(),
        "process": owner.process(),
        "max_holders": max_holders,
    })
}

/// Converts to milliseconds, or to `null` for a hold that never expires.
fn milliseconds(duration: Duration) -> Value {
    u64::try_from(duration.as_millis()).map_or(Value::Null, Into::into)
}

/// Writes one line.
pub(crate) fn print(value: &Value) -> io::Result<()> {
    writeln!(stdout().lock(), "{value}")
}
