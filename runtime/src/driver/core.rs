//! `Core`: the state shared by a client, its driver, its callers and its holds.
//!
//! Invariant: every change of the state wakes the driver if work is due before its next wake-up,
//! and starts a driver if none is running here. Both are decided under the state's mutex, so
//! neither a wake-up nor a start gets lost.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::callers::Callers;
use super::home::Home;
use super::state::{DriverConnection, DriverLocation, Phase, State};
#[cfg(feature = "blocking")]
use super::thread::Thread;
use crate::backend::roll_call::{RollCall, Roster};
use crate::backend::{
    Backend, Capabilities, Channel, DriverHome, Events, HoldsEnd, Issued, Lock, StoreError,
    StoreErrorKind, StoreResult,
};
use crate::error::LockError;
use crate::observe::outage::StoreHealth;
use crate::observe::recent::Recent;
use crate::observe::telemetry;
use crate::options::Settings;
use crate::protocol::contender::Pace;
use crate::protocol::hold::End;
use crate::protocol::offer::HandOff;
use crate::protocol::waiters::{Process, Waiters, Wakers};
use crate::util::backoff::Chance;
use crate::util::clock::{Clock, Timestamp};
use crate::util::instance::Instance;
use crate::util::sort::sort_by;

pub(crate) struct Core {
    pub(super) backend: Arc<dyn Backend>,
    pub(crate) clock: Clock,
    driver_home: DriverHome,
    pub(crate) capabilities: Capabilities,
    pub(crate) instance: Instance,
    /// What the client puts before every key.
    pub(crate) namespace: Option<Arc<str>>,
    tuning: Tuning,
    state: Mutex<State>,
    pub(crate) health: StoreHealth,
    pub(crate) recent: Recent,
    /// Wakes the driver.
    pub(super) wake: Notify,
    pub(super) home: Home,
    pub(super) callers: Callers,
    /// Wakes the tasks in `connect_for_renewals`.
    pub(super) connection_tried: Notify,
    #[cfg(feature = "blocking")]
    pub(super) thread: Thread,
    /// Wakes the tasks in `quiet`, which wait for all holds and releases to finish.
    pub(super) quiet: Notify,
    /// Wakes the tasks in `wait_until_released`.
    pub(super) release_answered: Notify,
    pub(super) this: Weak<Self>,
}

/// Settings that apply to all locks of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// The time allowed to confirm a grant, or to take an offer.
    pub(crate) claim: Duration,
    /// See [`Pace::poll`].
    pub(crate) poll: Duration,
    pub(crate) hand_off: HandOff,
    /// How long a contender leaves a lock to other programs after hearing that it is free.
    pub(crate) leave_free: Duration,
    /// Whether the client only looks at locks.
    pub(crate) is_read_only: bool,
}

/// The locked state. Dropping the guard unlocks it and makes the driver act on the change.
pub(crate) struct StateGuard<'a> {
    core: &'a Core,
    /// `None` only during the drop.
    state: Option<MutexGuard<'a, State>>,
    /// Where to start a driver if one is needed.
    location: Option<DriverLocation>,
}

impl Core {
    pub(crate) fn new(
        backend: Arc<dyn Backend>,
        instance: Instance,
        namespace: Option<Arc<str>>,
        tuning: Tuning,
    ) -> Arc<Self> {
        let (clock, driver_home, capabilities) =
            (backend.clock(), backend.driver_home(), backend.capabilities());
        let process = Process { clock, instance: instance.clone() };
        let pace = Pace { poll: tuning.poll, ..Pace::new(tuning.claim) };
        let waiters = Waiters::new(process, pace, tuning.hand_off);
        let state = State::new(waiters, capabilities.watches_holds);
        let core = Arc::new_cyclic(|this| Self {
            clock,
            driver_home,
            capabilities,
            backend,
            tuning,
            state: Mutex::new(state),
            instance,
            namespace,
            health: StoreHealth::default(),
            recent: Recent::new(clock),
            wake: Notify::new(),
            home: Home::default(),
            callers: Callers::default(),
            connection_tried: Notify::new(),
            quiet: Notify::new(),
            release_answered: Notify::new(),
            #[cfg(feature = "blocking")]
            thread: Thread::default(),
            this: Weak::clone(this),
        });
        let events: Weak<dyn Events> = Arc::<Self>::downgrade(&core);
        core.backend.tell_losses_to(events);
        #[cfg(feature = "metrics")]
        crate::observe::reporter::add(Weak::<Self>::clone(&core.this));
        core
    }

    /// Changes the state, then wakes or starts the driver if needed.
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let location = self.location();
        let mut state = self.lock();
        let result = change(&mut state);
        self.act_on(state, location);
        result
    }

    /// Like `change`, for a single statement: `core.edit().waiters.try_failed(..);`. It takes no
    /// closure, so it is compiled only once.
    pub(crate) fn edit(&self) -> StateGuard<'_> {
        let location = self.location();
        StateGuard { core: self, state: Some(self.lock()), location }
    }

    /// Like `change`, but involves the driver only if the closure returns `true` as its second
    /// value.
    pub(crate) fn change_and_tell<R>(&self, change: impl FnOnce(&mut State) -> (R, bool)) -> R {
        let mut state = self.lock();
        let (result, is_work_left) = change(&mut state);
        if is_work_left {
            self.act_on(state, self.location());
        }
        result
    }

    /// Like `edit`, for events from the store. Starts no driver, because an event may arrive on
    /// another client's runtime, which can shut down at any time.
    fn edit_on_event(&self) -> StateGuard<'_> {
        StateGuard { core: self, state: Some(self.lock()), location: None }
    }

    /// Unlocks the state after a change, wakes waiters, and wakes or starts the driver. Not
    /// inlined, to spare the instruction cache: one locked call makes several changes.
    #[inline(never)]
    fn act_on(&self, mut state: MutexGuard<'_, State>, location: Option<DriverLocation>) {
        let next = state.next_due();
        if next < state.sleeps_until {
            state.sleeps_until = next;
            self.wake.notify_waiters();
        }
        let needed = next != Timestamp::NEVER;
        let start = location.filter(|location| needed && !state.drivers.contains(location));
        if let Some(location) = start {
            state.drivers.push(location);
        }
        let wakers = state.waiters.take_wakers();
        let closing = state.phase != Phase::Open;
        drop(state);
        if let Some(wakers) = wakers {
            wakers.wake();
        }
        if closing {
            self.quiet.notify_waiters();
        }
        if let Some(location) = start {
            self.start(location);
        }
    }

    /// The channel of the calling runtime, if one is open.
    pub(crate) fn open_channel(&self) -> Option<Arc<dyn Channel>> {
        self.backend.channel()
    }

    /// The channel of the calling runtime.
    pub(crate) async fn channel(&self) -> StoreResult<Arc<dyn Channel>> {
        match self.open_channel() {
            Some(channel) => Ok(channel),
            None => {
                let forked = |text| StoreError::new(StoreErrorKind::Refused, text);
                self.home.check().map_err(forked)?;
                if self.renews_on_own_thread() {
                    // Before opening, which goes on if this call is dropped.
                    self.callers.add_current();
                }
                let opened = self.backend.open().await;
                if opened.is_ok() {
                    self.home.note_connected();
                }
                self.log_warnings();
                opened
            }
        }
    }

    /// Whether holds need renewals, and these a channel besides those of the callers.
    pub(super) fn renews_on_own_thread(&self) -> bool {
        self.driver_home == DriverHome::OwnThread
            && self.capabilities.holds_end != HoldsEnd::WithProcess
    }

    /// Creates whatever the store needs to keep locks, such as tables.
    pub(crate) async fn migrate(&self) -> StoreResult<()> {
        self.may_write().map_err(|text| StoreError::new(StoreErrorKind::Refused, text))?;
        let migrated = self.backend.migrate().await;
        self.log_warnings();
        migrated
    }

    /// Logs the warnings that the backend collected while opening a channel.
    pub(super) fn log_warnings(&self) {
        self.backend.take_warnings().iter().for_each(telemetry::store_warning);
    }

    /// Draws a fencing token for a lock that is ours. `None` if the store says that it is not.
    pub(crate) async fn issue_token(&self, lock: &Lock) -> StoreResult<Option<u64>> {
        let channel = self.channel().await?;
        Ok(match channel.issue_token(lock, None).await? {
            Issued::Token(token) => Some(token),
            Issued::Gone | Issued::HeldBy(_) => None,
        })
    }

    /// Shuts the client down: no lock is granted from now on.
    pub(crate) fn refuse_callers(&self) {
        self.change(|state| {
            state.phase = Phase::Closing { shut_down: true };
            state.waiters.shut_down();
        });
        self.wake.notify_waiters();
    }

    /// The last handle is gone: nobody will ask for a lock again.
    pub(crate) fn close(&self) {
        self.change(|state| {
            if state.phase == Phase::Open {
                state.phase = Phase::Closing { shut_down: false };
            }
        });
        self.wake.notify_waiters();
    }

    /// Ends every hold. The bodies notice, and release.
    pub(crate) fn end_holds(&self) {
        let ended = self.edit().watchdog.shut_down();
        for lock in &ended {
            telemetry::ended(lock, End::ShutDown);
        }
    }

    /// Waits until no hold, contender or release is left. The client must be closing, or nothing
    /// wakes this.
    pub(crate) async fn quiet(&self) {
        loop {
            let changed = self.quiet.notified();
            if self.lock().is_quiet() {
                return;
            }
            changed.await;
        }
    }

    /// The keys that keep a client from being [quiet](Self::quiet): first the held locks, then the
    /// locks that may be left in the store. Both lists are sorted, and each key appears once.
    pub(crate) fn unsettled(&self) -> [Vec<Arc<str>>; 2] {
        let state = self.lock();
        let mut held: Vec<_> = state.waiters.held_keys().cloned().collect();
        let left = state.waiters.unsettled_keys().chain(state.releases.unsettled_keys());
        let mut left: Vec<_> = left.cloned().collect();
        drop(state);
        for keys in [&mut held, &mut left] {
            sort_by(keys, Ord::cmp);
            keys.dedup();
        }
        left.retain(|key| held.binary_search(key).is_err());
        [held, left]
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Why this client changes nothing in the store, if it does not.
    pub(crate) fn may_write(&self) -> Result<(), &'static str> {
        if self.tuning.is_read_only {
            return Err(
                "this client only looks at locks: make one without read_only() to change them",
            );
        }
        Ok(())
    }

    /// Adapts the settings to this store. Fails if the store cannot honour them.
    pub(crate) fn adapt(&self, settings: Settings) -> Result<Settings, LockError> {
        self.may_write().map_err(LockError::config)?;
        if settings.lease() < self.capabilities.shortest_lease {
            return Err(self.too_short(settings.lease()));
        }
        if settings.capacity.limit().is_some() {
            self.capabilities.shared.map_err(LockError::config)?;
        }
        if !settings.min_hold().is_zero() {
            self.capabilities.min_hold.map_err(LockError::config)?;
        }
        Ok(match self.capabilities.holds_end {
            HoldsEnd::WithLease => settings,
            HoldsEnd::WithProcess => settings.without_lease(),
            HoldsEnd::WithSession(lease) => settings.with_lease(lease),
        })
    }

    #[cold]
    fn too_short(&self, lease: Duration) -> LockError {
        let shortest = self.capabilities.shortest_lease;
        LockError::config(format!(
            "lease is {lease:?}, but a lock in this store lasts for {shortest:?} at least: set a lease of \
             {shortest:?} or more"
        ))
    }

    pub(crate) fn tuning(&self) -> &Tuning {
        &self.tuning
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        // A panic under the mutex would be a bug in this library. Carrying on is better than taking
        // the user's process down.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where a driver for the calling code runs, if it can run anywhere.
    fn location(&self) -> Option<DriverLocation> {
        match self.driver_home {
            DriverHome::Caller => {
                Handle::try_current().ok().map(|here| DriverLocation::Runtime(here.id()))
            }
            DriverHome::OwnThread => Some(DriverLocation::OwnThread),
        }
    }

    /// Unregisters the driver at `location`.
    pub(super) fn remove_driver(&self, state: &mut State, location: DriverLocation) {
        state.drivers.retain(|driver| *driver != location);
        // Done under the state's mutex, so that it cannot affect the next driver.
        if location == DriverLocation::OwnThread {
            self.home.driver_ended();
            #[cfg(feature = "blocking")]
            self.thread.set(None);
        }
    }

    /// Resets the state after the driver at `location` died and its pending replies were lost.
    /// Returns the wakers of all waiters, whose next poll starts a new driver.
    #[must_use]
    pub(super) fn driver_died(&self, location: DriverLocation) -> Wakers {
        let mut state = self.lock();
        let now = self.now();
        self.remove_driver(&mut state, location);
        state.sleeps_until = Timestamp::NEVER;
        state.connection = DriverConnection::Unknown { retry_from: now };
        state.waiters.restart();
        state.watchdog.restart(now);
        state.releases.restart();
        state.waiters.take_wakers().unwrap_or_default()
    }
}

impl Events for Core {
    fn granted(&self, key: &str, owner: &str) {
        self.edit_on_event().waiters.granted(key, owner);
    }

    fn next_in_line(&self, key: &str, owner: &str, claim: Duration) {
        let after = claim.max(self.tuning().leave_free);
        self.edit_on_event().waiters.next_in_line(key, owner, after);
    }

    fn replaced(&self, key: &str) {
        let now = self.now();
        self.edit_on_event().watchdog.verify(key, now);
    }

    fn roster(&self) -> Option<&dyn Roster> {
        Some(self)
    }

    fn interrupted(&self) {
        let now = self.now();
        let mut state = self.edit_on_event();
        state.connection = DriverConnection::Unknown { retry_from: now };
        state.waiters.interrupted();
        state.watchdog.interrupted(now);
        state.releases.interrupted(now, Chance::roll());
    }
}

impl Roster for Core {
    fn called(&self, call: RollCall) {
        let now = self.now();
        self.edit_on_event().note_roll_call(call, now);
    }
}

impl Deref for StateGuard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        self.state.as_ref().expect("locked until the guard is dropped")
    }
}

impl DerefMut for StateGuard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        self.state.as_mut().expect("locked until the guard is dropped")
    }
}

impl Drop for StateGuard<'_> {
    fn drop(&mut self) {
        if let Some(state) = self.state.take() {
            self.core.act_on(state, self.location);
        }
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("backend", &self.backend)
            .field("instance", &self.instance)
            .finish_non_exhaustive()
    }
}
