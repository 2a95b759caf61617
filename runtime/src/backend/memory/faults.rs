//! Failures that a test orders, to see what the code under a lock makes of them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::backend::{Events, StoreError, StoreErrorKind, StoreResult};

/// Whether a store is down, and the clients to tell of its failures.
#[derive(Default)]
pub(super) struct Faults(Mutex<State>);

#[derive(Default)]
struct State {
    is_down: bool,
    clients: Vec<Weak<dyn Events>>,
}

impl Faults {
    pub(super) fn add_client(&self, client: Weak<dyn Events>) {
        let clients = &mut self.lock().clients;
        clients.retain(|client| client.strong_count() > 0);
        clients.push(client);
    }

    pub(super) fn clients(&self) -> Vec<Arc<dyn Events>> {
        self.lock().clients.iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn go_down(&self) {
        self.lock().is_down = true;
    }

    pub(super) fn come_up(&self) {
        self.lock().is_down = false;
    }

    /// Fails while the store is down.
    pub(super) fn check(&self) -> StoreResult<()> {
        if self.lock().is_down {
            return Err(StoreError::new(
                StoreErrorKind::Unavailable,
                "the store in memory is down",
            ));
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No outside code runs under this mutex.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
