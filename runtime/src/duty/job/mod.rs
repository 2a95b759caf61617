//! A job that runs once at each tick, on one of the instances.

use std::borrow::Cow;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, iter};

use self::runner::Runner;
use self::schedule::{Schedule, Timetable};
pub use self::tick::{Tick, TickOutcome};
use super::refusals::Refusals;
use super::work::{WorkOutput, exclusive};
use crate::client::{LockClient, LockRequest};
use crate::error::{LockError, LockErrorKind};
use crate::key::{IntoLockKey, LockKey};
use crate::observe::duty::DutyMeter;
use crate::observe::name::Name;
use crate::observe::telemetry;
use crate::util::clock;

#[cfg(feature = "cron")]
mod cron;
mod outlook;
mod runner;
mod schedule;
mod tick;
mod timer;

/// A scheduled job, from [`LockClient::job`]: give it a schedule, then [`run`](Self::run) it on
/// every instance. See [the guide](crate::guide::jobs).
#[derive(Clone)]
#[must_use = "a job does nothing until it is run"]
pub struct Job {
    locks: LockClient,
    key: LockKey,
    name: Name,
    request: LockRequest,
    /// The text of an error, since `LockError` is not `Clone`.
    schedule: Result<Schedule, String>,
    max_lateness: Option<Duration>,
    has_own_max_hold: bool,
    clock: Arc<dyn Fn() -> SystemTime + Send + Sync>,
}

impl LockClient {
    /// Prepares a job that runs at most once at each tick, and never on two instances at once. See
    /// [the guide](crate::guide::jobs).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use std::time::Duration;
    ///
    /// use distlock::{LockClient, LockKey};
    ///
    /// let locks = LockClient::in_memory();
    /// let job = locks.job(LockKey::literal("jobs:tidy")).every(Duration::from_secs(60));
    /// let running = tokio::spawn(job.run(|tick| async move { println!("{:?}", tick.instant()) }));
    /// // ... serve until a signal comes ...
    /// locks.shutdown(Duration::from_secs(5)).await?;
    /// running.await.expect("no panic")
    /// # }
    /// ```
    pub fn job(&self, key: impl IntoLockKey) -> Job {
        let key = key.into_lock_key();
        Job {
            locks: self.clone(),
            name: Name::of(&key),
            request: exclusive(self.lock(&key)),
            key,
            schedule: Err("the job has no schedule: call every(..), cron(..) or at(..)".to_owned()),
            max_lateness: None,
            has_own_max_hold: false,
            clock: Arc::new(clock::wall),
        }
    }
}

impl Job {
    /// Puts a tick at each multiple of `period` since the Unix epoch, so that all instances agree
    /// whenever they started. Whole milliseconds, from 100 ms to 365 days.
    pub fn every(self, period: Duration) -> Self {
        Self { schedule: Schedule::every(period), ..self }
    }

    /// Puts a tick at each time that matches a cron `expression` in a time `zone`, such as
    /// `Europe/Berlin` or `UTC`. The expression has five fields, or six with seconds first. See
    /// [the dialect](crate::guide::jobs#cron-expressions).
    ///
    /// ```
    /// # let locks = distlock::LockClient::in_memory();
    /// let job = locks.job(distlock::LockKey::literal("jobs:nightly"));
    /// let job = job.cron("30 2 * * *", "Europe/Berlin");
    /// ```
    #[cfg(feature = "cron")]
    pub fn cron(self, expression: &str, zone: &str) -> Self {
        let cron = cron::Cron::parse(expression, zone);
        Self { schedule: cron.map(|cron| Schedule::Cron(Box::new(cron))), ..self }
    }

    /// Gives the job a single tick, at `instant` rounded down to a millisecond. All instances must
    /// name the same instant. If its `max_lateness` is over, [`run`](Self::run) logs that and returns
    /// `Ok`.
    pub fn at(self, instant: SystemTime) -> Self {
        Self { schedule: Schedule::at(instant), ..self }
    }

    /// The ticks that are later than `instant`, in order. For a test of what a schedule means.
    ///
    /// ```
    /// use std::time::{Duration, UNIX_EPOCH};
    ///
    /// let hour = Duration::from_secs(3600);
    /// let job = distlock::LockClient::in_memory().job(distlock::LockKey::literal("tidy")).every(hour);
    /// let ticks: Vec<_> = job.ticks_after(UNIX_EPOCH + hour)?.take(2).collect();
    /// assert_eq!(ticks, [UNIX_EPOCH + 2 * hour, UNIX_EPOCH + 3 * hour]);
    /// # Ok::<(), distlock::LockError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// `Config`: the schedule is missing or invalid.
    pub fn ticks_after(
        &self,
        instant: SystemTime,
    ) -> Result<impl Iterator<Item = SystemTime> + Send + use<>, LockError> {
        let schedule = self.schedule.clone().map_err(LockError::config)?;
        let first = schedule.after(instant.duration_since(UNIX_EPOCH).unwrap_or_default());
        let ticks = iter::successors(first, move |tick| schedule.after(*tick));
        Ok(ticks.map_while(|tick| UNIX_EPOCH.checked_add(tick)))
    }

    /// Sets how long after its tick a run may still begin. Within this time an instance retries a
    /// store that is down, and waits for the run before. From 10 ms to 30 days.
    ///
    /// If it spans several ticks, an instance that starts runs all of them that have no claim.
    ///
    /// Raise it by less than five minutes in one deploy, or while no tick lies within the new bound:
    /// a tick whose claim has expired would run again.
    ///
    /// Defaults to half the time until the next tick, and at most a minute.
    pub fn max_lateness(self, max_lateness: Duration) -> Self {
        Self { max_lateness: Some(max_lateness), ..self }
    }

    /// Sets for how long an instance that dies or freezes during a run holds up the next run. See
    /// [`LockOptions::lease`](crate::LockOptions::lease).
    ///
    /// Defaults to the lease of the key or the client.
    pub fn lease(self, lease: Duration) -> Self {
        Self { request: self.request.lease(lease), ..self }
    }

    /// Sets after how long a run is dropped, so that one that hangs does not stop all later ones. See
    /// [`LockOptions::max_hold`](crate::LockOptions::max_hold).
    ///
    /// Defaults to that of the key or the client. The client's is usually meant for requests, so a job
    /// that has it logs a warning.
    pub fn max_hold(self, max_hold: Duration) -> Self {
        Self { request: self.request.max_hold(max_hold), has_own_max_hold: true, ..self }
    }

    /// Lets a run take any time, whatever `max_hold` the key or the client has.
    pub fn without_max_hold(self) -> Self {
        Self { request: self.request.without_max_hold(), ..self }
    }

    /// See [`LockOptions::name`](crate::LockOptions::name). Defaults to the key's template.
    pub fn name(self, name: impl Into<Cow<'static, str>>) -> Self {
        let name = name.into();
        Self { name: name.clone().into(), request: self.request.name(name), ..self }
    }

    /// Replaces the wall clock, for this library's tests of clocks that differ.
    #[cfg(feature = "__simulator")]
    #[doc(hidden)]
    pub fn __clock(self, clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), ..self }
    }

    /// Runs `work` at each tick that this instance is the first to claim. Returns `Ok` when the
    /// client [drains](LockClient::drain) or is [shut down](LockClient::shutdown), or the schedule has
    /// no more ticks.
    ///
    /// Work that returns an error or panics is logged and counted, and so is a tick that is skipped.
    /// The job goes on with the next tick.
    ///
    /// At its start it logs the next tick, and reads the job's key. If the store refuses that, as for
    /// a wrong password, it logs an error and goes on.
    ///
    /// # Cancel safety
    ///
    /// Dropping the call drops a run that is under way. No other instance repeats its tick.
    ///
    /// # Errors
    ///
    /// Only those that waiting cannot mend. An outage is not among them.
    ///
    /// - `Config`, `InvalidKey`, before the first tick: the schedule, a setting or the key cannot
    ///   work, or the store has no `min_hold`.
    /// - `Backend`: the store refuses this client, as for a wrong password. If it has accepted the
    ///   client before, only after two minutes of nothing but refusals.
    /// - `ForeignValue`, `Reentrant`: the key is in use for something else.
    ///
    /// # Examples
    ///
    /// See [`LockClient::job`].
    pub async fn run<F, W>(self, work: F) -> Result<(), LockError>
    where
        F: FnMut(Tick) -> W,
        W: Future<Output: WorkOutput>,
    {
        let running = async {
            let runner = self.runner()?;
            tokio::select! {
                biased;
                never = outlook::tell(&runner) => match never {},
                ended = timer::run(&runner, work) => ended,
            }
        };
        match running.await {
            Err(error) if error.kind() != LockErrorKind::ShutDown => {
                telemetry::duty_abandoned(&self.key, &error);
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Runs `work` for the tick that is due now, unless another instance has claimed it. For a job
    /// that another scheduler starts on every instance; give both the same schedule.
    ///
    /// A tick is due from a second before its instant until its
    /// [`max_lateness`](Self::max_lateness) is over. Of several, the nearest counts. If none is due,
    /// the outcome is [`Late`](TickOutcome::Late).
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run). A refusal is also returned if it lasts until `max_lateness` is over.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use distlock::{LockClient, LockKey, TickOutcome};
    ///
    /// # let scheduled_for = std::time::SystemTime::now();
    /// let locks = LockClient::in_memory();
    /// let job = locks.job(LockKey::literal("jobs:tidy")).at(scheduled_for);
    ///
    /// assert_eq!(job.run_once(|_tick| async {}).await?, TickOutcome::Done);
    /// assert_eq!(job.run_once(|_tick| async {}).await?, TickOutcome::Elsewhere);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run_once<F, W>(&self, work: F) -> Result<TickOutcome, LockError>
    where
        F: FnOnce(Tick) -> W,
        W: Future<Output: WorkOutput>,
    {
        timer::run_once(&self.runner()?, work).await
    }

    fn runner(&self) -> Result<Runner, LockError> {
        let schedule = self.schedule.clone().map_err(LockError::config)?;
        let runner = Runner {
            locks: self.locks.clone(),
            key: self.key.clone(),
            claim_name: format!("{}:<tick>", self.name),
            request: self.request.clone(),
            timetable: Timetable::new(schedule, self.max_lateness)?,
            clock: Arc::clone(&self.clock),
            meter: DutyMeter::job(self.name.clone()),
            refusals: Refusals::default(),
        };
        runner.validate()?;
        if let Some(max_hold) = self.request.settings()?.max_hold()
            && !self.has_own_max_hold
            && self.locks.defaults().max_hold() == Some(max_hold)
        {
            telemetry::job_has_clients_max_hold(&self.key, &self.name, max_hold);
        }
        #[cfg(feature = "cron")]
        if let Schedule::Cron(cron) = &runner.timetable.schedule
            && let Some(doubt) = cron.doubt()
        {
            let days = || cron.days_after(runner.now());
            telemetry::cron_in_doubt(&self.key, &cron.expression, doubt, days);
        }
        Ok(runner)
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("request", &self.request)
            .field("schedule", &self.schedule)
            .field("max_lateness", &self.max_lateness)
            .finish_non_exhaustive()
    }
}
