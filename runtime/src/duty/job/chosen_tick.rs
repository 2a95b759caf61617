//! One run of a tick of any date, for [`run_for`](super::Job::run_for). It neither claims the tick, nor waits for the
//! pause between attempts.
//!
//! The job's lock and the done mark keep it apart from the scheduled runs.

use std::future::pending;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::runner::Runner;
use super::schedule::StartWindow;
use super::tick::TickOutcome;
use crate::error::LockError;
use crate::util::job_key::TickKey;

pub(super) async fn run(runner: &Runner, instant: SystemTime) -> Result<TickOutcome, LockError> {
    let window = window_at(runner, instant)?;
    let mut admission = match runner.locks.admit_tick() {
        Ok(admission) => admission,
        Err(error) => return runner.report_skip(window, error.into()),
    };
    let from_now = StartWindow { tick: runner.now(), ..window };
    let taking = runner.retry(from_now, |left| async move {
        let lock = runner.lock_unless_done(window, runner.run_note(window), left).await?;
        Ok((lock, runner.time_left_of(TickKey::Claim, window).await?))
    });
    let taken = runner.locks.until_drain(taking).await.unwrap_or_else(|it| Err(it.into()));
    let (lock, claim) = match taken {
        Ok(taken) => taken,
        Err(skip) => return runner.report_skip(window, skip),
    };
    admission.got_lock();
    // A run that has begun before its tick must not take the place of the scheduled one.
    let is_due = window.tick <= runner.now();
    let open = StartWindow { max_lateness: Duration::MAX, ..window };
    let outcome = runner.work_under(&lock, open, pending()).await;
    let outcome = outcome.or_else(|skip| runner.report_skip(window, skip));
    if is_due && matches!(outcome, Ok(TickOutcome::Done)) {
        // Another schedule may have set the claim. If the mark ended first, the tick would look undone again.
        let kept_for = window.kept_for.max(claim.unwrap_or_default());
        runner.mark_done(StartWindow { kept_for, ..window }).await;
    }
    // Only `strict` makes this fail, with a loss that is logged and counted as any other.
    let _ = lock.release().await;
    outcome
}

/// Under a mistyped instant the work would pass for another tick, and the real one could run too.
fn window_at(runner: &Runner, instant: SystemTime) -> Result<StartWindow, LockError> {
    let time = instant.duration_since(UNIX_EPOCH).unwrap_or_default();
    // Ticks are whole milliseconds.
    let window = runner.timetable.after(time.saturating_sub(Duration::from_millis(1))).next();
    window.filter(|window| window.tick <= time).ok_or_else(|| {
        LockError::config(
            "the job has no tick at the instant given to run_for: take one from ticks_after",
        )
    })
}
