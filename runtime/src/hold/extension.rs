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
    // The clock is read only now, since connecting may have been slow.
    let sent_at = client.now();
    let wanted = match client.capabilities.expiry {
        Expiry::WithSession(lease) => lease,
        Expiry::WithLease | Expiry::WithProcess => wanted,
    };
    let asked = client.update(|table| {
        // This is capped at the end of `max_hold` itself. The margin for clock drift is subtracted
        // once, from the local deadline. With a second margin here, that deadline would pass before
        // the hold is stopped for `max_hold`, and the hold would end with `Lost`, not `HoldLimit`.
        let asked = table.watchdog.covering(id, wanted, sent_at)?;
        // The hold may have ended meanwhile, and passed the lock on under the same owner. Under the
        // table's mutex, either this sees that end, or the end sees this request.
        lease.ask_until(sent_at + wanted.min(asked));
        lease.over().is_none().then_some(asked)
    });
    let Some(asked) = asked else { return Ok(Renewed::Gone) };
    let replies = channel.renew(&[Renewal::new(lease.lock().clone(), asked)]).await?;
    // There is one answer for each renewal.
    let reply = replies[0];
    if reply.is_renewed() {
        client.update(|table| table.watchdog.extended(id, sent_at, wanted.min(asked)));
    }
    Ok(reply)
}
