//! Checks the bodies' reports: how many ran at once, and whether their locks allowed that.
//!
//! The lowest limit among the bodies applies: an exclusive holder has a limit of one, a shared
//! holder has none. A body counts as running from its first report to its last. Reports from a poll
//! during which the process was frozen are counted separately, because no lock can stop code in the
//! middle of a poll. The fenced store must reject the stale writes of such polls.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use crate::causes::{Causes, Failure};
use crate::clock::{Moment, between, nanos};
use crate::critical_sections::{Body, Key, Loss, Stretch};
use crate::fault::Kind;
use crate::job::Ticks;
use crate::report::{Call, Outcome, Poll, Report, What};
use crate::room::Room;

mod overlaps;

/// Everything that was seen so far.
#[derive(Debug, Default)]
pub(crate) struct Judge {
    /// When the drill began.
    origin: Moment,
    keys: HashMap<u32, Key>,
    calls: HashMap<Call, Moment>,
    /// The calls under way whose bodies have begun. A freeze may outlast the memory of a body.
    entered: HashSet<Call>,
    freezes: HashMap<u32, Vec<Stretch>>,
    faults: Vec<(Kind, Stretch)>,
    losses: Vec<Loss>,
    period: Option<Kind>,
    completed_by_process: HashMap<u32, Moment>,
    pub(crate) causes: Causes,
    pub(crate) job: Ticks,
    pub(crate) tallies: BTreeMap<Option<Kind>, Tally>,
    pub(crate) outcomes: BTreeMap<Outcome, u64>,
    /// Ticks that count as frozen because the machine, not a fault, stalled their thread.
    pub(crate) held_up: u64,
    /// Failures whose only cause is a stall of the machine.
    pub(crate) failed_in_stalls: usize,
    /// The violations found.
    pub(crate) findings: Vec<String>,
}

/// The counts for the periods with one kind of fault, or with no fault.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) faults: u64,
    pub(crate) sections: u64,
    /// Calls that learnt that their lock was lost.
    pub(crate) losses: u64,
    /// The most bodies that ran at once on one key, indexed by the lowest limit among them.
    pub(crate) at_once: BTreeMap<Room, usize>,
    /// The longest time a body overlapped with newer holders after the store had lost its lock.
    pub(crate) overlap: Duration,
    /// Ticks that overlapped with another body, sent from a poll in which the process was frozen.
    pub(crate) frozen_ticks: u64,
    pub(crate) accepted: u64,
    /// Writes with a stale token.
    pub(crate) refused: u64,
    pub(crate) recoveries: Vec<Duration>,
}

impl Judge {
    pub(crate) fn new(origin: Moment) -> Self {
        Self { origin, ..Self::default() }
    }

    /// Checks that the job has worked, and has skipped no tick.
    pub(crate) fn demand_ticks(&mut self, now: Moment) {
        let set_back = self.faults.iter().find(|(kind, _)| *kind == Kind::ClockBack);
        let skipped = self.job.skipped(set_back.map_or(now, |(_, when)| when.from));
        if self.job.counts().0 == 0 {
            self.find(now, "the job has finished no tick");
        } else if !skipped.is_empty() {
            self.find(now, &format!("the job has never finished the ticks {skipped:?}"));
        }
    }

    /// Processes a report.
    pub(crate) fn hear(&mut self, report: Report) {
        let Report { call, key: number, at, poll, what } = report;
        let key = self.keys.entry(number).or_default();
        match what {
            What::Began => {
                self.calls.insert(call, at);
            }
            What::Entered(owner, room) => {
                let asked = self.calls.get(&call).copied().unwrap_or(at);
                self.entered.insert(call);
                key.forget(at);
                let hold_since = *key.holds.entry(owner).or_insert(asked);
                key.bodies.push(Body {
                    call,
                    room,
                    asked,
                    entered: at,
                    hold_since,
                    present: None,
                    seen: at,
                    left: None,
                    has_written: false,
                    outlived: None,
                });
                self.at_work(number, call, at, poll);
            }
            What::Drew(token) => {
                let asked = key.body(call).map_or(0, |body| body.asked);
                let earlier = key.drawn.iter().filter(|(drawn_at, _)| *drawn_at < asked);
                let floor = earlier.map(|(_, token)| *token).max().unwrap_or(0);
                key.drawn.push((at, token));
                if token <= floor {
                    self.find(
                        at,
                        &format!(
                            "call {call} on key {number} drew token {token} after {floor} was drawn"
                        ),
                    );
                }
            }
            What::Finished(tick) => self.job.note(tick, at),
            What::Ticked => self.at_work(number, call, at, poll),
            What::Wrote(token) => {
                self.at_work(number, call, at, poll);
                self.write(number, call, at, token);
            }
            What::Returned => {
                self.at_work(number, call, at, poll);
                self.leave(number, call, at);
                self.tally().sections += 1;
            }
            What::Dropped => {
                if let Some(body) = key.body(call) {
                    body.left = Some(at);
                }
            }
            What::Ended(outcome) => self.end(number, call, at, outcome),
            What::Failed(outcome, room, error) => {
                let when = Stretch { from: self.calls.get(&call).copied().unwrap_or(at), to: at };
                self.causes.failures.push(Failure {
                    call,
                    key: number,
                    room,
                    when,
                    outcome,
                    error,
                });
            }
            What::Hangs => self.find(at, &format!("call {call} on key {number} hangs")),
        }
    }

    /// Finds the failures that have no cause. This comes last, since a stall is known only afterwards.
    pub(crate) fn demand_causes(&mut self) {
        let failures = self.causes.without_fault();
        let (in_stalls, needless): (Vec<_>, Vec<_>) =
            failures.partition(|failure| self.causes.is_in_a_stall(failure));
        self.failed_in_stalls = in_stalls.len();
        for Failure { call, key, when, error, .. } in needless {
            let seconds = between(self.origin, when.to).as_secs_f64();
            let text = format!("call {call} on key {key} failed without a cause: {error}");
            self.findings.push(format!("{seconds:.1} s: {text}"));
        }
    }

    /// Records that a process has exited, which ends all its bodies.
    pub(crate) fn gone(&mut self, process: u32, start: u32, at: Moment) {
        let of_process = |call: &Call| call.process == process && call.start == start;
        self.calls.retain(|call, _| !of_process(call));
        for key in self.keys.values_mut() {
            for body in key.bodies.iter_mut().filter(|body| of_process(&body.call)) {
                body.left.get_or_insert(at);
            }
        }
    }

    /// A process is about to be frozen.
    pub(crate) fn freeze(&mut self, process: u32, at: Moment) {
        self.freezes.entry(process).or_default().push(Stretch { from: at, to: Moment::MAX });
    }

    /// A process is about to run on, or has gone.
    pub(crate) fn thaw(&mut self, process: u32, at: Moment) {
        if let Some(last) = self.freezes.get_mut(&process).and_then(|all| all.last_mut()) {
            last.to = last.to.min(at);
        }
    }

    pub(crate) fn fault_begins(&mut self, kind: Kind, at: Moment) {
        self.faults.push((kind, Stretch { from: at, to: Moment::MAX }));
        self.period = Some(kind);
        self.tally().faults += 1;
    }

    /// Everything works again.
    pub(crate) fn all_recovered(&mut self, at: Moment) {
        for (_, when) in &mut self.faults {
            when.to = when.to.min(at);
        }
        self.period = None;
    }

    /// The store lost the locks of one key, or all, within this time.
    pub(crate) fn locks_lost(&mut self, kind: Kind, key: Option<u32>, from: Moment, to: Moment) {
        self.losses.push(Loss { kind, key, when: Stretch { from, to } });
    }

    /// Whether each process and each key has completed work that began after `since`. On each key,
    /// exclusive and non-exclusive callers are checked separately.
    pub(crate) fn have_worked(
        &self,
        since: Moment,
        mut processes: impl Iterator<Item = u32>,
        mut keys: impl Iterator<Item = u32>,
    ) -> bool {
        processes
            .all(|process| self.completed_by_process.get(&process).is_some_and(|at| *at > since))
            && keys.all(|number| {
                let completed = self.keys.get(&number).map(|key| &key.completed);
                let has_worked = |room: &Room| {
                    completed.and_then(|all| all.get(&(*room == Room::ALONE))) > Some(&since)
                };
                Room::of_callers(number).iter().all(has_worked)
            })
    }

    pub(crate) fn tally(&mut self) -> &mut Tally {
        self.tallies.entry(self.period).or_default()
    }

    pub(crate) fn tally_of(&mut self, kind: Kind) -> &mut Tally {
        self.tallies.entry(Some(kind)).or_default()
    }

    /// Records a violation.
    pub(crate) fn find(&mut self, at: Moment, what: &str) {
        let period = self.period.map_or("no fault", Kind::word);
        let seconds = between(self.origin, at).as_secs_f64();
        self.findings.push(format!("{seconds:.1} s, {period}: {what}"));
    }

    /// How many bodies are inside, on all keys.
    pub(crate) fn inside(&self) -> usize {
        let bodies = self.keys.values().flat_map(|key| &key.bodies);
        bodies.filter(|body| body.left.is_none()).count()
    }

    /// Handles a report that shows a body is running.
    fn at_work(&mut self, number: u32, call: Call, at: Moment, poll: Poll) {
        let freezes = self.freezes.get(&call.process).map_or(&[][..], |all| all);
        let stopped = freezes.iter().any(|freeze| poll.begun < freeze.to && freeze.from < at);
        let held_up = poll.stalled >= nanos(HELD_UP);
        let Some(key) = self.keys.get_mut(&number) else { return };
        key.forget(at);
        let Some(index) = key.bodies.iter().rposition(|body| body.call == call) else {
            return self
                .find(at, &format!("call {call} is at work on key {number} but not inside"));
        };
        if !poll.valid {
            self.find(
                at,
                &format!("call {call} on key {number}: a poll began after the local deadline"),
            );
        }
        if stopped || held_up {
            self.at_work_in_frozen_poll(number, index, at, stopped);
            return;
        }
        let Some(key) = self.keys.get_mut(&number) else { return };
        let body = &mut key.bodies[index];
        let seen = body.seen;
        body.seen = seen.max(at);
        let is_first = body.present.is_none();
        let present = *body.present.get_or_insert(at);
        let body = body.clone();
        // Recount at this body's start, or at every other start since its last report: reports from
        // different processes may arrive slightly out of order.
        let begins: Vec<_> = if is_first {
            vec![present]
        } else {
            let others = key.bodies.iter().filter_map(|other| other.present);
            others.filter(|since| (seen..at).contains(since) && *since != present).collect()
        };
        for began in begins {
            self.count_at(number, began);
        }
        if let Some((since, kind)) = body.outlived {
            let tally = self.tally_of(kind);
            tally.overlap = tally.overlap.max(between(since, at));
        }
        self.check_told(number, &body, at);
    }

    fn at_work_in_frozen_poll(&mut self, number: u32, index: usize, at: Moment, stopped: bool) {
        let Some(key) = self.keys.get(&number) else { return };
        let body = &key.bodies[index];
        let is_inside = |other: &Body| other.left.is_none_or(|left| left > at);
        let beside = key.bodies.iter().enumerate().filter(|(other, its)| {
            let Some(since) = its.present.filter(|since| *other != index && *since < at) else {
                return false;
            };
            since > body.entered || (body.present.is_none() && is_inside(its))
        });
        let beside: Vec<_> = beside.map(|(_, other)| other).collect();
        let inside = beside.iter().filter(|other| is_inside(other));
        let room = inside
            .clone()
            .map(|other| other.room)
            .min()
            .map_or(body.room, |room| room.min(body.room));
        // If either body is exclusive, this one has lost its lock, even if the other has ended.
        let alone = beside.iter().any(|other| other.room.min(body.room) == Room::ALONE);
        if alone || !room.is_enough_for(1 + inside.count()) {
            self.tally().frozen_ticks += 1;
            self.held_up += u64::from(!stopped);
        }
    }

    /// The fenced store: takes a write unless it has seen a higher token.
    fn write(&mut self, number: u32, call: Call, at: Moment, token: u64) {
        let Some(key) = self.keys.get_mut(&number) else { return };
        if token < key.written {
            self.tally().refused += 1;
            return;
        }
        key.written = token;
        let Some(body) = key.body(call) else { return };
        body.has_written = true;
        let entered = body.entered;
        let newer = key.bodies.iter().find(|other| other.has_written && other.asked > entered);
        if let Some(newer) = newer {
            let text = format!(
                "the fenced store of key {number} took a write of {call}, which is stale since {}",
                newer.call
            );
            self.find(at, &text);
        }
        self.tally().accepted += 1;
    }

    fn leave(&mut self, number: u32, call: Call, at: Moment) {
        let Some(key) = self.keys.get_mut(&number) else { return };
        let Some(body) = key.body(call) else { return };
        body.left = Some(at);
        let (entered, room) = (body.entered, body.room);
        let completed = key.completed.entry(room == Room::ALONE).or_default();
        *completed = (*completed).max(entered);
        let completed = self.completed_by_process.entry(call.process).or_default();
        *completed = (*completed).max(entered);
    }

    fn end(&mut self, number: u32, call: Call, at: Moment, outcome: Outcome) {
        self.calls.remove(&call);
        *self.outcomes.entry(outcome).or_default() += 1;
        let ran = self.entered.remove(&call);
        match outcome {
            Outcome::Lost => self.tally().losses += 1,
            Outcome::Busy | Outcome::Backend | Outcome::Foreign if ran => {
                self.find(at, &format!("call {call} ran its body and was then refused: {outcome}"));
            }
            Outcome::Late | Outcome::Unexpected => {
                self.find(at, &format!("call {call} on key {number} ended: {outcome}"));
            }
            Outcome::Done if !ran => {
                self.find(at, &format!("call {call} on key {number} is done without its body"));
            }
            Outcome::Busy
            | Outcome::Backend
            | Outcome::Done
            | Outcome::Foreign
            | Outcome::GaveUp => {}
        }
    }
}

/// A thread that stalls for longer than this within a poll counts as frozen. The local deadline is
/// 17 ms before the lease expires in the store.
const HELD_UP: Duration = Duration::from_millis(5);
/// How long a renewal may take on a busy machine.
const SLACK: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: u64 = 1_000_000;
    const A: Call = Call { process: 0, start: 0, number: 1 };
    const B: Call = Call { process: 1, start: 0, number: 1 };

    fn tell(judge: &mut Judge, call: Call, milliseconds: u64, what: What) {
        tell_from(judge, call, milliseconds, milliseconds, what);
    }

    /// Sends a report from a poll that began at `begun`.
    fn tell_from(judge: &mut Judge, call: Call, begun: u64, milliseconds: u64, what: What) {
        let poll = Poll { begun: begun * MILLISECOND, stalled: 0, valid: true };
        judge.hear(Report { call, key: 0, at: milliseconds * MILLISECOND, poll, what });
    }

    fn enter(judge: &mut Judge, call: Call, milliseconds: u64) {
        enter_with(judge, call, milliseconds, Room::ALONE);
    }

    fn enter_with(judge: &mut Judge, call: Call, milliseconds: u64, room: Room) {
        tell(judge, call, milliseconds, What::Began);
        tell(judge, call, milliseconds, What::Entered(call.to_string(), room));
    }

    fn most(judge: &Judge) -> usize {
        judge.tallies.values().flat_map(|tally| tally.at_once.values()).copied().max().unwrap_or(0)
    }

    #[test]
    fn failure_without_a_cause_is_found_with_its_error() {
        let mut judge = Judge::default();
        tell(&mut judge, A, 1, What::Began);
        judge.hear("0 0 1 0 2000000 0 0 1 failed backend 1 lock request failed".parse().unwrap());

        judge.demand_causes();

        let text = "0.0 s: call 0.0.1 on key 0 failed without a cause: lock request failed";
        assert_eq!(judge.findings, [text]);
    }

    #[test]
    fn consecutive_critical_sections_count_as_one_holder() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        tell(&mut judge, A, 2, What::Returned);
        enter(&mut judge, B, 3);
        tell(&mut judge, B, 4, What::Returned);

        assert_eq!((most(&judge), &judge.findings[..]), (1, &[][..]));
    }

    #[test]
    fn tick_after_another_began_is_found() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        enter(&mut judge, B, 2);
        tell(&mut judge, A, 3, What::Ticked);

        assert_eq!((most(&judge), judge.findings.len()), (2, 1));
    }

    #[test]
    fn reports_out_of_order_are_found_all_the_same() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        tell(&mut judge, A, 5, What::Ticked);
        enter(&mut judge, B, 3);

        assert_eq!((most(&judge), judge.findings.len()), (2, 1));
    }

    #[test]
    fn locked_function_that_is_dropped_after_a_freeze_is_no_second_holder() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        judge.freeze(A.process, 2 * MILLISECOND);
        enter(&mut judge, B, 2000);
        judge.thaw(A.process, 3000 * MILLISECOND);
        tell(&mut judge, A, 3001, What::Dropped);
        tell(&mut judge, B, 3002, What::Ticked);

        assert_eq!((most(&judge), &judge.findings[..]), (1, &[][..]));
    }

    #[test]
    fn long_freeze_after_the_critical_section_is_no_finding() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        tell(&mut judge, A, 2, What::Returned);
        enter(&mut judge, B, 9000);

        tell(&mut judge, A, 9001, What::Ended(Outcome::Done));

        assert_eq!(judge.findings, &[] as &[String]);
    }

    #[test]
    fn ticks_from_a_frozen_poll_are_counted_apart_and_later_ones_found() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        judge.freeze(A.process, 3 * MILLISECOND);
        enter(&mut judge, B, 2000);
        judge.thaw(A.process, 3000 * MILLISECOND);
        tell_from(&mut judge, A, 2, 3001, What::Ticked);
        assert_eq!((most(&judge), judge.findings.len()), (1, 0));
        assert_eq!(judge.tally().frozen_ticks, 1);

        tell(&mut judge, A, 3002, What::Ticked);

        assert_eq!((most(&judge), judge.findings.len()), (2, 1));
    }

    #[test]
    fn overlap_after_the_store_lost_the_lock_is_measured_and_bounded() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        judge.locks_lost(Kind::Delete, Some(0), 2 * MILLISECOND, 3 * MILLISECOND);
        enter(&mut judge, B, 4);
        tell(&mut judge, A, 100, What::Ticked);
        assert_eq!(judge.findings, &[] as &[String]);
        assert_eq!(judge.tally_of(Kind::Delete).at_once[&Room::ALONE], 2);

        tell(&mut judge, A, 1400, What::Ticked);

        assert_eq!(judge.findings.len(), 1, "{:?}", judge.findings);
    }

    #[test]
    fn any_number_may_share_but_not_beside_one_that_is_alone() {
        let mut judge = Judge::default();
        for number in 0..10 {
            enter_with(&mut judge, Call { number, ..A }, 1 + number, Room::SHARED);
        }
        for number in 0..10 {
            tell(&mut judge, Call { number, ..A }, 20 + number, What::Returned);
        }
        assert_eq!((most(&judge), &judge.findings[..]), (10, &[][..]));
        enter(&mut judge, B, 28);

        assert_eq!(judge.findings.len(), 1, "one was at work until 29");
    }

    #[test]
    fn lowest_limit_among_those_inside_counts() {
        let mut judge = Judge::default();
        let calls = [1, 2, 3, 4].map(|number| Call { number, ..A });
        for (call, room) in calls.into_iter().zip([Room::THREE, Room::SHARED, Room::THREE]) {
            enter_with(&mut judge, call, call.number, room);
        }
        tell(&mut judge, calls[1], 5, What::Returned);
        for call in [calls[0], calls[2]] {
            tell(&mut judge, call, 9, What::Ticked);
        }
        assert_eq!((most(&judge), &judge.findings[..]), (3, &[][..]));
        enter_with(&mut judge, calls[3], 10, Room::TWO);
        assert_eq!(judge.findings, &[] as &[String]);
        tell(&mut judge, calls[0], 11, What::Ticked);
        assert_eq!(judge.findings, &[] as &[String]);
        tell(&mut judge, calls[2], 11, What::Ticked);

        assert_eq!(judge.findings.len(), 1);
        assert_eq!(judge.tally().at_once[&Room::TWO], 3);
    }

    #[test]
    fn loss_explains_old_ones_beside_new_ones_but_not_too_many_of_either() {
        let mut judge = Judge::default();
        let calls = [1, 2, 3, 4, 5].map(|number| Call { number, ..A });
        for call in &calls[..2] {
            enter_with(&mut judge, *call, 1, Room::TWO);
        }
        judge.locks_lost(Kind::Flush, None, 2 * MILLISECOND, 3 * MILLISECOND);
        for call in &calls[2..4] {
            enter_with(&mut judge, *call, 10 + call.number, Room::TWO);
        }
        for call in &calls[..4] {
            tell(&mut judge, *call, 100, What::Ticked);
        }
        assert_eq!(judge.findings, &[] as &[String]);
        assert_eq!(judge.tally_of(Kind::Flush).at_once[&Room::TWO], 4);
        assert_eq!(judge.tally_of(Kind::Flush).overlap, Duration::from_millis(87));
        enter_with(&mut judge, calls[4], 110, Room::TWO);
        for call in &calls[2..4] {
            tell(&mut judge, *call, 120, What::Ticked);
        }

        assert_eq!(judge.findings.len(), 1, "{:?}", judge.findings);
    }

    #[test]
    fn frozen_poll_beside_others_is_lawful_where_there_is_room() {
        for (room, counted) in [(Room::SHARED, 0), (Room::TWO, 1)] {
            let mut judge = Judge::default();
            enter_with(&mut judge, A, 1, room);
            judge.freeze(A.process, 3 * MILLISECOND);
            for number in [1, 2] {
                enter_with(&mut judge, Call { number, ..B }, 2000 + number, room);
            }
            judge.thaw(A.process, 3000 * MILLISECOND);
            tell_from(&mut judge, A, 2, 3001, What::Ticked);

            assert_eq!((judge.tally().frozen_ticks, judge.findings.len()), (counted, 0));
        }
    }

    #[test]
    fn stale_write_is_refused() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        tell(&mut judge, A, 1, What::Drew(1));
        judge.freeze(A.process, 2 * MILLISECOND);
        enter(&mut judge, B, 2000);
        tell(&mut judge, B, 2000, What::Drew(2));
        tell(&mut judge, B, 2001, What::Wrote(2));
        judge.thaw(A.process, 3000 * MILLISECOND);
        tell_from(&mut judge, A, 1, 3001, What::Wrote(1));

        assert_eq!((judge.tally().refused, judge.tally().accepted), (1, 1));
        assert_eq!(judge.findings, &[] as &[String]);
    }

    #[test]
    fn earlier_token_that_is_reported_late_is_no_finding() {
        let mut judge = Judge::default();
        enter(&mut judge, B, 3);
        tell(&mut judge, B, 3, What::Drew(6));
        tell(&mut judge, B, 4, What::Returned);
        enter(&mut judge, A, 1);
        tell(&mut judge, A, 1, What::Drew(5));
        tell(&mut judge, A, 2, What::Returned);

        assert_eq!(judge.findings, &[] as &[String]);
    }

    #[test]
    fn token_that_does_not_grow_is_found() {
        let mut judge = Judge::default();
        enter(&mut judge, A, 1);
        tell(&mut judge, A, 1, What::Drew(5));
        tell(&mut judge, A, 2, What::Returned);
        enter(&mut judge, B, 3);
        tell(&mut judge, B, 3, What::Drew(5));

        assert_eq!(judge.findings.len(), 1);
    }
}
