//! What the futures of this crate do when they are misused.

/// Panics, as the futures of tokio and of `async fn` do. Returning `Pending` would hang the task
/// without a hint.
#[cold]
#[track_caller]
pub(crate) fn polled_after_end() -> ! {
    panic!("a future of distlock was polled after it had completed or panicked")
}
