//! A channel for each runtime that calls a store: a connection dies with the runtime that made it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio::runtime::{self, Handle};

use super::reporter::Reporter;
use crate::backend::{
    Backend, BoxFuture, Capabilities, Channel, Events, StoreError, StoreResult, StoreWarning,
};
use crate::util::pool::Pool;

/// The backend of a store with one connection for each runtime, and one for the driver.
#[derive(Debug)]
pub(crate) struct PerRuntime<S> {
    pub(crate) store: Arc<S>,
    channels: Arc<Pool<runtime::Id, Arc<dyn Channel>, StoreError>>,
    reporter: Reporter,
}

/// What such a store implements in place of [`Backend`], whose docs apply to methods of the same name.
pub(crate) trait Connect: fmt::Debug + Send + Sync + 'static {
    fn capabilities(&self) -> Capabilities;

    /// Opens a new channel for callers. It must tell `reporter` when it has closed, also if its
    /// runtime has ended: nothing else removes it.
    fn connect(&self, reporter: Reporter) -> impl Future<Output = Opened> + Send;

    fn open_listening(&self, events: Weak<dyn Events>) -> impl Future<Output = Opened> + Send;

    fn migrate(&self) -> impl Future<Output = StoreResult<()>> + Send {
        async { Ok(()) }
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        Vec::new()
    }
}

pub(crate) type Opened = StoreResult<Arc<dyn Channel>>;

impl<S> PerRuntime<S> {
    pub(crate) fn of(store: S) -> Self {
        Self { store: Arc::new(store), channels: Arc::default(), reporter: Reporter::default() }
    }

    #[cfg(test)]
    pub(crate) fn channel_count(&self) -> usize {
        self.channels.len()
    }
}

impl<S: Connect> Backend for PerRuntime<S> {
    fn capabilities(&self) -> Capabilities {
        self.store.capabilities()
    }

    fn migrate(&self) -> BoxFuture<StoreResult<()>> {
        let store = Arc::clone(&self.store);
        Box::pin(async move { store.migrate().await })
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        self.channels.get(&Handle::try_current().ok()?.id())
    }

    fn open(&self) -> BoxFuture<Opened> {
        let (channels, reporter) = (Arc::clone(&self.channels), self.reporter.clone());
        let store = Arc::clone(&self.store);
        Box::pin(async move {
            let runtime = current_runtime()?;
            let pool = Arc::downgrade(&channels);
            let open = move || {
                Box::pin(async move {
                    // Relaxed: if a loss is missed, nobody has used the channel yet.
                    let has_opened = Arc::new(AtomicBool::new(false));
                    let was_in_use = Arc::clone(&has_opened);
                    let forget = move || {
                        if let Some(pool) = pool.upgrade() {
                            drop(pool.remove(&runtime, |channel| !channel.is_open()));
                        }
                        was_in_use.load(Ordering::Relaxed)
                    };
                    let channel = store.connect(reporter.forgetting(forget)).await?;
                    has_opened.store(true, Ordering::Relaxed);
                    #[cfg(feature = "__simulator")]
                    let channel = super::simulated::watched(channel);
                    Ok(channel)
                }) as _
            };
            channels.get_or_open(runtime, open).await.unwrap_or_else(|| Err(given_up()))
        })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<Opened> {
        let store = Arc::clone(&self.store);
        Box::pin(async move {
            current_runtime()?;
            let channel = store.open_listening(events).await?;
            #[cfg(feature = "__simulator")]
            let channel = super::simulated::watched(channel);
            Ok(channel)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.reporter.set(events);
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        self.store.take_warnings()
    }
}

pub(crate) fn current_runtime() -> StoreResult<runtime::Id> {
    let text = "the lock store needs a tokio runtime: call this from async code that runs on tokio";
    let runtime = Handle::try_current().map_err(|_| StoreError::permanent(text));
    Ok(runtime?.id())
}

/// The error for an attempt to connect that was dropped with its runtime.
pub(crate) fn given_up() -> StoreError {
    StoreError::transient(
        "connecting to the lock store was interrupted: the runtime was shut down, or was built \
         without enable_all",
    )
}
