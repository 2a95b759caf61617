//! A channel for each runtime that calls a store: a connection dies with the runtime that made it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio::runtime::{self, Handle};

use super::reporter::Reporter;
use crate::backend::{Channel, Events, StoreError, StoreResult};
use crate::util::pool::Pool;

pub(crate) struct PerRuntime<C> {
    channels: Arc<Pool<runtime::Id, Arc<C>, StoreError>>,
    reporter: Reporter,
}

impl<C: Channel + 'static> PerRuntime<C> {
    /// The channel of the calling runtime, if it is open.
    pub(crate) fn current(&self) -> Option<Arc<C>> {
        self.channels.get(&Handle::try_current().ok()?.id())
    }

    /// The channel of the calling runtime, opened by `connect` if need be. Concurrent callers share
    /// one attempt.
    ///
    /// The channel must tell its [`Reporter`] when it has closed, also if its runtime has ended:
    /// nothing else removes it.
    pub(crate) fn open<F, Opening>(
        &self,
        connect: F,
    ) -> impl Future<Output = StoreResult<Arc<C>>> + Send + use<C, F, Opening>
    where
        F: FnOnce(Reporter) -> Opening + Send + 'static,
        Opening: Future<Output = StoreResult<Arc<C>>> + Send + 'static,
    {
        let (channels, reporter) = (Arc::clone(&self.channels), self.reporter.clone());
        async move {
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
                    let channel = connect(reporter.forgetting(forget)).await?;
                    has_opened.store(true, Ordering::Relaxed);
                    Ok(channel)
                }) as _
            };
            channels.get_or_open(runtime, open).await.unwrap_or_else(|| Err(given_up()))
        }
    }

    /// See [`Backend::tell_losses_to`](crate::backend::Backend::tell_losses_to).
    pub(crate) fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.reporter.set(events);
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.channels.len()
    }
}

impl<C> Default for PerRuntime<C> {
    fn default() -> Self {
        Self { channels: Arc::default(), reporter: Reporter::default() }
    }
}

impl<C: Channel + 'static> fmt::Debug for PerRuntime<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PerRuntime").field(&self.channels).finish()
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
