//! Messages that a failing store causes by the hundred: the first few are told, the others counted.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::util::clock::{Clock, Timestamp};
use crate::util::task;

/// Messages of one kind.
#[derive(Debug)]
pub(super) struct Burst(Mutex<Window>);

/// A stretch of time that begins with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Window {
    began_at: Timestamp,
    told: usize,
    untold: usize,
}

/// What to do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Tell,
    /// It is counted, and is the first of its window that is.
    CountFirst,
    Count,
}

impl Burst {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Window::NONE))
    }

    /// Whether to tell a message. One that is not told is counted, and when the window is over `sum_up` is
    /// called with their number.
    pub(super) fn lets_through(&'static self, sum_up: fn(usize)) -> bool {
        let verdict = self.window().message(Clock::Boot.now());
        if verdict == Verdict::CountFirst {
            // The store is silent, and so may everybody be from now on: a thread of its own tells the rest.
            // Without one the number is lost, and the messages that were told are there.
            drop(task::spawn_thread(
                "distlock-summary",
                Box::new(move || {
                    thread::sleep(PERIOD);
                    let untold = std::mem::replace(&mut *self.window(), Window::NONE).untold;
                    sum_up(untold);
                }),
            ));
        }
        verdict == Verdict::Tell
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        // Each change is one assignment, so a poisoned window is a whole one.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Window {
    const NONE: Self = Self { began_at: Timestamp::ZERO, told: 0, untold: 0 };

    fn message(&mut self, now: Timestamp) -> Verdict {
        // What is counted is told before a new window begins.
        if self.told == 0 || self.untold == 0 && now.since(self.began_at) >= PERIOD {
            *self = Self { began_at: now, told: 1, untold: 0 };
            return Verdict::Tell;
        }
        if self.told < TOLD {
            self.told += 1;
            return Verdict::Tell;
        }
        self.untold += 1;
        if self.untold == 1 { Verdict::CountFirst } else { Verdict::Count }
    }
}

const PERIOD: Duration = Duration::from_secs(5);

/// How many messages of a window are told.
const TOLD: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_messages_of_a_window_are_told_and_the_others_counted() {
        let mut window = Window::NONE;
        let start = Timestamp::from_nanos(7);

        let verdicts: Vec<_> = (0..300).map(|_| window.message(start)).collect();

        assert_eq!(verdicts[..TOLD], [Verdict::Tell; TOLD]);
        assert_eq!(verdicts[TOLD], Verdict::CountFirst);
        assert_eq!(verdicts[TOLD + 1..], [Verdict::Count; 289]);
        assert_eq!(window.untold, 290);
    }

    #[test]
    fn rare_messages_are_all_told() {
        let mut window = Window::NONE;

        for number in 1..100_u32 {
            let at = Timestamp::ZERO + PERIOD / 4 * number;
            assert_eq!(window.message(at), Verdict::Tell);
        }
    }
}
