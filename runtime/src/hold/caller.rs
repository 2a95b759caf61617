//! How a caller gets a hold: by one direct try, and if the lock is not free, in the local queue.
//!
//! A [`Sent`](super::claim::Sent) or a [`Claim`] guards every request from before it is sent, so a
//! dropped caller leaves nothing behind in the store.

use std::future::{Future, poll_fn};
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};

use super::Hold;
use super::claim::Claim;
use super::direct_try::{DirectTry, Found};
use super::refusal::Refusal;
use crate::backend::{Channel, HoldsEnd, Lock, StoreError, StoreErrorKind};
use crate::error::LockError;
use crate::observe::name::Name;
use crate::options::Settings;
use crate::protocol::releases::{Release, SettledBy};
use crate::protocol::waiters::{Admission, FailedTry, Ticket, WaitSettings};
use crate::state::{ClientState, release};
use crate::util::backoff::{self, Chance};
use crate::util::clock::Timestamp;
use crate::util::owner_id::{Mark, marked};

/// A caller and its place in the local queue. Its drop leaves the queue.
///
/// Thousands may wait at a time, so this holds only the state needed for waiting. LockTable needed
/// before or after the wait is boxed.
#[derive(Debug)]
pub(crate) struct Caller {
    client: Arc<ClientState>,
    key: Arc<str>,
    name: Name,
    settings: Settings,
    begun_at: Timestamp,
    /// When `wait` ends. `None` for a single try, which the store's own time-outs bound.
    until: Option<Timestamp>,
    place: QueuePlace,
    /// The channel on which the direct try got no answer.
    silent: Option<Arc<dyn Channel>>,
    /// Why the last grant could not be used, if there was one.
    late_grant: Option<Box<Refusal>>,
}

/// Where a caller is in the local queue of its key.
#[derive(Clone, Copy, Debug)]
enum QueuePlace {
    None,
    /// The caller is asking the store directly.
    Trying(Ticket),
    /// The caller joined the queue during this poll, so its waker is already registered.
    Joined(Ticket),
    Waiting(Ticket),
}

/// The result of waiting in the queue.
enum Obtained {
    Hold(Hold),
    /// A lock that must be confirmed before its hold begins.
    Claim(Claim),
}

impl Caller {
    /// A caller that wants the lock of `key`, which is called `name`.
    pub(crate) fn new(
        client: Arc<ClientState>,
        key: Arc<str>,
        name: Name,
        settings: Settings,
    ) -> Self {
        Self {
            client,
            key,
            name,
            settings,
            begun_at: Timestamp::ZERO,
            until: None,
            place: QueuePlace::None,
            silent: None,
            late_grant: None,
        }
    }

    pub(crate) fn client(&self) -> &ClientState {
        &self.client
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Obtains a hold of the key within `settings.wait()`. Retries if a grant comes too late.
    ///
    /// Awaits: other tasks, the channel, the direct try, the turn in the queue, the confirmation of
    /// a grant that came late. If the caller is dropped at any of them, it leaves the local queue
    /// at once, and what it was granted is released in the background.
    pub(crate) async fn obtain(&mut self) -> Result<Arc<Hold>, LockError> {
        let wait = self.settings.wait();
        self.begun_at = self.client.now();
        self.until = (!wait.is_zero()).then(|| self.begun_at + wait);
        // The code below may never yield. A caller that retries in a loop would then starve a
        // holder on the same thread.
        consume_budget().await;
        if Handle::try_current().is_err() {
            return Err(self.error(Refusal::NoRuntime));
        }
        let (mut failures, mut now) = (0, self.begun_at);
        let refusal = loop {
            match self.obtain_once(now).await {
                Ok(hold) => return Ok(hold),
                Err(refusal)
                    if refusal.is_late_grant() && self.left().is_some_and(is_some_time) =>
                {
                    self.late_grant = Some(refusal.into());
                }
                Err(Refusal::TimedOut) => {
                    break self.late_grant.take().map_or(Refusal::TimedOut, |late| *late);
                }
                Err(refusal) if self.may_retry(&refusal) => {
                    self.leave_queue();
                    sleep(backoff::pause(failures, FIRST_PAUSE, LONGEST_PAUSE, Chance::roll()))
                        .await;
                    failures += 1;
                }
                Err(refusal) => break refusal,
            }
            now = self.client.now();
        };
        // The error is made while the caller is still in the queue, which knows the holder.
        Err(self.error(refusal))
    }

    /// Makes one attempt, starting at `now`.
    async fn obtain_once(&mut self, now: Timestamp) -> Result<Arc<Hold>, Refusal> {
        poll_fn(|cx| Poll::Ready(self.enter(now, cx.waker()))).await?;
        let left = match self.place {
            QueuePlace::Trying(ticket) => {
                let lease = self.settings.first_lease();
                if let Some(hold) = Box::pin(self.try_first(ticket, (now, lease))).await? {
                    return Ok(hold);
                }
                self.left()
            }
            // The caller joined during this poll, so `now` is still current.
            _ => self.until.map(|until| until.since(now)),
        };
        // The timeout is a temporary, so that it does not live across the next await and take space
        // in every waiter.
        let left = left.unwrap_or_default();
        let obtained = timeout(left, poll_fn(|cx| self.poll_turn(cx.waker()))).await;
        let confirmed = match obtained.unwrap_or(Err(Refusal::TimedOut))? {
            Obtained::Hold(hold) => return Ok(Arc::new(hold)),
            Obtained::Claim(claim) => Box::pin(self.confirm(claim)),
        };
        confirmed.await
    }

    /// Whether a call that does not wait for a holder tries again.
    fn may_retry(&self, refusal: &Refusal) -> bool {
        let is_in_time = self.client.now() < self.begun_at + self.settings.retry_errors();
        is_in_time
            && match refusal {
                Refusal::Store(error) => error.kind == StoreErrorKind::Unavailable,
                // An earlier try took the lock, and its answer was lost.
                Refusal::Held(Some(owner)) => {
                    self.client.instance.made(owner) && self.client.table().releases.owes(owner)
                }
                _ => false,
            }
    }

    /// Joins the local queue, or registers a direct try.
    fn enter(&mut self, now: Timestamp, waker: &Waker) -> Result<(), Refusal> {
        let settings = self.wait_settings(now);
        let (admission, postponed) = self.client.update(|table| {
            if table.is_shut_down() {
                return Err(Refusal::ShutDown);
            }
            let admission = table.waiters.enter(&self.key, settings, waker);
            if matches!(admission, Admission::Wait(..)) {
                table.watchdog.by_name.begins_to_wait(&self.name, self.begun_at);
            }
            Ok((admission, table.releases.take_postponed(&self.key)))
        })?;
        if let Some(release) = postponed {
            // Sent on this caller's channel, ahead of its acquire.
            release::in_background(&self.client, release);
        }
        self.place = match admission {
            Admission::Busy => return Err(Refusal::Held(None)),
            Admission::Full => return Err(Refusal::QueueFull),
            Admission::Try(ticket) => QueuePlace::Trying(ticket),
            Admission::Wait(ticket, known) => {
                self.key = known;
                QueuePlace::Joined(ticket)
            }
        };
        Ok(())
    }

    fn wait_settings(&self, now: Timestamp) -> WaitSettings {
        let Self { settings, until, .. } = self;
        let (kind, lease) = (settings.capacity.kind(), settings.first_lease());
        WaitSettings { now, kind, lease, until: *until, max_waiters: settings.max_waiters }
    }

    /// The time left of `wait`. `None` for a single try.
    fn left(&self) -> Option<Duration> {
        self.until.map(|until| until.since(self.client.now()))
    }

    fn error(&self, refusal: Refusal) -> LockError {
        let (client, key) = (&self.client, &self.key);
        let mut report = client.update(|table| {
            table.watchdog.by_name.failed(&self.name);
            table.waiters.report(&self.key, self.begun_at)
        });
        if client.capabilities.holds_end != HoldsEnd::WithLease {
            // Without leases, the end of the other hold cannot be predicted.
            report.expected_end = None;
        }
        refusal.error(client, (key, self.settings.capacity.kind()), self.begun_at, &report)
    }

    /// Asks the store directly. `None` if the lock is not free and the caller has become a waiter.
    async fn try_first(
        &mut self,
        ticket: Ticket,
        (now, lease): (Timestamp, Duration),
    ) -> Result<Option<Arc<Hold>>, Refusal> {
        let open = self.client.backend.channel();
        // No timer is needed if the channel's own timeout is shorter than `wait`.
        let in_time = self.settings.max_waiters > 0
            && open.as_ref().is_some_and(|open| open.answers_within() < self.settings.wait());
        let left = if in_time { None } else { self.left() };
        let mut tried =
            bounded(left, pin!(self.try_directly(ticket, lease, open.zip(Some(now))))).await;
        // The connection may have closed long ago, while its runtime was not polled, or lead to a
        // former master. The store itself may be fine, so retry on a new connection.
        let has_ended = |silent: &mut Arc<dyn Channel>| !silent.is_open();
        if matches!(tried, Err(Refusal::Store(_))) && self.silent.take_if(has_ended).is_some() {
            let left = self.left();
            // Boxed, so that this rare retry does not enlarge the future of every call.
            tried = bounded(left, Box::pin(self.try_directly(ticket, lease, None)).as_mut()).await;
        }
        let Some(claim) = tried? else { return Ok(None) };
        // From here on, the claim cleans up in the store and in the queue.
        self.place = QueuePlace::None;
        let now = self.client.now();
        if claim.is_settled(&self.settings, now) {
            return claim.begin(&self.settings, &self.name, now).map(Some);
        }
        self.confirm(claim).await.map(Some)
    }

    /// Confirms a grant that is stale or lacks its fencing token, and begins the hold.
    async fn confirm(&self, mut claim: Claim) -> Result<Arc<Hold>, Refusal> {
        bounded(self.left(), pin!(claim.confirm(&self.settings))).await?;
        claim.begin(&self.settings, &self.name, self.client.now())
    }

    /// Asks the store once. `None` if the lock is not free and the caller has become a waiter.
    async fn try_directly(
        &mut self,
        ticket: Ticket,
        lease: Duration,
        open: Option<(Arc<dyn Channel>, Timestamp)>,
    ) -> Result<Option<Claim>, Refusal> {
        let (client, until) = (&self.client, self.until);
        let may_wait = until.is_some() && self.settings.max_waiters > 0;
        let kind = self.settings.capacity.kind();
        let owner = client.instance.new_owner_of(kind.limit());
        let lock = Lock { key: Arc::clone(&self.key), owner, kind };
        let (channel, sent_at) = match open {
            Some((channel, now)) => (Ok(channel), now),
            None => (client.channel().await, client.now()),
        };
        // Renewals within `min_hold` do not show in the store, and viewers must not miss them.
        let is_plain = self.settings.min_hold().is_zero() || !lock.kind.is_exclusive();
        let lock = if is_plain {
            lock
        } else {
            Lock { owner: marked(&lock.owner, Mark::MinHold), ..lock }
        };
        let found = match &channel {
            Ok(channel) => {
                let (lock, fencing) = (&lock, self.settings.fencing);
                DirectTry { client, channel, lock, lease, fencing, may_wait, sent_at, until }
                    .send()
                    .await
            }
            Err(error) => Found::of_error(error.clone()),
        };
        if matches!(found, Ok(Found::Silence(_)) | Err(Refusal::Store(_))) {
            self.silent = channel.ok();
        }
        let (holder, silence) = match found? {
            Found::Granted(claim) => return Ok(Some(claim)),
            Found::Held(holder) => (holder, None),
            Found::Silence(error) => (None, Some(error)),
        };
        if may_wait {
            return self.queue_up(ticket, lock, holder, silence).map(|()| None);
        }
        Err(match silence {
            Some(error) => error.into(),
            // The caller would wait, but `max_waiters` is zero.
            None if until.is_some() => Refusal::QueueFull,
            None => Refusal::Held(holder),
        })
    }

    /// Becomes a waiter after a failed direct try: `holder` has the lock, or the store did not
    /// reply.
    fn queue_up(
        &mut self,
        ticket: Ticket,
        lock: Lock,
        holder: Option<Arc<str>>,
        silence: Option<StoreError>,
    ) -> Result<(), Refusal> {
        let settings = self.wait_settings(self.client.now());
        let uncertain_until = silence.is_some().then(|| settings.now + settings.lease);
        let adopted = self.client.update(|table| {
            // Shutdown refuses only the waiters queued at the time. A later waiter would hang.
            if table.is_shut_down() {
                return Err(Refusal::ShutDown);
            }
            if table.waiters.is_full(&self.key, settings) {
                return Err(Refusal::QueueFull);
            }
            table.watchdog.by_name.begins_to_wait(&self.name, self.begun_at);
            Ok(table.waiters.queue_up(
                &lock,
                ticket,
                settings,
                silence.map_or(FailedTry::Held(holder), FailedTry::Unanswered),
            ))
        });
        if adopted.is_ok() {
            self.place = QueuePlace::Waiting(ticket);
        }
        if !matches!(adopted, Ok(true))
            && let Some(until) = uncertain_until
        {
            let settled_by = self.silent.clone().map_or(SettledBy::Finding, SettledBy::AnswerOn);
            release::in_background(&self.client, Release::new(lock, settled_by, until));
        }
        adopted.map(|_| ())
    }

    fn leave_queue(&mut self) {
        match mem::replace(&mut self.place, QueuePlace::None) {
            QueuePlace::None => {}
            QueuePlace::Trying(_) => {
                self.client.update(|table| table.waiters.try_failed(&self.key));
            }
            QueuePlace::Joined(ticket) | QueuePlace::Waiting(ticket) => {
                self.client.update(|table| {
                    table.watchdog.by_name.waits_no_more(&self.name, self.begun_at);
                    table.waiters.leave(&self.key, ticket);
                });
            }
        }
    }

    /// Takes the lock if it is on offer to this waiter.
    fn poll_turn(&mut self, waker: &Waker) -> Poll<Result<Obtained, Refusal>> {
        let ticket = match self.place {
            QueuePlace::Waiting(ticket) => ticket,
            QueuePlace::Joined(ticket) => {
                self.place = QueuePlace::Waiting(ticket);
                return Poll::Pending;
            }
            QueuePlace::None | QueuePlace::Trying(_) => {
                return Poll::Ready(Err(Refusal::TimedOut));
            }
        };
        let (client, settings) = (&self.client, &self.settings);
        // The lock is taken and its hold begins in one change, which costs less where many waiters
        // follow each other.
        let obtained = client.update(|table| {
            let now = client.now();
            let taken = ready!(table.waiters.poll(&self.key, ticket, now, waker));
            table.watchdog.by_name.waits_no_more(&self.name, self.begun_at);
            // No need to check for shutdown, which refuses every waiter.
            let (lock, granted) = match taken {
                Ok(taken) => taken,
                Err(error) => return Poll::Ready(Err(error.into())),
            };
            if !settings.fencing && granted.is_fresh(settings.first_lease(), now) {
                let hold =
                    Hold::begin(client, table, lock, (granted, None), (settings, &self.name, now));
                return Poll::Ready(Ok(Obtained::Hold(hold)));
            }
            Poll::Ready(Ok(Obtained::Claim(Claim::of_queue(client, lock, granted))))
        });
        if obtained.is_ready() {
            self.place = QueuePlace::None;
            if let (Poll::Ready(Ok(_)), Some(channel)) = (&obtained, self.silent.take()) {
                channel.retire(&self.key);
            }
        }
        obtained
    }
}

/// Awaits `future` with a timeout of `left`, if given.
async fn bounded<T>(
    left: Option<Duration>,
    future: impl Future<Output = Result<T, Refusal>> + Unpin,
) -> Result<T, Refusal> {
    match left {
        None => future.await,
        Some(left) => timeout(left, future).await.unwrap_or(Err(Refusal::TimedOut)),
    }
}

fn is_some_time(left: Duration) -> bool {
    !left.is_zero()
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.leave_queue();
    }
}

const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
