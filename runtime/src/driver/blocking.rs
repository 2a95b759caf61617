//! Blocking calls: their futures run on the driver's own thread.

use std::sync::{Arc, mpsc};

use super::run::start;
use crate::error::{LockError, LockErrorKind};
use crate::state::{ClientState, DriverLocation, Phase};

/// Runs `future` on the driver's own thread, which is started if need be, and blocks until it
/// is ready.
///
/// # Errors
///
/// The thread cannot be started or ends early, or the process has forked since it started.
pub(crate) fn block_on<T: Send + 'static>(
    client: &Arc<ClientState>,
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T, LockError> {
    // Check this first: after a fork, a thread that no longer exists may hold the table's mutex.
    client.home.check().map_err(|text| LockError::new(LockErrorKind::Config, text))?;
    let _blocked = Blocked::begin(client);
    let (sender, receiver) = mpsc::sync_channel(1);
    let thread = client.thread.wait().ok_or_else(no_thread)?;
    thread.spawn(async move {
        // The caller blocks on `receiver`, so the send cannot fail.
        let _ = sender.send(future.await);
    });
    receiver.recv().map_err(|_| no_thread())
}

fn no_thread() -> LockError {
    let text = "the client's background thread is not running: the client was shut down, or the \
                system cannot start more threads";
    LockError::new(LockErrorKind::ShutDown, text)
}

/// Keeps the driver's thread alive while a caller blocks, even if the client's last handle is gone.
struct Blocked<'a> {
    client: &'a ClientState,
}

impl<'a> Blocked<'a> {
    fn begin(client: &'a Arc<ClientState>) -> Self {
        let mut table = client.table();
        table.blocked += 1;
        let is_missing = table.add_driver(DriverLocation::OwnThread);
        drop(table);
        if is_missing {
            start(Arc::clone(client), DriverLocation::OwnThread);
        }
        Self { client }
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        let mut table = self.client.table();
        table.blocked -= 1;
        let may_end = table.blocked == 0 && table.phase != Phase::Open;
        drop(table);
        if may_end {
            self.client.wake_driver.notify_waiters();
        }
    }
}
