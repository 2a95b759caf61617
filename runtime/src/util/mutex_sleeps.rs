//! Sleeps at random before a mutex is locked and after it is unlocked, if `DISTLOCK_MUTEX_SLEEPS` is set.
//!
//! Other threads then run between two critical sections, as they would on many cores. `.ci/run threads`
//! uses this to find races. Every place in the code gets short sleeps. A few places, chosen anew twice
//! a second, also get long ones, because some races need another thread to finish a whole request.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::panic::Location;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{env, thread};

use super::random;

/// May sleep when it is created, and when it is dropped. Contains the place that locks the mutex, if
/// sleeps are switched on and this is the thread's outermost mutex.
pub(super) struct Sleeps(Option<&'static Location<'static>>);

impl Sleeps {
    #[track_caller]
    pub(super) fn before_lock() -> Self {
        // A sleep under another mutex would only stop the other threads too.
        if CHOICE.is_none() || HOLDS_A_MUTEX.replace(true) {
            return Self(None);
        }
        perhaps_sleep(Location::caller(), "lock");
        Self(Some(Location::caller()))
    }
}

impl Drop for Sleeps {
    fn drop(&mut self) {
        if let Some(place) = self.0 {
            HOLDS_A_MUTEX.set(false);
            perhaps_sleep(place, "unlock");
        }
    }
}

fn perhaps_sleep(place: &Location<'_>, step: &str) {
    let Some((hasher, start)) = &*CHOICE else { return };
    let period = start.elapsed().as_millis() / 500;
    let is_chosen = hasher.hash_one((place, step, period)).is_multiple_of(16);
    let (one_in, longest_micros) = if is_chosen { (4, 20_000) } else { (20, 2_000) };
    if random::draw().is_multiple_of(one_in) {
        thread::sleep(Duration::from_micros(random::draw() % longest_micros));
    }
}

/// Lets all threads choose the same places for long sleeps. `None` if sleeps are switched off.
static CHOICE: LazyLock<Option<(RandomState, Instant)>> = LazyLock::new(|| {
    env::var_os("DISTLOCK_MUTEX_SLEEPS").map(|_| (RandomState::new(), Instant::now()))
});

thread_local! {
    static HOLDS_A_MUTEX: Cell<bool> = const { Cell::new(false) };
}
