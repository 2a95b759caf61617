//! Wakers that are collected under the mutex, to be called when it is unlocked.

use std::task::Waker;

/// Wakers to call, and to drop, once the mutex around the queues is unlocked: both may run the
/// user's code.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wakers {
    pub(super) wake: WakerList,
    /// To be dropped without a call.
    pub(super) spent: WakerList,
}

/// Usually there is one waker, which takes no allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct WakerList {
    first: Option<Waker>,
    more: Vec<Waker>,
}

impl Wakers {
    pub(super) fn take(&mut self) -> Option<Self> {
        let is_empty = self.wake.first.is_none() && self.spent.first.is_none();
        (!is_empty).then(|| std::mem::take(self))
    }

    /// Wakes and drops what was collected.
    pub(crate) fn wake(self) {
        let WakerList { first, more } = self.wake;
        first.into_iter().chain(more).for_each(Waker::wake);
    }
}

impl WakerList {
    pub(super) fn add(&mut self, waker: Option<Waker>) {
        let Some(waker) = waker else { return };
        if self.first.is_none() {
            self.first = Some(waker);
        } else {
            self.more.push(waker);
        }
    }
}
