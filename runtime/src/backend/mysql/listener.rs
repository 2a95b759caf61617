//! The receiver of store events, such as a lost connection.

use std::sync::{Arc, OnceLock, Weak};

use crate::backend::Events;

/// The client's driver, once it has registered.
#[derive(Clone, Debug, Default)]
pub(super) struct Listener(Arc<OnceLock<Weak<dyn Events>>>);

impl Listener {
    /// Registers the driver. Later calls are ignored.
    pub(super) fn set(&self, events: Weak<dyn Events>) {
        let _ = self.0.set(events);
    }

    pub(super) fn events(&self) -> Option<Arc<dyn Events>> {
        self.0.get()?.upgrade()
    }
}

impl From<Weak<dyn Events>> for Listener {
    fn from(events: Weak<dyn Events>) -> Self {
        Self(Arc::new(events.into()))
    }
}
