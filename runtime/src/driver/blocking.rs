//! Blocking calls: their futures run on the driver's own thread.

use std::future::Future;

use super::core::Core;
use super::state::{DriverLocation, Phase};
use crate::error::{LockError, LockErrorKind};
use crate::util::task;

impl Core {
    /// Runs `future` on the driver's own thread, which is started if need be, and blocks until it
    /// is ready.
    ///
    /// # Errors
    ///
    /// The thread cannot be started or ends early, or the process has forked since it started.
    pub(crate) fn block_on<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, LockError> {
        // Check this first: after a fork, a thread that no longer exists may hold the state's
        // mutex.
        self.home.check().map_err(|text| LockError::new(LockErrorKind::Config, text))?;
        let _blocked = Blocked::begin(self);
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let thread = self.thread.wait().ok_or_else(no_thread)?;
        let work = async move {
            // The caller blocks on `receiver`, so the send cannot fail.
            let _ = sender.send(future.await);
        };
        task::spawn_on(&thread, Box::pin(work));
        receiver.recv().map_err(|_| no_thread())
    }
}

fn no_thread() -> LockError {
    let text = "the client's thread could not be started, or ended: shut down, or the system has no \
                threads left";
    LockError::new(LockErrorKind::ShutDown, text)
}

/// Keeps the driver's thread alive while a caller blocks, even if the client's last handle is gone.
struct Blocked<'a> {
    core: &'a Core,
}

impl<'a> Blocked<'a> {
    fn begin(core: &'a Core) -> Self {
        let start = {
            let mut state = core.lock();
            state.blocked += 1;
            let runs = state.drivers.contains(&DriverLocation::OwnThread);
            state.drivers.extend((!runs).then_some(DriverLocation::OwnThread));
            !runs
        };
        if start {
            core.start(DriverLocation::OwnThread);
        }
        Self { core }
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        let mut state = self.core.lock();
        state.blocked -= 1;
        let may_end = state.blocked == 0 && state.phase != Phase::Open;
        drop(state);
        if may_end {
            self.core.wake.notify_waiters();
        }
    }
}
