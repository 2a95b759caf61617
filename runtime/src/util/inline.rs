//! Polls a request *inline*: from a `Drop` or a waker, instead of from a task.
//!
//! A tokio timer panics if it is polled after its runtime has shut down. A task is safe from that, since
//! the runtime drops its tasks first. An inline poll is not, and tokio offers no way to check or to delay
//! the shutdown. So **an inline poll must not poll a timer**. Code that a release can reach takes its
//! timeouts from `util/timeout.rs`, or awaits [`until_in_task`] before it polls a timer.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// Polls `future` inline. If it needs a timer, it calls `waker` and stays pending until a task polls it.
pub(crate) fn poll<F: Future + ?Sized>(future: Pin<&mut F>, waker: &Waker) -> Poll<F::Output> {
    let _restore = Restore(IS_POLLING.replace(true));
    future.poll(&mut Context::from_waker(waker))
}

/// Whether this thread is in an inline poll.
pub(crate) fn is_polling() -> bool {
    IS_POLLING.get()
}

/// Completes at the first poll that is not inline.
pub(crate) fn until_in_task() -> impl Future<Output = ()> + Unpin {
    poll_fn(|context| {
        if !is_polling() {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Restores the earlier value: one inline poll can call the waker that starts another.
struct Restore(bool);

impl Drop for Restore {
    fn drop(&mut self) {
        IS_POLLING.set(self.0);
    }
}

thread_local! {
    /// It has no destructor, so the destructors of other thread-locals can use it.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
}
