//! The bodies that run under the locks and report their progress.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll as Polled};
use std::thread;
use std::time::Duration;

use distlock::{HeldLock, LockClient, LockError, LockKey, distributed_lock, lock_key};

use crate::clock::{self, Moment};
use crate::plan::{SHORTER_LEASE, WAIT};
use crate::report::{Call, Outcome, Poll, Report, What};
use crate::room::Room;
use crate::store::Profile;

/// Where reports go.
pub(crate) trait Tell: Send + Sync {
    fn tell(&self, report: &Report);
}

/// A call on a key, as its body sees it.
#[derive(Clone)]
pub(crate) struct Section {
    pub(crate) call: Call,
    pub(crate) key: u32,
    pub(crate) room: Room,
    pub(crate) length: Length,
    pub(crate) store: &'static Profile,
    pub(crate) polls: Arc<Polls>,
    pub(crate) to: Arc<dyn Tell>,
}

/// How long a body takes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Length {
    Short,
    Usual,
    /// Over more than one lease.
    Long,
    /// Blocks its thread: one long poll.
    Blocking,
}

/// How a caller takes its lock.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Style {
    Attribute,
    /// `run`, with the option `fencing` if the lock is exclusive.
    Fenced,
    /// A guard, which the body looks at before each step.
    Guard,
    /// `run` inside of `run`, on the same key.
    Nested,
    /// `run` without a token.
    Plain,
    /// `try_acquire`.
    Try,
}

impl Style {
    pub(crate) fn roll() -> Self {
        match fastrand::u32(..100) {
            0..25 => Self::Attribute,
            25..55 => Self::Fenced,
            55..67 => Self::Guard,
            67..77 => Self::Nested,
            77..90 => Self::Plain,
            _ => Self::Try,
        }
    }
}

impl Length {
    pub(crate) fn roll() -> Self {
        match fastrand::u32(..100) {
            0..40 => Self::Short,
            40..86 => Self::Usual,
            86..89 => Self::Long,
            _ => Self::Blocking,
        }
    }
}

/// Whether the body gets a token, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    None,
    Wanted,
}

impl Section {
    /// Runs the section under its lock. Returns `None` if a single try found the lock held.
    pub(crate) async fn work(
        self,
        locks: &LockClient,
        style: Style,
    ) -> Result<Option<()>, LockError> {
        let (number, room, store) = (self.key, self.room, self.store);
        // Callers of one key may use different leases.
        let lease = || store.leases[usize::from(fastrand::u32(..4) == 0)];
        let among = |room: Room| locks.lock(key(number)).options(room.options()).lease(lease());
        // Shared and limited locks have no tokens.
        let token = if room == Room::ALONE { Token::Wanted } else { Token::None };
        let request = || match token {
            Token::Wanted => among(room).fencing(),
            Token::None => among(room),
        };
        match style {
            Style::Attribute => match room {
                Room::ALONE => alone(number, self).await?,
                Room::SHARED => shared(number, self).await?,
                _ => limited(number, room.limit(), self).await?,
            },
            Style::Fenced => {
                let body = |held| self.body(held, token);
                request().run(body).await?;
            }
            Style::Guard => {
                let guard = request().acquire().await?;
                self.by_hand(&guard, token).await;
                guard.check()?;
                guard.release().await?;
            }
            Style::Nested => {
                // A nested call may ask for a less strict kind of lock.
                let inner = among(if fastrand::bool() { room } else { Room::SHARED });
                let outer = request();
                let body = |held| async move { inner.run(|_| self.body(held, token)).await };
                outer.run(body).await??;
            }
            Style::Plain => among(room).run(|held| self.body(held, Token::None)).await?,
            Style::Try => {
                let Some(guard) = request().try_acquire().await? else {
                    return Ok(None);
                };
                self.by_hand(&guard, token).await;
                guard.check()?;
                guard.release().await?;
            }
        }
        Ok(Some(()))
    }

    /// The body of a call that the library drops when the lock is lost.
    async fn body(self, held: HeldLock, token: Token) {
        let inside = Inside::enter(&self, &held);
        let token = match token {
            Token::None => None,
            Token::Wanted => match held.fencing_token().await {
                Ok(token) => Some(inside.drew(token.get())),
                // Lost, or no answer: nothing may be written.
                Err(error) => {
                    self.failed(&error);
                    return inside.leave();
                }
            },
        };
        for _ in 0..self.steps() {
            self.step(&held, &inside, token).await;
        }
        inside.leave();
    }

    /// Like `body`, but checks the lock itself, because the library does not stop it.
    async fn by_hand(self, held: &HeldLock, token: Token) {
        if held.is_lost() {
            return;
        }
        let inside = Inside::enter(&self, held);
        let token = match token {
            Token::None => None,
            Token::Wanted => match held.fencing_token().await {
                Ok(token) => Some(inside.drew(token.get())),
                Err(error) => {
                    self.failed(&error);
                    return;
                }
            },
        };
        for _ in 0..self.steps() {
            self.pause().await;
            if held.is_lost() {
                return;
            }
            inside.tick();
            if fastrand::u32(..4) == 0 {
                inside.write(token);
            }
        }
        inside.leave();
    }

    fn steps(&self) -> u32 {
        match self.length {
            Length::Short => 1,
            Length::Usual => fastrand::u32(3..10),
            Length::Long => 180,
            Length::Blocking => 2,
        }
    }

    async fn step(&self, held: &HeldLock, inside: &Inside<'_>, token: Option<u64>) {
        let blocks = matches!(self.length, Length::Blocking);
        // Blocking code cannot be stopped, so wait until enough of the lease is left.
        while blocks && held.remaining() < SHORTER_LEASE / 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            inside.tick();
        }
        if blocks {
            for _ in 0..4 {
                self.polls.sleep(Duration::from_millis(40));
                inside.tick();
            }
            inside.write(token);
        }
        self.pause().await;
        inside.tick();
        if fastrand::u32(..4) == 0 {
            inside.write(token);
        }
    }

    async fn pause(&self) {
        let milliseconds = match self.length {
            Length::Short => fastrand::u64(..3),
            Length::Usual | Length::Blocking => fastrand::u64(1..12),
            Length::Long => fastrand::u64(8..16),
        };
        tokio::time::sleep(Duration::from_millis(milliseconds)).await;
    }

    /// Reports `error` unless other callers are its cause, and returns its outcome.
    pub(crate) fn failed(&self, error: &LockError) -> Outcome {
        let outcome = Outcome::of(error);
        if outcome != Outcome::Busy {
            self.tell(What::Failed(outcome, self.room, error.to_string().replace('\n', " ")));
        }
        outcome
    }

    pub(crate) fn tell(&self, what: What) {
        let (poll, at) = self.polls.look();
        self.to.tell(&Report { call: self.call, key: self.key, at, poll, what });
    }
}

/// The lock key for a key number.
pub(crate) fn key(key: u32) -> LockKey {
    lock_key!("drill:<key>")
}

#[distributed_lock(key = "drill:<key>", wait = "3s", guard = held)]
async fn alone(key: u32, section: Section) -> Result<(), LockError> {
    section.body(held, Token::Wanted).await;
    Ok(())
}

#[distributed_lock(
    key = "drill:<key>",
    wait = "3s",
    max_holders = limit,
    guard = held
)]
async fn limited(key: u32, limit: u32, section: Section) -> Result<(), LockError> {
    section.body(held, Token::None).await;
    Ok(())
}

#[distributed_lock(key = "drill:<key>", wait = "3s", shared = true, guard = held)]
async fn shared(key: u32, section: Section) -> Result<(), LockError> {
    section.body(held, Token::None).await;
    Ok(())
}

/// A body that is at work; its drop is reported, too.
struct Inside<'a> {
    section: &'a Section,
    left: bool,
}

impl<'a> Inside<'a> {
    fn enter(section: &'a Section, held: &HeldLock) -> Self {
        section.polls.hold(held.clone());
        let owner = held.owner();
        let hold = owner.rsplit_once('/').map_or(owner, |(_, hold)| hold);
        section.tell(What::Entered(hold.to_owned(), section.room));
        Self { section, left: false }
    }

    fn drew(&self, token: u64) -> u64 {
        self.section.tell(What::Drew(token));
        token
    }

    fn tick(&self) {
        self.section.tell(What::Ticked);
    }

    fn write(&self, token: Option<u64>) {
        if let Some(token) = token {
            self.section.tell(What::Wrote(token));
        }
    }

    fn leave(mut self) {
        self.section.tell(What::Returned);
        self.left = true;
    }
}

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        if !self.left {
            self.section.tell(What::Dropped);
        }
    }
}

/// The state of a task's current poll.
#[derive(Default)]
pub(crate) struct Polls(Mutex<State>);

#[derive(Default)]
struct State {
    begun: Moment,
    thread_time: Moment,
    slept: Duration,
    valid: bool,
    held: Option<HeldLock>,
}

impl Polls {
    /// Sleeps inside of the poll.
    fn sleep(&self, time: Duration) {
        self.state().slept += time;
        thread::sleep(time);
    }

    /// Checks all later polls against this lock's deadline.
    fn hold(&self, held: HeldLock) {
        self.state().held = Some(held);
    }

    fn look(&self) -> (Poll, Moment) {
        let state = self.state();
        let at = clock::now();
        let worked = clock::between(state.thread_time, clock::thread_time()) + state.slept;
        let stalled = clock::nanos(clock::between(state.begun, at).saturating_sub(worked));
        (Poll { begun: state.begun, stalled, valid: state.valid }, at)
    }

    fn begin(&self) {
        let mut state = self.state();
        state.valid = state.held.as_ref().is_none_or(|held| !held.is_lost());
        state.slept = Duration::ZERO;
        state.begun = clock::now();
        state.thread_time = clock::thread_time();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

/// Wraps a whole call, including the library's code, and records its polls.
pub(crate) struct Noted<F> {
    pub(crate) polls: Arc<Polls>,
    pub(crate) call: Pin<Box<F>>,
}

impl<F: Future> Future for Noted<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<F::Output> {
        self.polls.begin();
        self.call.as_mut().poll(cx)
    }
}

const _: () = assert!(WAIT.as_secs() == 3, "as in the attributes");
