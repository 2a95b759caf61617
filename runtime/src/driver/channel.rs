//! The driver's own channel, opened by `connect` or when it is first needed, and again when it is
//! lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use super::core::Core;
use super::state::DriverConnection;
use crate::backend::{Channel, Events, StoreError, StoreErrorKind, StoreResult};
use crate::observe::telemetry;
use crate::util::pool::Pool;

/// The channel for the driver's requests.
#[derive(Debug, Default)]
pub(super) struct DriverChannel {
    /// Holds at most one channel.
    pool: Arc<Pool<(), Arc<dyn Channel>, StoreError>>,
    /// Whether the warning that the store announces no grants has been logged.
    logged_unannounced: AtomicBool,
}

impl DriverChannel {
    /// Returns the channel, opening it if needed. Concurrent callers share one attempt and its
    /// result. If a caller gives up early, as a renewal may, the attempt continues for the next.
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
        if !announced
            && core.capabilities.has_queue
            && !self.logged_unannounced.swap(true, Ordering::Relaxed)
        {
            telemetry::unannounced();
        }
        let admin = Arc::clone(&channel).into_admin();
        let answers = admin.is_some_and(|it| it.roll_call().is_some_and(|it| it.hears_calls()));
        let mut state = core.edit();
        state.waiters.set_announced(announced);
        state.answers_roll_calls = answers;
        core.instance.set_answers_roll_calls(answers);
        Ok(channel)
    }
}

impl Core {
    /// Has the driver open its channel, if renewals need one. Returns once that has succeeded or
    /// failed.
    pub(crate) async fn connect_for_renewals(&self) {
        if !self.renews_on_own_thread() || self.may_write().is_err() {
            return;
        }
        self.edit().want_connection(self.now());
        loop {
            let tried = self.connection_tried.notified();
            let connection = self.lock().connection;
            if !matches!(connection, DriverConnection::Wanted | DriverConnection::Opening) {
                return;
            }
            tried.await;
        }
    }
}
