//! Records which mutex is locked under which, so that `.ci/run mutex_order` can look for a cycle.
//!
//! If `DISTLOCK_MUTEX_PAIRS` names a file, each nesting adds a line to it: the outer mutex, a space
//! and the inner one. All processes of a test run share that file, since the two halves of a cycle may
//! occur in different ones. A mutex is named by the type that it guards. Mutexes of one type thus count
//! as one, which can show a false cycle, but cannot hide a real one.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::env;
use std::fs::File;
use std::io::Write;
use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};
use std::sync::{self, LazyLock};

use super::mutex_sleeps::Sleeps;

/// The guard of `std`, which also keeps its mutex in the list of those that the thread holds.
pub(crate) struct MutexGuard<'a, T> {
    guard: sync::MutexGuard<'a, T>,
    /// Declared after `guard`, so that its drop sleeps after the mutex is unlocked.
    _sleeps: Sleeps,
}

impl<'a, T> MutexGuard<'a, T> {
    /// Records the nesting before it calls `lock`, which never returns in a deadlock.
    #[track_caller]
    pub(super) fn recording(lock: impl FnOnce() -> sync::MutexGuard<'a, T>) -> Self {
        note_lock(type_name::<T>());
        let sleeps = Sleeps::before_lock();
        Self { guard: lock(), _sleeps: sleeps }
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        note_unlock(type_name::<T>());
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

struct ThreadRecord {
    held: Vec<&'static str>,
    written: BTreeSet<[&'static str; 2]>,
}

fn note_lock(inner: &'static str) {
    let Some(mut file) = PAIRS.as_ref() else { return };
    RECORD.with_borrow_mut(|record| {
        let ThreadRecord { held, written } = &mut **record;
        for pair in held.iter().map(|outer| [*outer, inner]).filter(|pair| written.insert(*pair)) {
            let line = pair.map(|name| name.replace(' ', "")).join(" ") + "\n";
            // A single write, so that the lines of different threads do not mix.
            file.write_all(line.as_bytes()).expect("cannot write to DISTLOCK_MUTEX_PAIRS");
        }
        held.push(inner);
    });
}

fn note_unlock(name: &'static str) {
    RECORD.with_borrow_mut(|record| {
        // Guards may be dropped in any order.
        if let Some(at) = record.held.iter().rposition(|held| *held == name) {
            record.held.remove(at);
        }
    });
}

/// It has no mutex, which a forked child could inherit in the locked state.
static PAIRS: LazyLock<Option<File>> = LazyLock::new(|| {
    let path = env::var_os("DISTLOCK_MUTEX_PAIRS")?;
    Some(File::options().append(true).open(path).expect("cannot open DISTLOCK_MUTEX_PAIRS"))
});

thread_local! {
    /// Never dropped, since the destructors of other thread-locals lock mutexes too.
    static RECORD: RefCell<ManuallyDrop<ThreadRecord>> = const {
        RefCell::new(ManuallyDrop::new(ThreadRecord { held: Vec::new(), written: BTreeSet::new() }))
    };
}
