//! Events for listeners, queued until the store's mutex is unlocked.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::Events;

#[cfg_attr(test, derive(Clone))]
pub(crate) struct Message {
    pub(crate) listener: Arc<dyn Events>,
    pub(crate) key: Arc<str>,
    pub(crate) owner: Arc<str>,
    pub(crate) event: Event,
}

#[cfg_attr(test, derive(Clone))]
pub(crate) enum Event {
    Granted,
    NextInLine { claim: Duration },
    Replaced,
}

impl Message {
    pub(crate) fn deliver(self) {
        match self.event {
            Event::Granted => self.listener.granted(&self.key, &self.owner),
            Event::NextInLine { claim } => {
                self.listener.next_in_line(&self.key, &self.owner, claim);
            }
            Event::Replaced => self.listener.replaced(&self.key),
        }
    }
}
