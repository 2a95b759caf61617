//! The library's own source of `OnWake`, on loom's mutex, under all interleavings.

#![cfg(loom)]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use loom::thread;

use crate::on_wake::OnWake;

#[path = "../../runtime/src/util/on_wake.rs"]
mod on_wake;

/// Stands in for the library's `util::mutex`.
mod mutex {
    pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

    impl<T> Mutex<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(loom::sync::Mutex::new(value))
        }

        pub(crate) fn lock(&self) -> loom::sync::MutexGuard<'_, T> {
            self.0.lock().expect("no thread panics")
        }
    }
}

/// How often the work runs if it is set while so many `threads` call the waker.
fn runs_when_woken_by(threads: usize) -> usize {
    let on_wake = OnWake::new();
    let waker = Waker::from(Arc::clone(&on_wake));
    let wakers = vec![waker.clone(); threads];
    let waking: Vec<_> = wakers.into_iter().map(|it| thread::spawn(|| it.wake())).collect();
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&runs);

    on_wake.set(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        // A request that is polled may call the waker that it still holds.
        waker.wake();
    });

    for thread in waking {
        thread.join().expect("no thread panics");
    }
    runs.load(Ordering::Relaxed)
}

#[test]
fn work_waits_for_a_wake_up() {
    loom::model(|| assert_eq!(runs_when_woken_by(0), 0));
}

#[test]
fn a_wake_up_is_not_lost_while_the_work_is_set() {
    loom::model(|| assert_eq!(runs_when_woken_by(1), 1));
}

#[test]
fn a_reply_and_a_timeout_together_run_the_work_once() {
    loom::model(|| assert_eq!(runs_when_woken_by(2), 1));
}
