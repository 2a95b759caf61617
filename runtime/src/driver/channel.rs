//! The driver's own channel, opened when it is first needed and again when it is lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use super::core::Core;
use crate::backend::{Channel, Events, StoreError, StoreErrorKind, StoreResult};
use crate::observe::telemetry;
use crate::util::pool::{Pool, Pooled};

/// One channel for all that the driver sends.
#[derive(Debug, Default)]
pub(super) struct DriverChannel {
    /// Has room for one.
    pool: Arc<Pool<(), Arc<dyn Channel>, StoreError>>,
    /// Whether it was logged that the store announces no grants: once is enough.
    logged_unannounced: AtomicBool,
}

impl DriverChannel {
    /// The open channel. Many may ask at once: one attempt serves them all, whether it succeeds or
    /// not. If a caller gives up early, as a renewal does, the attempt goes on for the next one.
    pub(super) async fn get(self: &Arc<Self>, core: &Arc<Core>) -> StoreResult<Arc<dyn Channel>> {
        let (this, core) = (Arc::clone(self), Arc::clone(core));
        let open = || Box::pin(this.open(core)) as _;
        self.pool.get_or_open((), open).await.unwrap_or_else(|| {
            let text = "the attempt to connect ended with its runtime";
            Err(StoreError::new(StoreErrorKind::Unavailable, text))
        })
    }

    /// The channel, if it is open.
    pub(super) fn get_open(&self) -> Option<Arc<dyn Channel>> {
        self.pool.get(&())
    }

    async fn open(self: Arc<Self>, core: Arc<Core>) -> StoreResult<Arc<dyn Channel>> {
        let weak = Arc::downgrade(&core);
        let events: Weak<dyn Events> = weak;
        let opened = core.backend.open_listening(events).await;
        core.log_warnings();
        let channel = opened?;
        let announced = channel.delivers_events();
        if !announced && core.has_queue() && !self.logged_unannounced.swap(true, Ordering::Relaxed)
        {
            telemetry::unannounced();
        }
        core.edit().waiters.set_announced(announced);
        Ok(channel)
    }
}

impl Pooled for Arc<dyn Channel> {
    fn is_open(&self) -> bool {
        Channel::is_open(&**self)
    }
}
