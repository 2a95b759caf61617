//! The threads that keep locks alive.
//!
//! They run none of the program's code, which may block, apart from wakers, the `credentials` closure
//! and a `LockStore`. Our own events and metrics go through `observe::relay`.

use std::cell::Cell;
use std::sync::mpsc::{self, SendError};
use std::{io, thread};

use tokio::runtime::{Builder, Handle, Runtime};

/// Starts a thread with a runtime of its own. If this succeeds, `work` will run.
pub(crate) fn start(
    name: &str,
    work: impl FnOnce(&Runtime) + Send + 'static,
) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    // A failed spawn drops its closure, and dropping a runtime in async code panics.
    let (sender, receiver) = mpsc::channel::<Runtime>();
    let spawned = thread::Builder::new().name(name.to_owned()).spawn(move || {
        IS_CURRENT.set(true);
        work(&receiver.recv().expect("the runtime is always sent"));
    });
    if let Err(SendError(runtime)) = sender.send(runtime) {
        runtime.shutdown_background();
    }
    spawned.map(|_| handle)
}

/// If this is such a thread, discards its events from now on. Call it before code that may log.
///
/// It is not done for all of them, because of its price: while any thread has a subscriber of its
/// own, `tracing` hides the current span from the callbacks of every subscriber in the process.
pub(crate) fn mute() {
    #[cfg(feature = "tracing")]
    if is_current() {
        super::muted::mute_this_thread();
    }
}

/// Whether the calling code runs on such a thread.
pub(crate) fn is_current() -> bool {
    IS_CURRENT.get()
}

thread_local! {
    static IS_CURRENT: Cell<bool> = const { Cell::new(false) };
}
