//! Events for listeners, queued until the store's mutex is unlocked.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::Events;

#[cfg_attr(test, derive(Clone))]
pub(crate) struct Message {
    pub(crate) listener: Arc<dyn Events>,
    pub(crate) key: Arc<str>,
    pub(crate) owner: Arc<str>,
    pub(crate) news: News,
}

#[cfg_attr(test, derive(Clone))]
pub(crate) enum News {
    Granted,
    NextInLine { claim: Duration },
    Replaced,
}

impl Message {
    pub(crate) fn deliver(self) {
        match self.news {
            News::Granted => self.listener.granted(&self.key, &self.owner),
            News::NextInLine { claim } => {
                self.listener.next_in_line(&self.key, &self.owner, claim);
            }
            News::Replaced => self.listener.replaced(&self.key),
        }
    }
}
