//! What leaders and jobs need of a client besides its public API.

use std::future::Future;

use super::LockClient;
use crate::error::{LockError, LockErrorKind};
use crate::util::owner_id::OwnerId;

impl LockClient {
    /// Awaits `future`. Drops it and fails with `ShutDown` when [`shutdown`](Self::shutdown) begins.
    pub(crate) async fn until_shutdown<F: Future>(
        &self,
        future: F,
    ) -> Result<F::Output, LockError> {
        tokio::select! {
            biased;
            () = self.0.core.shutdown_begun() => {
                Err(LockError::new(LockErrorKind::ShutDown, "the lock client was shut down"))
            }
            output = future => Ok(output),
        }
    }

    /// Whether this client made `owner`.
    pub(crate) fn is_own(&self, owner: &str) -> bool {
        OwnerId::of(owner).is_some_and(|id| id.client() == self.0.core.instance.client())
    }
}
