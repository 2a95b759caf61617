//! The keeper: the process that holds the lock and ensures that the command never runs without it.

use std::env;
use std::time::{Duration, Instant};

use distlock::{LockClient, LockGuard};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, gethostname};
use tokio::runtime::Builder;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{sleep, timeout};

use super::job::Job;
use super::lock::{Lock, Patience, acquire_or_join, with_notice_if_slow};
use super::names::FRONT;
use super::nested::variables;
use super::outcome::{Outcome, StatusFile};
use super::processes::is_stopped;
use super::risk::{AFTER_LOSS, granted_lease, until_at_risk};
use super::signals::{self, NOTICE, Received, STOPPED, stopping};
use super::unreleased;
use crate::args::{RunArguments, StoreArguments};
use crate::exit;
use crate::reword::{explain, for_run};
use crate::say::say;
use crate::store;

struct Keeper<'a> {
    options: &'a RunArguments,
    front: Pid,
    signals: UnboundedReceiver<Received>,
    /// Whether the front was sent `STOPPED` and has not replied with SIGCONT yet.
    is_front_told: bool,
    /// The owner of the lock, if that was still held when the release was sent.
    released_owner: Option<String>,
}

pub(super) fn run(store: &StoreArguments, options: &RunArguments) -> u8 {
    // A background process that writes to the terminal may be stopped, which would halt renewals.
    // Threads started later inherit this signal mask.
    let _ = stopping().thread_block();
    let prepared = prepare().and_then(|(front, signals)| {
        let status = StatusFile::create(options.status.as_deref())?;
        Ok((Keeper { options, front, signals, is_front_told: false, released_owner: None }, status))
    });
    let (mut keeper, mut status) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => {
            say(error);
            return exit::FAILED;
        }
    };
    let outcome = match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(keeper.run(store)),
        Err(error) => {
            say(format_args!("cannot start: {error}"));
            Outcome::Failed
        }
    };
    status.write(outcome);
    outcome.code(options.conflict_exit_code)
}

/// Sets up signals, including one for the front's death, and makes this process a subreaper.
fn prepare() -> Result<(Pid, UnboundedReceiver<Received>), String> {
    let signals =
        signals::channel().map_err(|error| format!("cannot listen to signals: {error}"))?;
    #[cfg(target_os = "linux")]
    {
        use nix::sys::prctl;
        // The death signal fires when the spawning thread exits. Here that is the front's main
        // thread, which exits last.
        let prepared = prctl::set_child_subreaper(true)
            .and_then(|()| prctl::set_pdeathsig(NOTICE))
            .and_then(|()| prctl::set_name(c"lock-keeper"));
        prepared.map_err(|error| format!("cannot start: {error}"))?;
    }
    let front = env::var(FRONT).ok().and_then(|id| id.parse().ok()).map(Pid::from_raw);
    match front.filter(|front| *front == Pid::parent()) {
        Some(front) => Ok((front, signals)),
        None => Err("the parent `distlock run` process has exited".to_owned()),
    }
}

impl Keeper<'_> {
    async fn run(&mut self, store: &StoreArguments) -> Outcome {
        let patience = Patience::from_now(self.options);
        let locks = match self.connect(store, patience).await {
            Ok(locks) => locks,
            Err(outcome) => return outcome,
        };
        // Listen for forced unlocks, which give us half a second to stop.
        locks.listen();
        let outcome = self.run_on(&locks, patience).await;
        // A cancelled request may still acquire the lock, which must then be released.
        let is_confirmed = locks.shutdown(Duration::from_secs(1)).await.is_ok();
        // Under `--min-hold` the key is meant to stay, and an unlock would let the job run again.
        if let Some(owner) = &self.released_owner
            && !is_confirmed
            && self.options.min_hold.is_none()
        {
            unreleased::report(&locks, store, self.options, owner);
        }
        outcome
    }

    async fn connect(
        &mut self,
        store: &StoreArguments,
        patience: Patience,
    ) -> Result<LockClient, Outcome> {
        // Name the holder after the front, since that is the process that the user knows.
        let host = gethostname().unwrap_or_default();
        let instance = format!("{}:{}", host.to_string_lossy(), self.front);
        let builder = store::builder(store).map_err(|error| {
            say(error);
            Outcome::Failed
        })?;
        let builder = builder.instance(instance).min_replicas(self.options.min_replicas);
        let connecting = builder.wait(patience.for_store()).__renew_often().connect();
        let connecting =
            with_notice_if_slow(connecting, async || say("waiting for the store to answer"));
        tokio::select! {
            biased;
            signal = ending(&mut self.signals, self.front) => Err(Outcome::Interrupted(signal)),
            connected = connecting => {
                store::warn_of_mistakes(store, connected.as_ref().ok());
                connected.map_err(|error| {
                    say(for_run(&error, self.options));
                    Outcome::Failed
                })
            }
        }
    }

    async fn run_on(&mut self, locks: &LockClient, patience: Patience) -> Outcome {
        let obtained = tokio::select! {
            biased;
            signal = ending(&mut self.signals, self.front) => Err(Outcome::Interrupted(signal)),
            obtained = acquire_or_join(locks, self.options, patience) => obtained,
        };
        let lock = match obtained {
            Ok(lock) => lock,
            Err(outcome) => return outcome,
        };
        let outcome = self.run_under(&lock, granted_lease(locks, self.options.lease)).await;
        let Some(guard) = lock.own else { return outcome };
        if matches!(outcome, Outcome::NotExecutable | Outcome::NotFound | Outcome::Interrupted(_)) {
            guard.give_up_min_hold();
        }
        self.released_owner = (!guard.is_lost()).then(|| guard.owner().to_owned());
        match guard.release().await {
            Err(error) if matches!(outcome, Outcome::Exited(_) | Outcome::Killed(_)) => {
                say(format_args!("{}; the command has {outcome}", explain(&error)));
                Outcome::Lost
            }
            _ => outcome,
        }
    }

    async fn run_under(&mut self, lock: &Lock, lease: Duration) -> Outcome {
        // Ask the front whether to start. It forwards earlier signals first, and cannot reply while
        // stopped.
        let _ = kill(self.front, NOTICE);
        if let Some(signal) = self.wait_for_start().await {
            return Outcome::Interrupted(signal);
        }
        if let Some(Err(error)) = lock.own.as_ref().map(|guard| guard.check()) {
            say(explain(&error));
            return Outcome::Lost;
        }
        let variables = variables(&self.options.key, lock.outer.clone());
        // Check for signals as late as possible. From here on, terminal signals reach the command.
        while let Ok(received) = self.signals.try_recv() {
            if received.is_ending() {
                return Outcome::Interrupted(received.signal);
            } else if received.signal == NOTICE {
                return Outcome::Interrupted(Signal::SIGINT);
            }
        }
        let mut job = match Job::start(&self.options.words(), variables, self.front).await {
            Ok(job) => job,
            Err(outcome) => return outcome,
        };
        let _ = kill(self.front, NOTICE);
        self.supervise(&mut job, lock.own.as_ref(), lease).await
    }

    /// Waits until the front allows the start. Returns the signal if one ends the run first.
    async fn wait_for_start(&mut self) -> Option<Signal> {
        loop {
            match next(&mut self.signals, self.front).await {
                Some(received) if received.is_ending() => return Some(received.signal),
                Some(received) if received.signal == NOTICE => return None,
                Some(_) => {}
                None => return Some(Signal::SIGKILL),
            }
        }
    }

    /// Supervises the job until all of its processes have exited.
    async fn supervise(
        &mut self,
        job: &mut Job,
        lock: Option<&LockGuard>,
        lease: Duration,
    ) -> Outcome {
        let mut is_lost = false;
        let mut kill_at: Option<Instant> = None;
        let mut has_reported_leftovers = false;
        loop {
            job.reap();
            if let Some(end) = job.end() {
                return if is_lost { Outcome::Lost } else { end };
            }
            if job.has_command_ended() {
                job.hang_up_stopped();
            }
            if !self.is_front_told && job.has_stopped_again() {
                self.tell_of_stop();
            }
            if kill_at.is_none() && is_orphaned(self.front) {
                job.signal(Signal::SIGTERM);
                kill_at = Some(Instant::now() + lease / 3);
            }
            // The command may have minutes to exit. If the lock is lost meanwhile, cut that time short.
            if is_lost && lock.is_some_and(|guard| guard.is_lost()) {
                kill_at = kill_at.map(|at| at.min(Instant::now() + AFTER_LOSS));
            }
            let left = kill_at.map(|at| at.saturating_duration_since(Instant::now()));
            if left.is_some_and(|left| left.is_zero()) {
                job.kill();
                continue;
            }
            tokio::select! {
                biased;
                Some(received) = self.signals.recv() => self.pass_on(received, job),
                left = until_at_risk(lock.map(|guard| &**guard), lease), if !is_lost => {
                    is_lost = true;
                    self.say_why(lock);
                    job.signal(Signal::SIGTERM);
                    // Kill a stopped job at once: it cannot handle SIGTERM, and could be resumed
                    // later.
                    let left = if job.is_stopped() { Duration::ZERO } else { left };
                    let at = Instant::now() + left;
                    kill_at = Some(kill_at.map_or(at, |earlier| earlier.min(at)));
                }
                () = sleep(left.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL)) => {
                    if job.has_command_ended() {
                        let _ = kill(self.front, NOTICE);
                    }
                    let stands_still = job.is_stopped() || job.is_blocked();
                    if stands_still && !self.is_front_told {
                        // No SIGCHLD reports a command that is blocked on a stopped child.
                        self.tell_of_stop();
                    } else if !stands_still && self.is_front_told && is_stopped(self.front) {
                        // The command was resumed without the front.
                        let _ = kill(self.front, Signal::SIGCONT);
                    }
                    if job.has_command_ended() && !has_reported_leftovers && kill_at.is_none() {
                        has_reported_leftovers = true;
                        say(format_args!(
                            "the command has ended, but processes that it started are still \
                             running, and keep the lock of {:?}",
                            self.options.key
                        ));
                    }
                }
            }
        }
    }

    fn say_why(&self, lock: Option<&LockGuard>) {
        match lock.and_then(|guard| guard.check().err()) {
            Some(error) => say(format_args!("{}: stopping the command", explain(&error))),
            None => say(format_args!(
                "the lock of {:?} could not be renewed in time: stopping the command",
                self.options.key
            )),
        }
    }

    /// Tells the front to stop along with the command, since the shell only waits for the front.
    /// Each stop has one notice and one reply, so that a reply is never matched to the wrong stop.
    fn tell_of_stop(&mut self) {
        self.is_front_told = true;
        let _ = kill(self.front, STOPPED);
    }

    fn pass_on(&mut self, received: Received, job: &mut Job) {
        match received.signal {
            Signal::SIGCONT if received.sender == Some(self.front) => {
                self.is_front_told = false;
                job.reap();
                if job.has_stopped_again() {
                    self.tell_of_stop();
                } else if job.is_stopped() {
                    job.resume(self.front);
                }
            }
            signal if received.is_ending() && !received.has_reached_the_command() => {
                job.signal(signal);
            }
            _ => {}
        }
    }
}

/// The next signal. `None` if the front has gone.
async fn next(signals: &mut UnboundedReceiver<Received>, front: Pid) -> Option<Received> {
    loop {
        let received = timeout(POLL_INTERVAL, signals.recv()).await;
        if is_orphaned(front) {
            return None;
        }
        if let Ok(received) = received {
            return received;
        }
    }
}

/// Waits for a terminating signal. The front's death counts as SIGKILL.
async fn ending(signals: &mut UnboundedReceiver<Received>, front: Pid) -> Signal {
    loop {
        match next(signals, front).await {
            Some(received) if received.is_ending() => return received.signal,
            Some(_) => {}
            None => return Signal::SIGKILL,
        }
    }
}

/// Whether the front has died, even by SIGKILL.
fn is_orphaned(front: Pid) -> bool {
    Pid::parent() != front
}

/// The polling interval for changes that no signal reports.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
