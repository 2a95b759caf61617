//! The threads that keep locks alive.
//!
//! They run none of the program's code, which may block, apart from wakers and the `credentials`
//! closure. Our own events and metrics go through `observe::relay`.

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
        #[cfg(feature = "tracing")]
        let _muted = super::muted::mute_this_thread();
        work(&receiver.recv().expect("the runtime is always sent"));
    });
    if let Err(SendError(runtime)) = sender.send(runtime) {
        runtime.shutdown_background();
    }
    spawned.map(|_| handle)
}

/// Whether the calling code runs on such a thread.
#[cfg(any(feature = "metrics", feature = "tracing"))]
pub(crate) fn is_current() -> bool {
    IS_CURRENT.get()
}

thread_local! {
    static IS_CURRENT: Cell<bool> = const { Cell::new(false) };
}
