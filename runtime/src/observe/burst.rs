//! Rate-limits the log messages that a failing store causes: the first few are logged, the rest
//! counted.

use std::thread;
use std::time::Duration;

use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::Mutex;

/// The rate limiter for one kind of message.
#[derive(Debug)]
pub(super) struct Burst(Mutex<Window>);

/// A stretch of time that begins with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Window {
    began_at: Timestamp,
    logged: usize,
    suppressed: usize,
}

/// The decision to log or suppress a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Log,
    /// Suppress the message, as the first of its window, and schedule the summary.
    CountFirst,
    Count,
}

impl Burst {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Window::NONE))
    }

    /// Whether to log a message. Suppressed messages are counted, and `log_summary` is called with their
    /// number when the window ends.
    pub(super) fn allows(&'static self, log_summary: fn(usize)) -> bool {
        let verdict = self.0.lock().message(Clock::Boot.now());
        if verdict == Verdict::CountFirst && cfg!(feature = "tracing") {
            // No further message may come, so a thread logs the summary.
            let spawned =
                thread::Builder::new().name("distlock-summary".to_owned()).spawn(move || {
                    thread::sleep(PERIOD);
                    log_summary(self.end_window());
                });
            if spawned.is_err() {
                // A window that never ends would suppress all later messages.
                log_summary(self.end_window());
            }
        }
        verdict == Verdict::Log
    }

    /// Returns the number of messages that the window has suppressed.
    fn end_window(&self) -> usize {
        std::mem::replace(&mut *self.0.lock(), Window::NONE).suppressed
    }
}

impl Window {
    const NONE: Self = Self { began_at: Timestamp::ZERO, logged: 0, suppressed: 0 };

    fn message(&mut self, now: Timestamp) -> Verdict {
        // A window with suppressed messages ends only with its summary.
        if self.logged == 0 || self.suppressed == 0 && now.since(self.began_at) >= PERIOD {
            *self = Self { began_at: now, logged: 1, suppressed: 0 };
            return Verdict::Log;
        }
        if self.logged < MAX_LOGGED {
            self.logged += 1;
            return Verdict::Log;
        }
        self.suppressed += 1;
        if self.suppressed == 1 { Verdict::CountFirst } else { Verdict::Count }
    }
}

const PERIOD: Duration = Duration::from_secs(5);

/// How many messages of a window are logged.
const MAX_LOGGED: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_messages_of_a_window_are_logged_and_the_others_counted() {
        let mut window = Window::NONE;
        let start = Timestamp::from_nanos(7);

        let verdicts: Vec<_> = (0..300).map(|_| window.message(start)).collect();

        assert_eq!(verdicts[..MAX_LOGGED], [Verdict::Log; MAX_LOGGED]);
        assert_eq!(verdicts[MAX_LOGGED], Verdict::CountFirst);
        assert_eq!(verdicts[MAX_LOGGED + 1..], [Verdict::Count; 289]);
        assert_eq!(window.suppressed, 290);
    }

    #[test]
    fn rare_messages_are_all_logged() {
        let mut window = Window::NONE;

        for number in 1..100_u32 {
            let at = Timestamp::ZERO + PERIOD / 4 * number;
            assert_eq!(window.message(at), Verdict::Log);
        }
    }
}
