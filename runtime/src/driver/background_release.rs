//! Releases whose caller does not wait for the reply.
//!
//! A release is sent on the caller's own channel if that is open. It is written before the caller
//! continues, because the program may exit right afterwards. The request is first polled before any
//! other caller can see that the hold has ended, so it precedes every later acquire on that
//! channel. It is also added to the driver's [`Releases`](crate::protocol::releases::Releases), and
//! the driver resends it unless a reply comes soon: the caller's runtime may block, stop being
//! polled, or shut down.
//!
//! The reply is handled inside the waker, without a task. A task would wake a second worker thread,
//! which costs the caller's next call a good part of a round trip. A task is spawned only if the
//! request is still pending after the wake-up, or if the reply must be logged.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use tokio::runtime::Handle;

use super::core::Core;
use crate::backend::{
    BoxFuture, Channel, DriverHome, Lock, Released, Renewal, Renewed, StoreError, StoreErrorKind,
    StoreResult,
};
use crate::lease::Ended;
use crate::observe::telemetry;
use crate::protocol::hold::End;
use crate::protocol::releases::{Release, ReleaseId, ReleaseProgress, SettledBy};
use crate::util::clock::{Clock, Timestamp};
use crate::util::owner_id::{Mark, marked};
use crate::util::task;

impl Core {
    /// Leaves a release to the driver, unless a store without a driver thread answers it at once.
    fn release_later(&self, release: Release) {
        if self.has_driver_thread() || !self.release_here(&release) {
            self.edit().releases.add(release);
        }
    }

    /// Sends a release without waiting for the reply. Outside a runtime, uses the channel of the
    /// runtime that connected last. If no channel is open, the driver sends the release.
    pub(crate) fn send_release(self: &Arc<Self>, mut release: Release) {
        let here = Handle::try_current().ok().or_else(|| self.home.connected_runtime());
        let Some(here) = here else { return self.release_later(release) };
        // The request has timers on the runtime of its channel.
        let _context = here.enter();
        let channel = match &release.settled_by {
            SettledBy::AnswerOn(channel) => Some(Arc::clone(channel)),
            _ => self.open_channel(),
        };
        let Some(channel) = channel.filter(|channel| channel.is_open()) else {
            return self.release_later(release);
        };
        let (lock, valid_until) = (release.lock.clone(), release.valid_until.take());
        let sent_at = self.now();
        let left = release.stays_until.since(sent_at);
        let mut request = self.request_release_in_order(&channel, &lock, left);
        let waker =
            Arc::new(AnswerWaker { here: here.clone(), state: Mutex::new(AnswerState::Sending) });
        match request.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(&waker)))) {
            Poll::Ready(reply) => {
                self.note_background_release(&lock, valid_until, &reply);
                if reply.is_err() {
                    self.release_later(release);
                }
            }
            Poll::Pending => {
                let id = self.edit().releases.add_sent(release, sent_at);
                let core = Arc::clone(self);
                waker.wait_for(
                    SentRelease { core, lock, valid_until, id, answered: false },
                    request,
                );
            }
        }
    }

    /// Waits until the first attempt to release `owner` is answered or fails. The store's timeouts
    /// bound the wait.
    pub(crate) async fn wait_until_released(&self, owner: &str, since: Timestamp) {
        loop {
            let answered = self.release_answered.notified();
            if self.lock().releases.progress(owner, since) != ReleaseProgress::UnderWay {
                return;
            }
            answered.await;
        }
    }

    /// Whether `owner`, which a request sent at `since` found holding the lock, belongs to this
    /// client and is or was being released. If so, the request is worth retrying [after the
    /// release](Self::wait_until_released).
    pub(crate) fn is_being_released(&self, owner: &str, since: Timestamp) -> bool {
        self.instance.made(owner)
            && self.lock().releases.progress(owner, since) != ReleaseProgress::None
    }

    /// Whether this client has given up the lock of `owner` but has not managed to release it yet.
    pub(crate) fn owes_release(&self, owner: &str) -> bool {
        self.instance.made(owner) && self.lock().releases.owes(owner)
    }

    /// Whether the driver runs on its own thread rather than on its callers' runtimes.
    pub(crate) fn has_driver_thread(&self) -> bool {
        self.backend.driver_home() == DriverHome::OwnThread
    }

    /// If a release granted the lock to this process's own contender, tells the contender without
    /// waiting for the store's message.
    pub(crate) fn note_release(&self, lock: &Lock, reply: &StoreResult<Released>) {
        if let Ok(Released::Granted { owner }) = reply {
            self.edit().waiters.granted(&lock.key, owner);
        }
    }

    /// Handles the reply to a background release. Given `valid_until`, the hold's deadline, also
    /// logs a failed request or a lock that was already lost, since no caller will see either.
    pub(super) fn note_background_release(
        &self,
        lock: &Lock,
        valid_until: Option<Timestamp>,
        reply: &StoreResult<Released>,
    ) {
        self.note_release(lock, reply);
        let Some(valid_until) = valid_until else { return };
        match reply {
            Err(error) => telemetry::release_unanswered(lock, error),
            Ok(reply) if found_gone(reply, valid_until, self.now()) => {
                telemetry::release_found_gone(lock, Ended::Lost(End::Taken));
                self.recent.lost(lock, End::Taken);
            }
            Ok(_) => {}
        }
    }

    /// The request that releases `lock`, or lets it expire if some of its `min_hold` is `left`.
    pub(crate) fn request_release(
        &self,
        channel: &Arc<dyn Channel>,
        lock: &Lock,
        left: Duration,
    ) -> BoxFuture<StoreResult<Released>> {
        let claim = self.tuning().claim;
        if left.is_zero() {
            channel.release(lock, claim)
        } else {
            expire_after(channel, lock, left, claim, self.clock)
        }
    }

    /// Like `request_release`, but with `Channel::release_in_order`.
    pub(super) fn request_release_in_order(
        &self,
        channel: &Arc<dyn Channel>,
        lock: &Lock,
        left: Duration,
    ) -> BoxFuture<StoreResult<Released>> {
        let claim = self.tuning().claim;
        if left.is_zero() {
            channel.release_in_order(lock, claim)
        } else {
            expire_after(channel, lock, left, claim, self.clock)
        }
    }

    /// Releases at once, on a store that answers at the first poll. False if there was no answer.
    fn release_here(&self, release: &Release) -> bool {
        let Some(channel) = self.open_channel() else { return false };
        let left = release.stays_until.since(self.now());
        let mut request = self.request_release(&channel, &release.lock, left);
        let Poll::Ready(reply) = request.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        else {
            return false;
        };
        if reply.is_ok() {
            self.note_background_release(&release.lock, release.valid_until, &reply);
        }
        reply.is_ok()
    }
}

/// Ends a hold by shortening its TTL to `left`, the rest of its `min_hold`. The request is sent on
/// the first poll, and its reply is mapped to that of a release.
fn expire_after(
    channel: &Arc<dyn Channel>,
    lock: &Lock,
    left: Duration,
    claim: Duration,
    clock: Clock,
) -> BoxFuture<StoreResult<Released>> {
    let renewal = Renewal { lock: lock.clone(), lease: left, shortens: true };
    let (renewing, waking) = (channel.renew(&[renewal]), channel.wake(&lock.key, claim));
    let resting = mark_resting(Arc::clone(channel), lock.clone(), clock.now() + left, clock);
    Box::pin(async move {
        match renewing.await?.first() {
            Some(Renewed::Renewed | Renewed::RenewedForLonger) => {
                // Waiters still expect the old TTL. If waking them fails, they retry when it ends.
                drop(tokio::join!(resting, waking));
                Ok(Released::Freed)
            }
            Some(Renewed::Foreign) => Ok(Released::Foreign),
            Some(Renewed::Gone) => Ok(Released::Gone),
            Some(Renewed::Taken) => Ok(Released::Taken),
            Some(Renewed::Unanswered) | None => {
                let text = "the part of the store that has the lock did not answer";
                Err(StoreError::new(StoreErrorKind::Unavailable, text))
            }
        }
    })
}

/// Marks the owner of a key that only stays `until` the end of its `min_hold`, so that viewers do not
/// take it for a dead holder. Nothing else depends on the mark, so a failure is ignored.
async fn mark_resting(channel: Arc<dyn Channel>, lock: Lock, until: Timestamp, clock: Clock) {
    let left = until.since(clock.now());
    if let Some(admin) = channel.into_admin().filter(|_| left >= SHORTEST_REST) {
        let resting = Lock { owner: marked(&lock.owner, Mark::Resting), ..lock.clone() };
        drop(admin.replace(Some(&lock.owner), &resting, left).await);
    }
}

/// A key that ends sooner is gone before a viewer would suspect it.
const SHORTEST_REST: Duration = Duration::from_secs(2);

/// Whether the answer to a release says that the lock had been lost before.
///
/// An answer that comes by the deadline was given while the lease still ran. After the deadline,
/// the lease may have ended while the release was on its way.
pub(crate) fn found_gone(reply: &Released, valid_until: Timestamp, now: Timestamp) -> bool {
    matches!(reply, Released::Foreign | Released::Gone | Released::Taken) && now < valid_until
}

/// A release that was sent on its caller's channel. If the runtime shuts down and drops this before
/// the reply, the driver resends the release at once.
struct SentRelease {
    core: Arc<Core>,
    lock: Lock,
    /// The deadline of its hold, if the answer is to be logged.
    valid_until: Option<Timestamp>,
    id: ReleaseId,
    answered: bool,
}

impl SentRelease {
    fn answered(&mut self, reply: &StoreResult<Released>) {
        self.answered = true;
        let now = self.core.now();
        let is_first = self.core.edit().releases.answered_directly(self.id, reply, now);
        // If the driver has sent the release too, `Gone` does not prove that the lock was lost.
        let valid_until = self.valid_until.map(|at| if is_first { at } else { Timestamp::ZERO });
        self.core.note_background_release(&self.lock, valid_until, reply);
        self.core.release_answered.notify_waiters();
    }
}

impl Drop for SentRelease {
    fn drop(&mut self) {
        if !self.answered {
            let text = "the runtime that sent it has ended";
            let silence = Err(StoreError::new(StoreErrorKind::Unavailable, text));
            let now = self.core.now();
            self.core.edit().releases.answered_directly(self.id, &silence, now);
        }
    }
}

/// The waker of a release request. It owns the request, which in turn holds this waker. The reply
/// breaks the cycle, or else the end of the connection does.
///
/// Replies on a channel come in order, so these wakers number at most the peak number of holds,
/// plus one for each release that the driver knows to be in flight.
///
/// The store's own code may call this waker from anywhere. So no driver mutex may be held while a
/// request is polled, the waking code must not need one, and nothing here may run user code.
struct AnswerWaker {
    /// The runtime where the request was first polled, which has its timers.
    here: Handle,
    state: Mutex<AnswerState>,
}

enum AnswerState {
    /// The request is polled for the first time.
    Sending,
    Waiting(SentRelease, BoxFuture<StoreResult<Released>>),
    /// The waker was called, and has taken the request out if it was stored.
    Woken,
}

impl AnswerWaker {
    /// Stores the request until the waker is called, or polls it now if that has already happened.
    fn wait_for(&self, sent: SentRelease, request: BoxFuture<StoreResult<Released>>) {
        let mut state = self.state();
        if matches!(*state, AnswerState::Sending) {
            *state = AnswerState::Waiting(sent, request);
        } else {
            drop(state);
            self.take_answer(sent, request);
        }
    }

    fn take_answer(&self, mut sent: SentRelease, mut request: BoxFuture<StoreResult<Released>>) {
        let at_home = Handle::try_current().is_ok_and(|here| here.id() == self.here.id());
        let reply = if at_home {
            request.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        } else {
            // The request may need the timers of its runtime.
            Poll::Pending
        };
        match reply {
            Poll::Ready(reply) if is_as_expected(&reply) => sent.answered(&reply),
            // This reply is logged, which runs user code and so needs a task.
            Poll::Ready(reply) => {
                task::spawn_on(&self.here, Box::pin(async move { sent.answered(&reply) }));
            }
            // The task ends with the request, so within the store's response timeout.
            Poll::Pending => {
                let answer = async move {
                    let reply = request.await;
                    sent.answered(&reply);
                };
                task::spawn_on(&self.here, Box::pin(answer));
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, AnswerState> {
        // Each change is one assignment, so a poisoned state is still consistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for AnswerWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let state = mem::replace(&mut *self.state(), AnswerState::Woken);
        if let AnswerState::Waiting(sent, request) = state {
            self.take_answer(sent, request);
        }
    }
}

fn is_as_expected(reply: &StoreResult<Released>) -> bool {
    matches!(reply, Ok(Released::Freed | Released::Granted { .. }))
}
