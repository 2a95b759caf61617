//! One ownership of one key, from its grant to its release.
//!
//! A hold may be entered several times. The number of entries is the number of `Arc`s, and the last
//! one to go releases the lock: in the background if it is dropped, or by a release that its caller
//! waits for.

use std::sync::Arc;

use crate::backend::{HoldsEnd, Lock, Released, StoreResult};
use crate::driver::watchdog::HoldId;
use crate::driver::{Core, State, found_gone};
use crate::error::LockError;
use crate::lease::{Ended, Lease};
use crate::observe::name::Name;
use crate::observe::telemetry;
use crate::options::Settings;
use crate::protocol::hold::{End, Granted, HoldState};
use crate::protocol::releases::Release;
use crate::util::clock::Timestamp;

pub(crate) mod attach;
pub(crate) mod caller;
pub(crate) mod claim;
pub(crate) mod detach;
mod direct_try;
pub(crate) mod refusal;
pub(crate) mod takeover;

/// A hold. Its drop releases the lock.
#[derive(Debug)]
pub(crate) struct Hold {
    core: Arc<Core>,
    lease: Arc<Lease>,
    id: HoldId,
    granted: Granted,
    end_state: EndState,
    pending: PendingRelease,
}

/// The progress of ending a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndState {
    NotBegun,
    /// The hold is no longer valid or renewed, and the lock must be released. If the hold had
    /// already ended, contains how.
    Begun(Option<Ended>),
    /// Nothing is left to do: the lock was passed on to the next hold, which has the same owner, or
    /// the driver has its release.
    Done,
}

/// The background release that dropping the hold must start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingRelease {
    /// Nothing: the store has answered a release, or the driver has it.
    None,
    /// Release the lock, and log how that went.
    Release,
    /// A release was sent but not answered: send it again. A later `Gone` does not prove that the
    /// lock was lost.
    Repeat,
    /// Like `Repeat`, but nothing is logged: `release` has already reported the outcome.
    RepeatLogged,
}

/// The sender of the release, if the lock does not pass to a local waiter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleaseBy {
    Caller,
    /// The driver, if `State::postpone_release` accepts the release.
    DriverIfPossible,
}

/// How a release went.
#[derive(Debug)]
pub(crate) enum ReleaseOutcome {
    /// The hold had been lost before, so perhaps another body ran beside this one. With `strict`
    /// the call returns this error.
    Lost(LockError),
    Released,
    /// There was no answer, and the release is repeated in the background; or the answer says
    /// nothing about the time before the release.
    Unknown,
}

impl Hold {
    /// Begins a hold at `now` of a granted lock called `name`. The hold must not be dropped while
    /// `state` is locked, because its drop locks the state too.
    pub(crate) fn begin(
        core: &Arc<Core>,
        state: &mut State,
        lock: Lock,
        (granted, token): (Granted, Option<u64>),
        (settings, name, now): (&Settings, &Name, Timestamp),
    ) -> Self {
        let mut hold = HoldState::new(granted, now, settings.max_hold());
        if !settings.min_hold().is_zero() {
            hold = hold.with_min_hold(settings.min_hold(), settings.lease(), now);
        }
        if !lock.kind.is_exclusive() && core.capabilities.groups_by_renewal {
            hold = hold.renewing_soon(now);
        }
        if core.capabilities.holds_end == HoldsEnd::WithProcess {
            hold = hold.without_drift_margin();
        }
        let lease = Arc::new(Lease::new(lock, (core.clock, now), &hold, token));
        let id = state.hold_begins(hold, Arc::clone(&lease), name, now);
        let (core, pending) = (Arc::clone(core), PendingRelease::Release);
        Self { core, lease, id, granted, end_state: EndState::NotBegun, pending }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    pub(crate) fn lease(&self) -> &Arc<Lease> {
        &self.lease
    }

    pub(crate) fn id(&self) -> HoldId {
        self.id
    }

    /// Ends the hold. Returns the outcome if the caller has nothing to send: the lock passed to a
    /// local waiter, or was already lost. `None` if the lock must still be released.
    pub(crate) fn leave(&mut self) -> Option<ReleaseOutcome> {
        match self.end() {
            EndState::Done => Some(ReleaseOutcome::Released),
            // After a shutdown the lock is still ours in the store, so release it as usual.
            EndState::NotBegun | EndState::Begun(None | Some(Ended::Lost(End::ShutDown))) => None,
            // The loss is already logged. The drop releases anything left in the store.
            EndState::Begun(Some(ended)) => Some(self.lost(ended)),
        }
    }

    /// Releases the lock after [`leave`](Self::leave) returned `None`, and waits for the reply.
    /// Drop the hold afterwards.
    ///
    /// Awaits: the channel, the answer. If the hold is dropped at either, the release goes on in the
    /// background.
    pub(crate) async fn release(&mut self) -> ReleaseOutcome {
        // Checked before sending: a release cannot undo an unanswered request that takes effect
        // after it. Usually there is no such request, and the first test avoids reading the clock.
        let is_certain =
            self.granted.is_certain(Timestamp::ZERO) || self.granted.is_certain(self.core.now());
        self.pending = PendingRelease::Repeat;
        let reply = self.send_release().await;
        let is_settled = reply.is_ok() && is_certain;
        self.pending = if is_settled { PendingRelease::None } else { PendingRelease::RepeatLogged };
        self.core.note_release(self.lease.lock(), &reply);
        if let Err(error) = &reply {
            telemetry::release_unanswered(self.lease.lock(), error);
        }
        if let EndState::Begun(Some(ended)) = self.end_state {
            return self.lost(ended);
        }
        match reply {
            Ok(Released::Freed | Released::Granted { .. }) => ReleaseOutcome::Released,
            Ok(reply) if found_gone(&reply, self.lease.deadline(), self.core.now()) => {
                let ended = Ended::Lost(End::Taken);
                telemetry::release_found_gone(self.lease.lock(), ended);
                self.core.recent.lost(self.lease.lock(), End::Taken);
                self.lost(ended)
            }
            _ => ReleaseOutcome::Unknown,
        }
    }

    /// Releases the lock without waiting for the reply. The driver sends the release shortly,
    /// unless other processes may be waiting or the driver is not connected: then it is sent now.
    pub(crate) fn release_in_background(mut self) {
        let end_state = self.end_with(ReleaseBy::DriverIfPossible);
        if matches!(end_state, EndState::NotBegun | EndState::Begun(None)) {
            self.pending = PendingRelease::None;
            self.core.send_release(release_of(&self.core, &self.lease, self.granted));
        }
    }

    fn lost(&self, ended: Ended) -> ReleaseOutcome {
        ReleaseOutcome::Lost(ended.error(&self.lease, true))
    }

    async fn send_release(&self) -> StoreResult<Released> {
        let channel = self.core.channel().await?;
        let left = self.lease.stays_for();
        self.core.request_release(&channel, self.lease.lock(), left).await
    }

    /// Invalidates the hold, stops its renewals, and passes the lock to a local waiter if possible.
    fn end(&mut self) -> EndState {
        self.end_with(ReleaseBy::Caller)
    }

    /// As [`end`](Self::end). If no waiter gets the valid lock, `release_by` applies.
    ///
    /// Everything happens in one change of the state, so that two holds of one grant are never
    /// valid at the same time. Unless the result is `Done`, the driver has no work until the drop.
    fn end_with(&mut self, release_by: ReleaseBy) -> EndState {
        if self.end_state != EndState::NotBegun {
            return self.end_state;
        }
        let (core, lease, id) = (&self.core, &self.lease, self.id);
        let postpone = |state: &mut State, granted| {
            release_by == ReleaseBy::DriverIfPossible
                && core.has_driver_thread()
                && state.postpone_release(release_of(core, lease, granted), core.now())
        };
        let (end_state, confirmed) = self.core.change_and_tell(|state| {
            let now = lease.now();
            let ended = lease.over_at(now);
            lease.release();
            let confirmed = state.watchdog.remove(id, now);
            // The lock cannot be passed on before `min_hold` ends.
            let is_free = lease.stays_for().is_zero();
            let valid = confirmed.filter(|it| ended.is_none() && it.is_sure && is_free);
            if let Some(valid) = valid
                && (state.waiters.pass_on(lease.lock(), valid.granted, now)
                    || postpone(state, valid.granted))
            {
                state.hold_is_gone();
                return ((EndState::Done, confirmed), true);
            }
            ((EndState::Begun(ended), confirmed), false)
        });
        self.note_end(end_state, confirmed.map(|confirmed| confirmed.granted));
        end_state
    }

    /// Records the end of the hold. `granted` is `None` if the watchdog had ended it before.
    fn note_end(&mut self, end_state: EndState, granted: Option<Granted>) {
        self.end_state = end_state;
        let Some(granted) = granted else { return };
        self.granted = granted;
        if let EndState::Begun(Some(Ended::Lost(end))) = end_state {
            // The watchdog had not noticed the loss, and will not log it.
            telemetry::ended(self.lease.lock(), end);
            self.core.recent.lost(self.lease.lock(), end);
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let end_state = self.end();
        if end_state == EndState::Done {
            return;
        }
        if self.pending != PendingRelease::None {
            let valid_until = match self.pending {
                PendingRelease::Release if end_state == EndState::Begun(None) => {
                    Some(self.lease.deadline())
                }
                PendingRelease::Repeat => Some(Timestamp::ZERO),
                // The loss, or the missing reply, is already logged.
                _ => None,
            };
            let release = release_of(&self.core, &self.lease, self.granted);
            self.core.send_release(Release { valid_until, ..release });
        }
        self.core.change(|state| {
            state.waiters.hold_ended(self.lease.lock());
            state.hold_is_gone();
        });
    }
}

/// The release of a hold that was valid until now.
fn release_of(core: &Core, lease: &Lease, granted: Granted) -> Release {
    let release = Release::of_grant(lease.lock().clone(), granted, core.now());
    // Renewals may have moved the end.
    let until = release.until.max(lease.deadline());
    let stays_until = lease.stays_until();
    Release { until, stays_until, valid_until: Some(lease.deadline()), ..release }
}
