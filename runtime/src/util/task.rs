//! Spawns background tasks and threads. Their work is boxed, so that the spawning code is compiled
//! only once.

use std::future::Future;
use std::pin::Pin;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;

/// The future of a background task.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Spawns `work` on the current runtime.
pub(crate) fn spawn(work: Work) -> AbortHandle {
    Handle::current().spawn(work).abort_handle()
}

/// Spawns `work` on `runtime`.
pub(crate) fn spawn_on(runtime: &Handle, work: Work) {
    drop(runtime.spawn(work));
}
