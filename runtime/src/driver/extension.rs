//! Extensions: renewals to a different lease, requested by the holder.

use std::sync::Arc;
use std::time::Duration;

use super::core::Core;
use super::watchdog::HoldId;
use crate::backend::{HoldsEnd, Renewal, Renewed, StoreResult};
use crate::lease::Lease;

impl Core {
    /// Renews a hold now, to `wanted` from now on, but not past `max_hold`. Returns the store's
    /// answer.
    pub(crate) async fn extend(
        self: &Arc<Self>,
        id: HoldId,
        lease: &Lease,
        wanted: Duration,
    ) -> StoreResult<Renewed> {
        let channel = self.channel().await?;
        let _extension = Extension::begin(self, id);
        let sent_at = self.now();
        let wanted = match self.capabilities.holds_end {
            HoldsEnd::WithSession(lease) => lease,
            HoldsEnd::WithLease | HoldsEnd::WithProcess => wanted,
        };
        // Capped only now, since connecting may have been slow.
        let wanted = wanted.min(lease.limit().since(sent_at));
        let replies = channel.renew(&[Renewal::new(lease.lock().clone(), wanted)]).await?;
        // There is one answer for each renewal.
        let reply = replies[0];
        if reply.is_renewed() {
            self.edit().watchdog.extended(id, sent_at, wanted);
        }
        Ok(reply)
    }
}

/// Marks an extension as in flight until it is dropped.
struct Extension {
    core: Arc<Core>,
    id: HoldId,
}

impl Extension {
    fn begin(core: &Arc<Core>, id: HoldId) -> Self {
        core.edit().watchdog.extension_begins(id);
        Self { core: Arc::clone(core), id }
    }
}

impl Drop for Extension {
    fn drop(&mut self) {
        self.core.edit().watchdog.extension_ended(self.id);
    }
}
