//! Judges one job, as a pure function of what a survey has read.
//!
//! A search does not see all keys at one moment. So a mark counts as missing only if it was due before a complete
//! search began, or if a [second look](super::source::Source::unfinished) has missed it too.
//!
//! A report stays on a screen, so its sentences give facts and dates, and predict nothing.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::job_report::{JobReport, JobState};
use super::report::{LockReport, TickState};
use crate::util::date::date;
use crate::util::job_note::RunNote;
use crate::util::owner_id::{ClientId, client_of};

/// What the marks of one tick say.
#[derive(Clone, Debug)]
pub(super) struct Tick<'a> {
    pub(super) instant: SystemTime,
    pub(super) state: TickState,
    /// The instance that finished it, or else began it.
    pub(super) by: &'a str,
    /// The client of that instance.
    pub(super) client: Option<ClientId>,
    /// This field and the next are unknown if none of its marks has a note.
    pub(super) next: Option<SystemTime>,
    /// The end of the window of `until_done`.
    pub(super) due: Option<SystemTime>,
    /// The client that holds the key of an attempt.
    pub(super) attempted_by: Option<ClientId>,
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

/// `ticks` are in order, and `lock` is the job's lock if a run holds it. Returns `None` without a tick.
pub(super) fn judge(
    key: &str,
    ticks: &[Tick<'_>],
    lock: Option<&LockReport>,
    Reading { searched_at, now }: Reading,
) -> Option<JobReport> {
    let last = ticks.last()?;
    // An extra run with `at` has no next tick, and leaves that of the schedule.
    let next_tick = ticks.iter().rev().find_map(|it| it.next).filter(|it| *it > last.instant);
    let was_due = |time: SystemTime| searched_at.is_some_and(|at| time < at);
    let open = || {
        ticks.iter().filter(|it| it.state == TickState::Begun).filter_map(|it| Some((it, it.due?)))
    };
    let undone: Vec<_> =
        open().filter(|(_, due)| was_due(*due)).map(|(it, _)| it.instant).collect();
    let run = lock.and_then(|lock| lock.holders.first());
    let noted = run.and_then(|run| tick_of_run(run.holder.owner().as_str(), ticks, was_due));
    let (run_tick, repeats_until) = (noted.map(|it| it.0), noted.and_then(|it| it.1));

    let (state, explanation) = if !undone.is_empty() {
        (JobState::Undone, Some(explain_undone(&undone, run.is_some(), run_tick)))
    } else if run.is_some() {
        (JobState::Running, None)
    } else if let Some((tick, due)) = open().find(|(it, _)| it.has_failed) {
        let (tick, due) = (date(tick.instant), date(due));
        let text = format!("The tick of {tick} is not done. It can be repeated only until {due}.");
        (JobState::Unfinished, Some(text))
    } else if let Some(next) = next_tick.filter(|next| was_due(*next + BEGINS_WITHIN)) {
        let causes = "a long run, a removed or changed schedule, or no instance that is up";
        let text = format!(
            "No instance has begun the tick of {}. Possible causes are {causes}.",
            date(next)
        );
        (JobState::Overdue, Some(text))
    } else {
        (JobState::Idle, None)
    };
    let troubled = lock.filter(|lock| lock.state.is_problem());
    let sentences =
        troubled.and_then(|lock| lock.explanation.clone()).into_iter().chain(explanation);
    Some(JobReport {
        key: key.to_owned(),
        state,
        explanation: sentences.reduce(|first, second| format!("{first} {second}")),
        run: run.cloned(),
        run_problem: troubled.map(|lock| lock.state),
        run_tick,
        repeats_until,
        would_repeat: run_tick.map(|_| repeats_until > Some(now)),
        last_tick: last.instant,
        last_state: last.state,
        last_by: last.by.to_owned(),
        next_tick,
        undone,
    })
}

/// The tick for which `owner` holds the job's lock, and the end of that tick's window.
///
/// Another caller of the same client can inherit an owner with its note. So the note does not count if its tick is
/// done, if that client has begun a later tick that is not done, or if the noted attempt has ended with its window.
fn tick_of_run(
    owner: &str,
    ticks: &[Tick<'_>],
    was_due: impl Fn(SystemTime) -> bool,
) -> Option<(SystemTime, Option<SystemTime>)> {
    let note = RunNote::of(owner)?;
    let instant = UNIX_EPOCH + note.tick;
    let (client, end) = (client_of(owner), note.window.map(|window| instant + window));
    // An attempt sets its key within the window, so a later search cannot miss that key.
    let needs_attempt = note.is_attempt && end.is_some_and(was_due);
    let contradicts = |tick: &Tick<'_>| match tick.state {
        TickState::Done => tick.instant == instant,
        TickState::Begun if tick.instant == instant => needs_attempt && tick.attempted_by != client,
        TickState::Begun => tick.instant > instant && tick.client == client,
    };
    // Another instance may have a longer window, as during a deploy.
    let marked = ticks.iter().find(|it| it.instant == instant).and_then(|it| it.due);
    let due = marked.max(end);
    (!ticks.iter().any(contradicts)).then_some((instant, due))
}

/// Advises a repair only for the ticks that are not running.
fn explain_undone(undone: &[SystemTime], has_run: bool, run_tick: Option<SystemTime>) -> String {
    let left: Vec<_> = undone.iter().copied().filter(|it| Some(*it) != run_tick).collect();
    let Some((&newest, earlier)) = left.split_last() else {
        return format!("The run for the tick of {} has outlasted its window.", date(undone[0]));
    };
    let (more, them) = match earlier.len() {
        0 => (String::new(), "it"),
        1 => (", nor 1 earlier tick".to_owned(), "them"),
        count => (format!(", nor {count} earlier ticks"), "them"),
    };
    let is_unknown = has_run && run_tick.is_none();
    let advice =
        if is_unknown { "If that is still so after the current run, repair" } else { "Repair" };
    format!("No run has finished the tick of {}{more}. {advice} {them} with run_for.", date(newest))
}

/// An instance that is up has begun a tick by then, even if its clock or its store is slow.
const BEGINS_WITHIN: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::owner_id::OwnerId;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    /// A tick of a job with a period of 100 seconds, and a window of 60.
    fn begun(second: u64) -> Tick<'static> {
        let (next, due) = (Some(at(second + 100)), Some(at(second + 60)));
        let (instant, state) = (at(second), TickState::Begun);
        Tick {
            instant,
            state,
            by: "web",
            client: None,
            next,
            due,
            attempted_by: None,
            has_failed: false,
        }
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
        let old = Tick { next: None, due: None, ..begun(100) };

        let job = seen(&[done(0), old], Some(900), 900);

        assert_eq!((job.state, job.next_tick, job.would_repeat), (JobState::Idle, None, None));
    }

    #[test]
    fn extra_run_leaves_the_next_tick_of_the_schedule() {
        let extra = Tick { next: None, ..done(30) };

        assert_eq!(seen(&[done(0), extra], Some(40), 40).next_tick, Some(at(100)));
    }

    #[test]
    fn note_names_the_tick_of_a_run_unless_another_caller_may_have_inherited_it() {
        let id = OwnerId::first();
        let own = |tick| Tick { client: Some(id.client()), ..tick };
        let longer = Tick { due: Some(at(190)), ..begun(100) };
        for (ticks, due) in [
            (vec![done(0)], Some(160)),
            (vec![own(begun(0)), own(begun(100)), begun(200)], Some(160)),
            (vec![begun(100), own(done(200))], Some(160)),
            (vec![longer], Some(190)),
            (vec![own(begun(100)), own(begun(200))], None),
            (vec![done(100)], None),
        ] {
            let found = tick_of_run(&format!("web;run=100000,60000/{id}"), &ticks, |_| true);

            assert_eq!(found, due.map(|due| (at(100), Some(at(due)))), "{ticks:?}");
        }
        assert_eq!(tick_of_run(&format!("web/{id}"), &[own(begun(100))], |_| true), None);
    }

    #[test]
    fn note_of_an_attempt_counts_after_its_window_only_while_its_client_has_the_key() {
        let (id, other) = (OwnerId::first(), OwnerId::first().client());
        for (attempted_by, is_over, counts) in [
            (Some(id.client()), true, true),
            (None, false, true),
            (None, true, false),
            (Some(other), true, false),
        ] {
            let ticks = [Tick { attempted_by, ..begun(100) }];

            let found =
                tick_of_run(&format!("web;run=100000,60000,attempt/{id}"), &ticks, |_| is_over);

            assert_eq!(found.is_some(), counts, "{attempted_by:?} {is_over}");
        }
    }

    #[test]
    fn repair_is_advised_only_for_ticks_that_are_not_running() {
        let both = [at(0), at(60)];
        for (undone, has_run, run_tick, end) in [
            (&both[..], false, None, "00:01:00 UTC, nor 1 earlier tick. Repair them with run_for."),
            (&both[..], true, Some(at(60)), "00:00:00 UTC. Repair it with run_for."),
            (&both[1..], true, Some(at(60)), "00:01:00 UTC has outlasted its window."),
            (&both[1..], true, None, "after the current run, repair it with run_for."),
        ] {
            let text = explain_undone(undone, has_run, run_tick);

            assert!(text.ends_with(end), "{text}");
        }
    }
}
