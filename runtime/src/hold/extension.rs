//! Extensions: renewals to a different lease, requested by the holder.

use std::time::Duration;

use crate::backend::{Expiry, Renewal, Renewed, StoreResult};
use crate::lease::Lease;
use crate::state::ClientState;
use crate::state::watchdog::HoldId;

/// Renews a hold now, to `wanted` from now on, but not past `max_hold`. Returns the store's
/// answer.
pub(crate) async fn extend(
    client: &ClientState,
    id: HoldId,
    lease: &Lease,
    wanted: Duration,
) -> StoreResult<Renewed> {
    let channel = client.channel().await?;
    let sent_at = client.now();
    let wanted = match client.capabilities.expiry {
        Expiry::WithSession(lease) => lease,
        Expiry::WithLease | Expiry::WithProcess => wanted,
    };
    // Capped only now, since connecting may have been slow.
    let wanted = wanted.min(lease.limit().since(sent_at));
    // The hold may have ended meanwhile, and passed the lock on under the same owner. Under the
    // table's mutex, either this sees that end, or the end sees this request.
    let asked = client.update(|table| {
        lease.ask_until(sent_at + wanted);
        table.watchdog.covering(id, wanted, sent_at).filter(|_| lease.over().is_none())
    });
    let Some(asked) = asked else { return Ok(Renewed::Gone) };
    let replies = channel.renew(&[Renewal::new(lease.lock().clone(), asked)]).await?;
    // There is one answer for each renewal.
    let reply = replies[0];
    if reply.is_renewed() {
        client.update(|table| table.watchdog.extended(id, sent_at, wanted));
    }
    Ok(reply)
}
