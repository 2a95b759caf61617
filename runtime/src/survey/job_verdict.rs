//! Judges one job, as a pure function of what a survey has read.
//!
//! A search does not see all keys at one moment. So a mark counts as missing only if it was due before a complete
//! search began, or if a [second look](super::source::Source::unfinished) has missed it too.

use std::time::{Duration, SystemTime};

use super::job_report::{JobReport, JobState};
use super::marks::millis;
use super::report::{HolderReport, TickState, time};

/// What the marks of one tick say.
#[derive(Clone, Debug)]
pub(super) struct Tick<'a> {
    pub(super) instant: SystemTime,
    pub(super) state: TickState,
    /// The instance that finished it, or else began it.
    pub(super) by: &'a str,
    /// Whether one of its marks has a note. If not, the next two fields are unknown.
    pub(super) is_noted: bool,
    pub(super) next: Option<SystemTime>,
    /// The end of the window of `until_done`.
    pub(super) due: Option<SystemTime>,
    /// Whether an attempt is known to have ended without success.
    pub(super) has_failed: bool,
}

/// When a survey has read the store, by the viewer's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    /// When the last search began that has found all marks.
    pub(super) searched_at: Option<SystemTime>,
    pub(super) now: SystemTime,
}

/// `ticks` are in order, and `run` is the holder of the job's lock. Returns `None` without a tick.
pub(super) fn judge(
    key: &str,
    ticks: &[Tick<'_>],
    run: Option<&HolderReport>,
    Reading { searched_at, now }: Reading,
) -> Option<JobReport> {
    let last = ticks.last()?;
    // An extra run with `at` has no next tick, and leaves that of the schedule.
    let next_tick = ticks.iter().rev().find_map(|it| it.next).filter(|it| *it > last.instant);
    let was_due = |time: SystemTime| searched_at.is_some_and(|at| time < at);
    let open = || ticks.iter().filter(|it| it.state == TickState::Begun && it.due.is_some());
    let undone: Vec<_> =
        open().filter(|it| it.due.is_some_and(was_due)).map(|it| it.instant).collect();
    let ago = |at| time(now.duration_since(at).unwrap_or_default());

    let (state, explanation) = if let Some(&tick) = undone.last() {
        let more = if undone.len() > 1 { ", nor some earlier ticks" } else { "" };
        let (ago, tick) = (ago(tick), millis(tick));
        let text = format!(
            "No run has finished the tick of {ago} ago ({tick} ms since 1970){more}. Repair it with run_for."
        );
        (JobState::Undone, Some(text))
    } else if run.is_some() {
        (JobState::Running, None)
    } else if let Some(due) = open().find(|it| it.has_failed).and_then(|it| it.due) {
        let left = time(due.duration_since(now).unwrap_or_default());
        (
            JobState::Unfinished,
            Some(format!("An instance that is up can try again for another {left}.")),
        )
    } else if let Some(next) = next_tick.filter(|next| was_due(*next + BEGINS_WITHIN)) {
        let cause = "the job's instances were down or late, or it was removed or rescheduled";
        (
            JobState::Overdue,
            Some(format!("No instance has begun the tick of {} ago: {cause}.", ago(next))),
        )
    } else {
        (JobState::Idle, None)
    };
    let would_repeat = open().any(|it| it.due > Some(now));
    Some(JobReport {
        key: key.to_owned(),
        state,
        explanation,
        run: run.cloned(),
        would_repeat: (would_repeat || last.is_noted).then_some(would_repeat),
        last_tick: last.instant,
        last_state: last.state,
        last_by: last.by.to_owned(),
        next_tick,
        undone,
    })
}

/// An instance that is up has begun a tick by then, even if its clock or its store is slow.
pub(super) const BEGINS_WITHIN: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    /// A tick of a job with a period of 100 seconds, and a window of 60.
    fn begun(second: u64) -> Tick<'static> {
        let (next, due) = (Some(at(second + 100)), Some(at(second + 60)));
        let (instant, state) = (at(second), TickState::Begun);
        Tick { instant, state, by: "web", is_noted: true, next, due, has_failed: false }
    }

    fn done(second: u64) -> Tick<'static> {
        Tick { state: TickState::Done, ..begun(second) }
    }

    fn seen(ticks: &[Tick<'_>], searched_at: Option<u64>, now: u64) -> JobReport {
        judge("job", ticks, None, Reading { searched_at: searched_at.map(at), now: at(now) })
            .unwrap()
    }

    #[test]
    fn state_follows_the_table_of_the_manual() {
        use JobState::{Idle, Overdue, Undone, Unfinished};
        let failed = Tick { has_failed: true, ..begun(0) };
        let plain = Tick { due: None, ..failed };
        for (ticks, second, state) in [
            (vec![done(0)], 109, Idle),
            (vec![done(0)], 111, Overdue),
            (vec![failed.clone()], 59, Unfinished),
            (vec![failed.clone()], 61, Undone),
            (vec![failed, done(100)], 150, Undone),
            (vec![plain], 99, Idle),
        ] {
            assert_eq!(seen(&ticks, Some(second), second).state, state, "{ticks:?} at {second}");
        }
    }

    #[test]
    fn mark_that_no_search_could_have_found_is_not_missed() {
        for searched_at in [None, Some(59)] {
            assert_eq!(seen(&[begun(0)], searched_at, 500).state, JobState::Idle);
        }
    }

    #[test]
    fn tick_of_an_earlier_release_raises_no_alarm_and_promises_nothing() {
        let old = Tick { is_noted: false, next: None, due: None, ..begun(100) };

        let job = seen(&[done(0), old], Some(900), 900);

        assert_eq!((job.state, job.next_tick, job.would_repeat), (JobState::Idle, None, None));
    }

    #[test]
    fn extra_run_leaves_the_next_tick_of_the_schedule() {
        let extra = Tick { next: None, ..done(30) };

        assert_eq!(seen(&[done(0), extra], Some(40), 40).next_tick, Some(at(100)));
    }

    #[test]
    fn stopped_tick_is_repeated_only_within_its_window() {
        let would_repeat = |second| seen(&[begun(0)], Some(second), second).would_repeat;

        assert_eq!([would_repeat(59), would_repeat(61)], [Some(true), Some(false)]);
    }
}
