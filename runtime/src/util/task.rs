//! Starts the library's tasks, so that a simulator can decide when each one runs.

use std::task::Waker;

use tokio::runtime::Handle;

/// Spawns `task` on the current runtime.
///
/// Not by `tokio::spawn`: during a shutdown that drops the task where no runtime may be entered, as
/// the wakers of its requests may do.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    Handle::current().spawn(adopted(task));
}

/// `task`, to be spawned in another way.
#[cfg(not(feature = "__simulator"))]
pub(crate) fn adopted<F: Future<Output = ()>>(task: F) -> F {
    task
}

/// `task`, to be spawned in another way.
#[cfg(feature = "__simulator")]
pub(crate) fn adopted(
    task: impl Future<Output = ()> + Send + 'static,
) -> impl Future<Output = ()> + Send + 'static {
    use futures_util::future::Either;

    match super::simulated::world() {
        Some(world) => Either::Left(world.adopt(Box::pin(task))),
        None => Either::Right(task),
    }
}

/// `waker`, which may spawn tasks when it is called.
pub(crate) fn adopted_waker(waker: Waker) -> Waker {
    #[cfg(feature = "__simulator")]
    if let Some(world) = super::simulated::world() {
        return world.adopt_waker(waker);
    }
    waker
}
