//! A waker that does a piece of work itself, instead of scheduling a task.
//!
//! `.ci/run loom` checks this file under all interleavings, so it may import only the mutex.

use std::mem;
use std::sync::Arc;
use std::task::Wake;

use super::mutex::Mutex;

/// Runs its work once, as soon as it has both been given that work and been woken.
pub(crate) struct OnWake<F>(Mutex<State<F>>);

enum State<F> {
    Empty,
    Waiting(F),
    Woken,
}

impl<F: FnOnce()> OnWake<F> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State::Empty)))
    }

    /// Stores `work` until the waker is called, or runs it now if that has already happened.
    pub(crate) fn set(&self, work: F) {
        let mut state = self.0.lock();
        if matches!(*state, State::Empty) {
            *state = State::Waiting(work);
        } else {
            drop(state);
            work();
        }
    }
}

impl<F: FnOnce()> Wake for OnWake<F> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // The work runs outside the mutex, since it may call this waker again.
        let state = mem::replace(&mut *self.0.lock(), State::Woken);
        if let State::Waiting(work) = state {
            work();
        }
    }
}
