//! Chooses the probes of each step, and so whether the step waits for its rows in the server.
//!
//! A *probe* is a statement that is sent just before a writing request, or *step*, in the same message. It
//! fails if the server is not the primary, or if another transaction has locked one of the step's
//! rows, and the server then skips the step. An ordinary probe fails immediately on a locked row. A
//! waiting probe first waits up to 50 ms for the row. The row of the token counter has a probe of
//! its own. [`Step`] has the text of all three.
//!
//! On a row that other transactions lock one after the other, only a waiting probe succeeds. But its
//! wait holds up the whole connection. So after a wait has timed out, steps do not wait for a while.
//!
//! Probes do not help against another transaction's gap lock in `distlock_locks`: each new key in
//! the gap stalls a connection for a second. An acquire that shares a commit would stall it twice,
//! because it is then resent singly. So after such a stall, acquires share no commit for a while.

use std::time::Duration;

use mysql_async::ServerError;
use tokio::time::Instant;

use super::config::ROW_WAIT;
use super::error::{is_conflict, is_out_of_time};
use super::step::Step;

/// Until when the steps of one connection avoid each kind of wait.
#[derive(Clone, Copy, Default)]
pub(super) struct Probes {
    for_locks: Option<Instant>,
    for_counter: Option<Instant>,
    for_gaps: Option<Instant>,
}

impl Probes {
    /// The text of `steps`, each after its probes.
    pub(super) fn message<'a>(
        &self,
        steps: impl Iterator<Item = &'a Step>,
        now: Instant,
    ) -> String {
        let may_wait = |until: Option<Instant>| until.is_none_or(|until| until <= now);
        let statements = steps.flat_map(|step| {
            let counter = step.counter_probe.as_deref().filter(|_| !may_wait(self.for_counter));
            let waiting = step.waiting_probe.as_deref().filter(|_| may_wait(self.for_locks));
            [waiting.or(step.probe.as_deref()), counter, Some(&step.sql)]
        });
        statements.flatten().collect::<Vec<_>>().join("; ")
    }

    pub(super) fn may_share_acquires(&self, now: Instant) -> bool {
        self.for_gaps.is_none_or(|until| until <= now)
    }

    pub(super) fn succeeded(&mut self, step: &Step) {
        if step.counter_probe.is_some() {
            self.for_counter = None;
        }
    }

    pub(super) fn failed(&mut self, step: &Step, error: &ServerError, sent_at: Instant) {
        let now = Instant::now();
        let has_stalled = is_conflict(error) && now - sent_at >= ROW_WAIT;
        if is_out_of_time(error) {
            self.for_locks = Some(now + AFTER_A_LOCK);
        } else if has_stalled && step.counter_probe.is_some() {
            self.for_counter = Some(now + AFTER_A_STALL);
        } else if has_stalled && step.is_acquire {
            self.for_gaps = Some(now + AFTER_A_STALL);
        }
    }
}

/// Each is ten times as long as the wait that timed out, so such waits take little of the time.
const AFTER_A_LOCK: Duration = Duration::from_millis(500);
const AFTER_A_STALL: Duration = Duration::from_secs(10);
