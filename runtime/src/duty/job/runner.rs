//! One tick on one instance: claim it, take the job's lock, check the time, work.
//!
//! Invariant: a run begins only under its tick's claim and before its window is over, and the claim
//! outlasts the window by [`CLOCK_MARGIN`]. So whoever gets the claim after it has expired finds the
//! window over, unless its clock is that far behind the first claimer's.

use std::convert::Infallible;
use std::future::{Future, pending};
use std::mem;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, sleep};

use super::schedule::{StartWindow, Timetable};
use super::tick::{Tick, TickOutcome};
use crate::call::guard::LockGuard;
use crate::client::drain::Admission;
use crate::client::{LockClient, LockRequest};
use crate::duty::refusals::Refusals;
use crate::duty::work::{Ending, WorkOutput, exclusive, perform};
use crate::error::{LockError, LockErrorKind};
use crate::key::LockKey;
use crate::observe::duty::DutyMeter;
use crate::observe::telemetry;
use crate::options::LockOptions;
use crate::scope::held::HeldLock;
use crate::util::backoff::{self, Chance};
use crate::util::mutex::Mutex;

/// By how much the clocks of two instances may differ.
pub(super) const CLOCK_MARGIN: Duration = Duration::from_secs(5 * 60);

/// A job that is running.
pub(super) struct Runner {
    pub(super) locks: LockClient,
    pub(super) key: LockKey,
    /// The name of all claims in metrics.
    pub(super) claim_name: String,
    /// The request for the job's own lock.
    pub(super) request: LockRequest,
    pub(super) timetable: Timetable,
    pub(super) clock: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    pub(super) meter: DutyMeter,
    pub(super) refusals: Refusals,
    /// How long the longest run on this instance has taken so far.
    pub(super) longest_run: Arc<Mutex<Duration>>,
}

/// Why the work of a tick does not begin.
pub(super) enum Skip {
    Draining,
    Elsewhere,
    Error(LockError),
    Late,
}

impl Runner {
    /// Finds the mistakes that would otherwise show at the first tick, which may be a month away.
    pub(super) fn validate(&self) -> Result<(), LockError> {
        self.request.validate()?;
        let claim = self.claim_request(self.claim_key(self.now()));
        claim.validate()?;
        claim.min_hold(CLOCK_MARGIN).validate().map_err(|error| {
            LockError::config(format!(
                "this store does not support jobs: run a timer under locks.leader(key) instead, \
                 which works on every store ({error})"
            ))
        })
    }

    /// The wall clock, counted from the Unix epoch.
    pub(super) fn now(&self) -> Duration {
        (self.clock)().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    /// Sets the gauges of the last and the next tick. Returns the time until they change.
    pub(super) fn show_ticks(&self) -> Duration {
        let (now, schedule) = (self.now(), &self.timetable.schedule);
        let next = schedule.after(now);
        self.meter.set_ticks(schedule.last_until(now), next);
        next.map_or(Duration::MAX, |next| next - now)
    }

    /// Runs `work` if the tick is this instance's, and reports what became of it.
    pub(super) async fn try_tick<F, W>(
        &self,
        window: StartWindow,
        mut admission: Admission<'_>,
        work: F,
    ) -> Result<TickOutcome, LockError>
    where
        F: FnOnce(Tick) -> W,
        W: Future<Output: WorkOutput>,
    {
        let taken = self.locks.until_shutdown(self.take(window)).await;
        let guard = match taken.unwrap_or_else(|error| Err(error.into())) {
            Ok(guard) => guard,
            Err(skip) => return self.report_skip(window, skip),
        };
        admission.got_lock();
        let tick = Tick { held: HeldLock::clone(&guard), instant: UNIX_EPOCH + window.tick };
        let mut has_begun = false;
        let in_time = async {
            // The process may have been frozen at any point up to here.
            has_begun = !window.is_over(self.now());
            if has_begun { work(tick).await.failure() } else { None }
        };
        let began_at = Instant::now();
        let ending = tokio::select! {
            biased;
            ending = perform(&guard, in_time) => ending,
            never = self.warn_if_hanging(window) => match never {},
        };
        self.note_run(began_at.elapsed());
        let outcome = match ending {
            Ending::Stopped(error) if !has_begun => self.report_skip(window, error.into()),
            _ if !has_begun => self.report_skip(window, Skip::Late),
            Ending::Failed(failure) => Ok(self.report(window, TickOutcome::Failed, &failure)),
            Ending::Returned => {
                self.meter.set_success(window.tick);
                Ok(self.report(window, TickOutcome::Done, ""))
            }
            Ending::Stopped(error) => {
                Ok(self.report(window, TickOutcome::Failed, &error.to_string()))
            }
        };
        // Only `strict` makes this fail, with a loss that is logged and counted as any other.
        let _ = guard.release().await;
        outcome
    }

    /// Reports `count` ticks from `first` on, whose windows passed while this instance was held up.
    pub(super) fn report_missed(&self, first: StartWindow, count: usize, outcome: TickOutcome) {
        self.meter.count(outcome.label(), count);
        telemetry::ticks_missed(&self.key, first.tick, count, outcome.label());
    }

    /// Finds out whether the store still refuses, by the claim of a tick that no schedule has. A read
    /// would not do: it needs other permissions.
    pub(super) async fn probe(&self) -> Result<(), LockError> {
        match self.claim_request(self.claim_key(PROBE_TICK)).try_acquire().await {
            Ok(_) => self.refusals.served(),
            Err(error) if self.refusals.may_pass(&self.locks, &error) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Runs beside the work of `window`. Without `max_hold`, a run that hangs stops the job, and only
    /// another instance would log that.
    async fn warn_if_hanging(&self, window: StartWindow) -> Infallible {
        let is_unlimited = self.request.settings().is_ok_and(|it| it.max_hold().is_none());
        if is_unlimited && let Some(next) = self.timetable.schedule.after(window.tick) {
            // A whole period from now, since the next tick of a run that catches up may have passed.
            let limit = (next - window.tick).max(*self.longest_run.lock() * 2);
            sleep(limit).await;
            telemetry::run_may_hang(&self.key, window.tick, limit);
        }
        pending().await
    }

    fn note_run(&self, duration: Duration) {
        let mut longest = self.longest_run.lock();
        *longest = duration.max(*longest);
    }

    /// Claims the tick, and then waits for the job's own lock.
    async fn take(&self, window: StartWindow) -> Result<LockGuard, Skip> {
        // A drain lets an attempt finish, since the store may have granted it, but begins no other.
        let mut is_first = true;
        self.retry(window, |left| {
            let may_ask = mem::take(&mut is_first) || !self.locks.is_draining();
            async move { if may_ask { self.claim(window, left).await } else { Err(Skip::Draining) } }
        })
        .await?;
        self.retry(window, |left| async move {
            Ok(self.request.clone().wait(left.max(SHORTEST_WAIT)).acquire().await?)
        })
        .await
    }

    async fn claim(&self, window: StartWindow, left: Duration) -> Result<(), Skip> {
        let key = self.claim_key(window.tick);
        let request = self.claim_request(key.clone()).min_hold(window.max_lateness + CLOCK_MARGIN);
        // The guard is dropped at once: the key stays for its `min_hold`, whatever this process does.
        if request.retry_errors(left).try_acquire().await?.is_some() {
            return Ok(());
        }
        // All instances ask at the same moment. On a quorum with a node down they can split the others
        // among them, and each is then told that another has the key.
        // The holder may also be a request of this client that got no reply, and is being undone.
        let is_owed = |owner: &str| self.locks.state().table().releases.gives_up(owner);
        if self.locks.holder(key).await?.is_some_and(|(owner, _)| !is_owed(&owner)) {
            return Err(Skip::Elsewhere);
        }
        let text = "the store has granted the tick to none of the instances that asked for it";
        Err(LockError::new(LockErrorKind::Backend, text).into())
    }

    /// Repeats `attempt` while it may yet succeed within `window`. It is given the time that is left.
    async fn retry<T, A>(
        &self,
        window: StartWindow,
        mut attempt: impl FnMut(Duration) -> A,
    ) -> Result<T, Skip>
    where
        A: Future<Output = Result<T, Skip>>,
    {
        let mut failures = 0_u32;
        let mut last_error = None;
        loop {
            // A clock that is set back must not make this wait for longer.
            let left = window.left(self.now()).min(window.max_lateness);
            if left.is_zero() {
                return Err(last_error.map_or(Skip::Late, Skip::Error));
            }
            last_error = match attempt(left).await {
                Err(Skip::Error(error)) if self.refusals.may_pass(&self.locks, &error) => {
                    Some(error)
                }
                outcome @ (Ok(_) | Err(Skip::Elsewhere)) => {
                    self.refusals.served();
                    return outcome;
                }
                outcome => return outcome,
            };
            let pause = backoff::pause(failures, FIRST_PAUSE, LONGEST_PAUSE, Chance::roll());
            failures = failures.saturating_add(1);
            sleep(pause.min(window.left(self.now()))).await;
        }
    }

    /// Instances of all releases must agree on this spelling.
    fn claim_key(&self, tick: Duration) -> LockKey {
        LockKey::verbatim(format!("{}:{}", self.key, tick.as_millis()))
    }

    fn claim_request(&self, key: LockKey) -> LockRequest {
        let options = LockOptions::new().set_fencing(false).name(self.claim_name.clone());
        exclusive(self.locks.lock(key)).options(options).without_max_hold()
    }

    /// Fails with an error that the next tick may well meet again.
    pub(super) fn report_skip(
        &self,
        window: StartWindow,
        skip: Skip,
    ) -> Result<TickOutcome, LockError> {
        let error = match skip {
            Skip::Draining => {
                return Ok(self.report(window, TickOutcome::ShutDown, "the client is draining"));
            }
            Skip::Elsewhere => return Ok(self.report(window, TickOutcome::Elsewhere, "")),
            Skip::Error(error) => error,
            Skip::Late => {
                return Ok(self.report(window, TickOutcome::Late, "max_lateness has passed"));
            }
        };
        let outcome = match error.kind() {
            LockErrorKind::Backend if error.is_retryable() => TickOutcome::Unreachable,
            LockErrorKind::Backend => {
                self.report(window, TickOutcome::Unreachable, &error.to_string());
                return Err(error);
            }
            // The process stood still between the grant and the work.
            LockErrorKind::HoldLimit | LockErrorKind::Lost { .. } => TickOutcome::Late,
            LockErrorKind::ShutDown => TickOutcome::ShutDown,
            // The time was up before the store could answer.
            LockErrorKind::Timeout if error.owner().is_none() => TickOutcome::Late,
            LockErrorKind::Timeout => TickOutcome::Overlap,
            _ => return Err(error),
        };
        Ok(self.report(window, outcome, &error.to_string()))
    }

    fn report(&self, window: StartWindow, outcome: TickOutcome, reason: &str) -> TickOutcome {
        let (key, tick, label) = (&self.key, window.tick, outcome.label());
        self.meter.count(label, 1);
        match outcome {
            TickOutcome::Done | TickOutcome::Elsewhere => telemetry::tick_served(key, tick, label),
            TickOutcome::Failed => telemetry::tick_failed(key, tick, reason),
            _ => telemetry::tick_skipped(key, tick, label, reason),
        }
        outcome
    }
}

impl From<LockError> for Skip {
    fn from(error: LockError) -> Self {
        Self::Error(error)
    }
}

/// A tick that was claimed at the last moment still needs a round trip for its lock.
const SHORTEST_WAIT: Duration = Duration::from_millis(100);

/// In the year 2286. With a small number, the claim's key might be one of the application's.
const PROBE_TICK: Duration = Duration::from_millis(9_999_999_999_997);

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
