//! The channels that a client has open, on which one request can be tried when another has failed.

use std::future::pending;
use std::sync::{Arc, OnceLock, Weak};

use tokio::runtime::Handle;

use super::borrowed::BorrowedChannel;
use crate::backend::{Backend, Channel};
use crate::util::mutex::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Channels {
    /// The runtimes that have called the client. The store keeps a channel for each.
    runtimes: Mutex<Vec<Handle>>,
    driver: Mutex<Option<OfDriver>>,
    /// Set once a warning has said why the driver's channel delivers no events.
    polling_explained: OnceLock<()>,
}

/// The channel that the driver has opened last.
#[derive(Clone, Debug)]
struct OfDriver {
    channel: Weak<dyn Channel>,
    home: Option<Handle>,
}

impl Channels {
    /// Adds the calling runtime. Forgets those that have ended, since a handle keeps files open.
    pub(crate) fn add_current(&self) {
        let Ok(here) = Handle::try_current() else { return };
        let mut runtimes = self.runtimes.lock();
        if runtimes.iter().all(|known| known.id() != here.id()) {
            runtimes.retain(is_alive);
            runtimes.push(here);
        }
    }

    pub(super) fn is_on_callers_runtime(&self) -> bool {
        let is_known = |here: Handle| self.runtimes.lock().iter().any(|it| it.id() == here.id());
        Handle::try_current().is_ok_and(is_known)
    }

    /// Records the driver's channel. `home` is the runtime of the driver's own thread, if the store needs one.
    pub(crate) fn set_driver(&self, channel: &Arc<dyn Channel>, home: Option<Handle>) {
        *self.driver.lock() = Some(OfDriver { channel: Arc::downgrade(channel), home });
    }

    /// Forgets a driver whose thread ends, since the handle of its runtime keeps files open.
    pub(crate) fn forget_driver(&self) {
        *self.driver.lock() = None;
    }

    /// Records that a warning says why waiters poll. Returns whether it is the first such warning.
    pub(crate) fn note_polling_explained(&self) -> bool {
        self.polling_explained.set(()).is_ok()
    }

    /// The driver's channel, if it is open.
    pub(super) fn of_driver(&self) -> Option<BorrowedChannel> {
        let OfDriver { channel, home } = self.driver.lock().clone()?;
        let channel = channel.upgrade().filter(|channel| channel.is_open())?;
        Some(BorrowedChannel { channel, home })
    }

    /// The open channels of the callers. Each answers only while its runtime is polled.
    ///
    /// Only the driver may poll requests on them, since its runtime is always polled. Others must
    /// [borrow](Self::borrow_from_callers) them.
    pub(crate) fn of_callers(&self, backend: &dyn Backend) -> Vec<Arc<dyn Channel>> {
        self.borrow_from_callers(backend).into_iter().map(|it| it.channel).collect()
    }

    /// The open channels of the callers, for use on any runtime.
    pub(super) fn borrow_from_callers(&self, backend: &dyn Backend) -> Vec<BorrowedChannel> {
        let runtimes = self.runtimes.lock().clone();
        let channel_of = |runtime: &Handle| {
            let _context = runtime.enter();
            Some(BorrowedChannel { channel: backend.channel()?, home: Some(runtime.clone()) })
        };
        runtimes.iter().filter_map(channel_of).collect()
    }
}

/// A runtime that has ended drops a new task at once.
fn is_alive(runtime: &Handle) -> bool {
    let probe = runtime.spawn(pending::<()>());
    let is_alive = !probe.is_finished();
    probe.abort();
    is_alive
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn each_runtime_is_listed_once_until_it_has_ended() {
        let channels = Channels::default();
        let runtime = || Builder::new_current_thread().build().unwrap();
        let lasting = runtime();
        for _ in 0..5 {
            lasting.block_on(async { channels.add_current() });
            runtime().block_on(async { channels.add_current() });
        }
        let runtimes = channels.runtimes.lock();
        assert_eq!((runtimes.len(), runtimes[0].id()), (2, lasting.handle().id()));
    }
}
