//! Blocking calls.
//!
//! Their futures call the program's subscriber and recorder, so the calling thread polls them. The
//! driver's runtime provides timers and connections. Such a future must not await tokio's
//! `yield_now`, which leaves the wake-up to the runtime that the caller may be blocking.

use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::Handle;
use tokio::task::unconstrained;

use crate::error::{LockError, LockErrorKind};
use crate::state::ClientState;
use crate::util::task;

/// Blocks until `future` is ready.
///
/// # Errors
///
/// The driver's thread cannot be started, or the process has forked since it started.
pub(crate) fn block_on<T: Send>(
    client: &Arc<ClientState>,
    future: impl Future<Output = T> + Send,
) -> Result<T, LockError> {
    // Check this first: after a fork, a thread that no longer exists may hold the table's mutex.
    client.process.check().map_err(|text| LockError::new(LockErrorKind::Config, text))?;
    client.table().caller_blocks();
    let _blocked = Blocked { client };
    let failed = |text: String| LockError::new(LockErrorKind::Backend, text);
    let runtime = client.own_driver(&mut client.table()).cloned();
    let runtime = runtime.map_err(|error| failed(error.to_string()))?;
    let run = || poll_to_end(&runtime, future);
    if task::can_enter_runtime() {
        return Ok(run());
    }
    task::on_new_thread(run)
        .map_err(|error| failed(format!("cannot start a thread for the call: {error}")))
}

/// Unlike `Handle::block_on`, this also works on a thread of another runtime.
fn poll_to_end<F: Future>(runtime: &Handle, future: F) -> F::Output {
    let _entered = runtime.enter();
    // The budget of the caller's task is not refilled while it blocks.
    let mut future = pin!(unconstrained(future));
    // Not `thread::park`: a subscriber that parks too would consume the wake-up.
    let (wake, woken) = mpsc::sync_channel(1);
    let waker = Waker::from(Arc::new(Signal(wake)));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => woken.recv().expect("the waker is alive"),
        }
    }
}

struct Signal(mpsc::SyncSender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // This fails if a wake-up is pending, or the call has ended.
        let _ = self.0.try_send(());
    }
}

/// Keeps the driver's thread alive while a caller blocks, even if the client's last handle is gone.
struct Blocked<'a> {
    client: &'a ClientState,
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        let mut table = self.client.table();
        table.caller_returns();
        let may_end = table.is_left_by_all();
        drop(table);
        if may_end {
            self.client.wake_driver.notify_waiters();
        }
    }
}
