//! The channel of each runtime: a connection dies with the runtime that made it.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use tokio::runtime::{self, Handle};

use super::channel::RedisChannel;
use super::connection::state::{ConnectionState, Owner};
use super::server::Server;
use crate::backend::{Events, StoreError, StoreErrorKind, StoreResult};
use crate::util::pool::Pool;

#[derive(Default)]
pub(crate) struct RuntimeChannels {
    channels: Arc<Channels>,
    losses: Arc<Losses>,
}

/// The receiver of notifications about lost connections.
type Losses = OnceLock<Weak<dyn Events>>;

type Channels = Pool<runtime::Id, Arc<RedisChannel>, StoreError>;

impl RuntimeChannels {
    /// The channel of the calling runtime, if it is open.
    pub(crate) fn current(&self) -> Option<Arc<RedisChannel>> {
        self.channels.get(&Handle::try_current().ok()?.id())
    }

    /// Notifies `events` whenever a connection is lost, since held locks may be lost too.
    pub(crate) fn tell_losses_to(&self, events: Weak<dyn Events>) {
        // Each client calls this only once.
        let _ = self.losses.set(events);
    }

    /// The channel of the calling runtime, opened if need be.
    pub(crate) fn open(
        &self,
        server: &Arc<Server>,
    ) -> impl Future<Output = StoreResult<Arc<RedisChannel>>> + Send + use<> {
        let (channels, server) = (Arc::clone(&self.channels), Arc::clone(server));
        let losses = Arc::clone(&self.losses);
        async move {
            let runtime = Handle::try_current().map_err(|_| no_runtime())?.id();
            let owner =
                Arc::new(OneRuntime { channels: Arc::downgrade(&channels), runtime, losses });
            let open = move || Box::pin(RedisChannel::open(server, owner, None)) as _;
            channels.get_or_open(runtime, open).await.unwrap_or_else(|| Err(given_up()))
        }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.channels.len()
    }
}

/// The owner of a connection that serves the requests of one runtime.
struct OneRuntime {
    channels: Weak<Channels>,
    runtime: runtime::Id,
    losses: Arc<Losses>,
}

impl Owner for OneRuntime {
    fn closed(&self, connection: &ConnectionState) {
        if let Some(channels) = self.channels.upgrade() {
            let is_it = |channel: &Arc<RedisChannel>| {
                std::ptr::eq(&**channel.connection().state(), connection)
            };
            let lost = channels.remove(&self.runtime, is_it);
            if lost.is_some()
                && let Some(events) = self.losses.get().and_then(Weak::upgrade)
            {
                events.interrupted();
            }
        }
    }
}

impl fmt::Debug for RuntimeChannels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RuntimeChannels").field(&self.channels).finish()
    }
}

pub(crate) fn no_runtime() -> StoreError {
    StoreError::new(
        StoreErrorKind::Refused,
        "redis can be reached from within a tokio runtime only: call this from async code on tokio",
    )
}

pub(crate) fn given_up() -> StoreError {
    StoreError::new(
        StoreErrorKind::Unavailable,
        "connecting to redis ended early: the runtime was shut down, or was built without enable_all",
    )
}
