//! Decides whether a failed call or a lost lock has a cause that a user would accept.
//!
//! The store or the link must really have failed that process or that key, near that time. So a fault of
//! another process is no cause, and neither is maintenance such as a script flush.

use std::time::Duration;

use crate::clock::{Moment, nanos};
use crate::critical_sections::Stretch;
use crate::fault::{Fault, Kind};
use crate::report::{Call, Outcome};
use crate::room::Room;

/// The failures of a run, and everything that may explain them.
#[derive(Debug, Default)]
pub(crate) struct Causes {
    pub(crate) failures: Vec<Failure>,
    faults: Vec<(Fault, Stretch)>,
    /// When the machine was too busy to run a thread or to write to its disk in time.
    pub(crate) stalls: Vec<Stretch>,
}

/// An error that a call has returned.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) call: Call,
    pub(crate) key: u32,
    pub(crate) room: Room,
    /// From the start of the call until the error.
    pub(crate) when: Stretch,
    pub(crate) outcome: Outcome,
    pub(crate) error: String,
}

impl Causes {
    pub(crate) fn fault_begins(&mut self, fault: &Fault, at: Moment) {
        self.faults.push((fault.clone(), Stretch { from: at, to: Moment::MAX }));
    }

    pub(crate) fn fault_ends(&mut self, fault: &Fault, at: Moment) {
        let latest = self.faults.iter_mut().rfind(|(known, _)| known == fault);
        latest.expect("the fault has begun").1.to = at;
    }

    /// The failures that no fault explains.
    pub(crate) fn without_fault(&self) -> impl Iterator<Item = &Failure> {
        self.failures.iter().filter(|failure| {
            !self.faults.iter().any(|(fault, when)| {
                failure.is_near(*when, AFTER_A_FAULT) && can_cause(fault, failure)
            })
        })
    }

    pub(crate) fn is_in_a_stall(&self, failure: &Failure) -> bool {
        matches!(failure.outcome, Outcome::Backend | Outcome::Lost)
            && self.stalls.iter().any(|stall| failure.is_near(*stall, AFTER_A_STALL))
    }
}

impl Failure {
    /// Whether the call ran during `event`, or began within `aftermath` of its end.
    fn is_near(&self, event: Stretch, aftermath: Duration) -> bool {
        event.from <= self.when.to && self.when.from <= event.to.saturating_add(nanos(aftermath))
    }
}

/// Whether `fault` strikes the process and the key of `failure`, in a way that can lead to its outcome.
fn can_cause(fault: &Fault, failure: &Failure) -> bool {
    let strikes = fault.process.is_none_or(|process| process == failure.call.process)
        && (!fault.kind.is_of_one_key() || fault.key == failure.key);
    strikes
        && match failure.outcome {
            Outcome::Foreign => fault.kind == Kind::Replace,
            // Redis refuses the scripts of a read lock or semaphore while its keys are on two nodes.
            Outcome::Backend | Outcome::Lost if fault.kind == Kind::MoveSlot => {
                failure.room != Room::ALONE
            }
            Outcome::Backend | Outcome::Lost => !HARMLESS.contains(&fault.kind),
            _ => false,
        }
}

/// The faults that must fail no call and lose no lock. A killed process reports nothing more, and its
/// successor has a healthy store.
const HARMLESS: &[Kind] = &[
    Kind::Kill,
    Kind::ScriptFlush,
    Kind::SubscriberKill,
    Kind::LoseCounters,
    Kind::HalfQueue,
    Kind::ClockBack,
    Kind::ClockForward,
];

/// A connection that a fault has left dead is found only by its timeout of one second, and must then be
/// replaced.
const AFTER_A_FAULT: Duration = Duration::from_secs(2);
/// A stall leaves no dead connection, only a backlog.
const AFTER_A_STALL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Moment = 1_000_000_000;

    /// A call of process 0 on key 0, which begins at this second and fails one second later.
    fn failure(outcome: Outcome, second: u64) -> Failure {
        let when = Stretch { from: second * SECOND, to: (second + 1) * SECOND };
        let call = Call { process: 0, start: 0, number: 0 };
        Failure { call, key: 0, room: Room::ALONE, when, outcome, error: String::new() }
    }

    /// Whether a fault from second 10 to second 11 explains `failure`.
    fn explains(kind: Kind, process: Option<u32>, key: u32, failure: Failure) -> bool {
        let (delay, lasts) = (Duration::ZERO, Duration::ZERO);
        let fault = Fault { kind, process, key, delay, form: 0, lasts };
        let mut causes = Causes { failures: vec![failure], ..Causes::default() };
        causes.fault_begins(&fault, 10 * SECOND);
        causes.fault_ends(&fault, 11 * SECOND);
        causes.without_fault().count() == 0
    }

    #[test]
    fn fault_explains_only_failures_near_its_time() {
        let explains_at = |second| explains(Kind::Pause, None, 0, failure(Outcome::Lost, second));

        assert_eq!([8, 10, 12, 14].map(explains_at), [false, true, true, false]);
    }

    #[test]
    fn fault_explains_only_failures_of_its_process_and_its_key() {
        let lost = || failure(Outcome::Lost, 10);

        assert_eq!([0, 1].map(|it| explains(Kind::Stall, Some(it), 1, lost())), [true, false]);
        assert_eq!([0, 1].map(|key| explains(Kind::Delete, None, key, lost())), [true, false]);
    }

    #[test]
    fn maintenance_explains_no_failure_of_an_exclusive_lock() {
        for kind in [Kind::ScriptFlush, Kind::MoveSlot] {
            assert!(!explains(kind, None, 0, failure(Outcome::Backend, 10)), "{kind:?}");
        }
        let of_reader = || Failure { room: Room::SHARED, ..failure(Outcome::Backend, 10) };
        assert!(explains(Kind::MoveSlot, None, 0, of_reader()));
        assert!(!explains(Kind::ScriptFlush, None, 0, of_reader()));
    }

    #[test]
    fn only_a_replaced_key_explains_a_foreign_value() {
        let explains_it = |kind| explains(kind, None, 0, failure(Outcome::Foreign, 10));

        assert_eq!([Kind::Replace, Kind::Pause].map(explains_it), [true, false]);
    }

    #[test]
    fn stall_of_the_machine_explains_only_failures_near_its_time() {
        let stalls = vec![Stretch { from: 10 * SECOND, to: 11 * SECOND }];
        let causes = Causes { stalls, ..Causes::default() };
        let explains_at = |second| causes.is_in_a_stall(&failure(Outcome::Lost, second));

        assert_eq!([8, 10, 12].map(explains_at), [false, true, false]);
    }
}
