//! Waiting for several futures at once.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

/// Polls all futures together, so that their requests share a round trip. The outputs are in the
/// order of the futures.
pub(crate) fn all<F: Future + ?Sized>(
    mut futures: Vec<Pin<Box<F>>>,
) -> impl Future<Output = Vec<F::Output>> {
    let mut outputs = Vec::with_capacity(futures.len());
    for _ in 0..futures.len() {
        outputs.push(None);
    }
    poll_fn(move |context| {
        let mut is_pending = false;
        for index in 0..futures.len() {
            if outputs[index].is_none() {
                match futures[index].as_mut().poll(context) {
                    Poll::Ready(ready) => outputs[index] = Some(ready),
                    Poll::Pending => is_pending = true,
                }
            }
        }
        if is_pending {
            return Poll::Pending;
        }
        let mut ready = Vec::with_capacity(outputs.len());
        for output in &mut outputs {
            if let Some(output) = output.take() {
                ready.push(output);
            }
        }
        Poll::Ready(ready)
    })
}

/// Waits until any future is ready, removes it and returns its output. `None` if none is left.
pub(crate) fn next<F: Future + ?Sized>(
    futures: &mut Vec<Pin<Box<F>>>,
) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |context| {
        for index in 0..futures.len() {
            if let Poll::Ready(output) = futures[index].as_mut().poll(context) {
                drop(futures.swap_remove(index));
                return Poll::Ready(Some(output));
            }
        }
        if futures.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    })
}
