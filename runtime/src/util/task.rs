//! Tasks and threads in the background, all of one type: each type of its own would be compiled with all of the
//! code that starts one.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::thread;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;

/// What a task does.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Does `work` on the current runtime.
pub(crate) fn spawn(work: Work) -> AbortHandle {
    Handle::current().spawn(work).abort_handle()
}

/// Does `work` on `runtime`.
pub(crate) fn spawn_on(runtime: &Handle, work: Work) {
    drop(runtime.spawn(work));
}

/// Does `work` on a new thread.
pub(crate) fn spawn_thread(name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
    thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}
