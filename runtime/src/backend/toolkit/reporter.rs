//! How a channel reaches the [`Events`] of its client.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use crate::backend::Events;

/// Passes events on to a client, once that has registered and while it lives.
#[derive(Clone, Default)]
pub(crate) struct Reporter {
    events: Arc<OnceLock<Weak<dyn Events>>>,
    forget: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

impl Reporter {
    #[cfg_attr(not(any(feature = "mysql", feature = "postgres")), allow(dead_code))]
    pub(crate) fn to(events: Weak<dyn Events>) -> Self {
        Self { events: Arc::new(events.into()), forget: None }
    }

    /// Registers the client. A backend has only one, so later calls change nothing.
    pub(crate) fn set(&self, events: Weak<dyn Events>) {
        self.events.get_or_init(|| events);
    }

    /// A reporter for one channel. `forget` removes the closed channel from where it is kept, and
    /// tells whether anybody may have used it.
    pub(crate) fn forgetting(self, forget: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { forget: Some(Arc::new(forget)), ..self }
    }

    pub(crate) fn tell(&self, deliver: impl FnOnce(&dyn Events)) {
        if let Some(events) = self.events.get().and_then(Weak::upgrade) {
            deliver(&*events);
        }
    }

    /// Reports that the channel has closed. Locks may be lost with it, as in a failover.
    pub(crate) fn closed(&self) {
        if self.forget.as_ref().is_none_or(|forget| forget()) {
            self.tell(|events| events.interrupted());
        }
    }
}

impl fmt::Debug for Reporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reporter").finish_non_exhaustive()
    }
}
