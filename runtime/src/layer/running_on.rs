//! Lets a handler that has its lock run on for a while after its client has left.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::time::{Instant, timeout};

use super::upload::arrival::Arrival;
use crate::backend::BoxFuture;
use crate::client::LockClient;

tokio::task_local! {
    /// When the caller of a handler that runs on has left. An inner layer counts its lease from then.
    static LEFT_AT: Instant;
}

/// A call whose response nobody awaits. The trait hides the service's type, so that [`run_on`] is compiled
/// only once.
pub(super) trait AbandonedCall: Send {
    fn arrival(&self) -> Option<&Arrival>;

    /// Polls the call, and discards its response.
    fn poll_end(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()>;
}

/// The work that polls `call` until one `lease` after its client has left, if that time is not over.
///
/// A handler that needs more of its body can only fail, or wait for it under its lock, so it is cancelled. That
/// shows only when it reads, because a handler may have all that it needs without having seen the body's end.
pub(super) fn run_on(
    mut call: Pin<Box<dyn AbandonedCall>>,
    lease: Duration,
    scoped_default: Option<LockClient>,
) -> Option<BoxFuture<()>> {
    let left_at = LEFT_AT.try_with(|at| *at).unwrap_or_else(|_| Instant::now());
    let time = lease.checked_sub(left_at.elapsed()).filter(|left| !left.is_zero())?;
    let missed = OptionFuture::from(call.arrival().map(|arrival| arrival.missed(lease)));
    let work = LEFT_AT.scope(left_at, async move {
        tokio::select! {
            biased;
            Some(()) = missed => {}
            _ = timeout(time, poll_fn(move |cx| call.as_mut().poll_end(cx))) => {}
        }
    });
    Some(match scoped_default {
        Some(client) => Box::pin(client.scope_default(work)),
        None => Box::pin(work),
    })
}
