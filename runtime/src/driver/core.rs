//! What a client, its driver and everything that it handed out share.
//!
//! Invariant: whoever changes the state wakes the driver if something is due before it would look
//! by itself, and starts one if none runs here. Both are decided under the mutex of the state, so
//! neither a wake-up nor a start gets lost.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::home::Home;
use super::state::{DriverConnection, DriverLocation, Phase, State};
#[cfg(feature = "blocking")]
use super::thread::Thread;
use crate::backend::{
    Backend, Channel, Drawn, DriverHome, Events, HoldsEnd, Lock, SpecialKind, StoreError,
    StoreErrorKind, StoreResult,
};
use crate::error::LockError;
use crate::observe::outage::StoreHealth;
use crate::observe::recent::Recent;
use crate::observe::telemetry;
use crate::options::Settings;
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
    holds_end: HoldsEnd,
    shortest_lease: Duration,
    pub(crate) instance: Instance,
    tuning: Tuning,
    state: Mutex<State>,
    pub(crate) health: StoreHealth,
    pub(crate) recent: Recent,
    /// Wakes the driver.
    pub(super) wake: Notify,
    pub(super) home: Home,
    #[cfg(feature = "blocking")]
    pub(super) thread: Thread,
    /// Wakes those who wait until all holds and releases are over.
    pub(super) quiet: Notify,
    /// Wakes those who wait for the answer to a release in the background.
    pub(super) release_answered: Notify,
    pub(super) this: Weak<Self>,
}

/// What a client sets for all of its locks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// How long a grant stands before it is confirmed, and an offer before it is taken.
    pub(crate) claim: Duration,
    pub(crate) hand_off: HandOff,
    /// How long a lock that is told to be free is left to other programs.
    pub(crate) leave_free: Duration,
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
    pub(crate) fn new(backend: Arc<dyn Backend>, instance: Instance, tuning: Tuning) -> Arc<Self> {
        let (clock, driver_home, holds_end) =
            (backend.clock(), backend.driver_home(), backend.holds_end());
        let process = Process { clock, instance: instance.clone() };
        let waiters = Waiters::new(process, tuning.claim, tuning.hand_off);
        let state = State::new(waiters, backend.watches_holds());
        let core = Arc::new_cyclic(|this| Self {
            clock,
            driver_home,
            holds_end,
            shortest_lease: backend.shortest_lease(),
            backend,
            tuning,
            state: Mutex::new(state),
            instance,
            health: StoreHealth::default(),
            recent: Recent::new(clock),
            wake: Notify::new(),
            home: Home::default(),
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

    /// Changes the state, and sees to it that the driver acts on it.
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let location = self.location();
        let mut state = self.lock();
        let result = change(&mut state);
        self.act_on(state, location);
        result
    }

    /// Like `change`, for a single statement: `core.edit().waiters.tried(..);`. It takes no
    /// closure, so it is compiled only once.
    pub(crate) fn edit(&self) -> StateGuard<'_> {
        let location = self.location();
        StateGuard { core: self, state: Some(self.lock()), location }
    }

    /// Changes the state where that may leave nothing to do for the driver: the second value says whether it has to
    /// look.
    pub(crate) fn change_and_tell<R>(&self, change: impl FnOnce(&mut State) -> (R, bool)) -> R {
        let mut state = self.lock();
        let (result, is_work_left) = change(&mut state);
        if is_work_left {
            self.act_on(state, self.location());
        }
        result
    }

    /// Changes the state by news from the store. They may come on a runtime of another client,
    /// which may end at any time: no driver is started there.
    fn edit_on_event(&self) -> StateGuard<'_> {
        StateGuard { core: self, state: Some(self.lock()), location: None }
    }

    /// Does what follows from a change. A function of its own, so that its code is there once and
    /// not in each caller: a call makes several changes, and finds little of its code in the
    /// processor's cache.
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
                let opened = self.backend.open().await;
                if opened.is_ok() {
                    self.home.note_connected();
                }
                self.log_warnings();
                opened
            }
        }
    }

    /// Whether the store keeps a queue of those who wait.
    pub(crate) fn has_queue(&self) -> bool {
        self.backend.has_queue()
    }

    /// Makes what the store needs before it can have locks.
    pub(crate) async fn migrate(&self) -> StoreResult<()> {
        self.backend.migrate().await
    }

    /// Logs what the store warned of when a channel was opened.
    pub(super) fn log_warnings(&self) {
        self.backend.take_warnings().iter().for_each(telemetry::store_warning);
    }

    /// Draws a fencing token for a lock that is ours. `None` if the store says that it is not.
    pub(crate) async fn draw(&self, lock: &Lock) -> StoreResult<Option<u64>> {
        let channel = self.channel().await?;
        Ok(match channel.draw(lock, None).await? {
            Drawn::Token(token) => Some(token),
            Drawn::Gone | Drawn::HeldBy(_) => None,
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

    /// Waits until no hold, no contender and no release is left, of a client that takes no more
    /// callers.
    pub(crate) async fn quiet(&self) {
        loop {
            let changed = self.quiet.notified();
            if self.lock().is_quiet() {
                return;
            }
            changed.await;
        }
    }

    /// The keys that keep a client from being [quiet](Self::quiet): of locks that are held, and of locks
    /// that may be left in the store. Each key once, in order.
    pub(crate) fn unsettled(&self) -> [Vec<Arc<str>>; 2] {
        let (mut held, mut left) = (Vec::new(), Vec::new());
        let state = self.lock();
        state.waiters.unsettled(&mut held, &mut left);
        state.releases.unsettled(&mut left);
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

    /// The settings as this store keeps to them. Refuses those that it cannot keep to.
    pub(crate) fn adapt(&self, settings: Settings) -> Result<Settings, LockError> {
        if settings.lease() < self.shortest_lease {
            return Err(self.too_short(settings.lease()));
        }
        if settings.capacity.limit().is_some()
            && let Some(reason) = self.refuses(SpecialKind::Group)
        {
            return Err(LockError::config(reason));
        }
        if !settings.min_hold().is_zero()
            && let Some(reason) = self.refuses(SpecialKind::Lasting)
        {
            return Err(LockError::config(reason));
        }
        Ok(match self.holds_end {
            HoldsEnd::WithLease => settings,
            HoldsEnd::WithProcess => settings.without_lease(),
            HoldsEnd::WithSession(lease) => settings.with_lease(lease),
        })
    }

    #[cold]
    fn too_short(&self, lease: Duration) -> LockError {
        let shortest = self.shortest_lease;
        LockError::config(format!(
            "lease is {lease:?}, but a lock in this store lasts for {shortest:?} at least: set a lease of \
             {shortest:?} or more"
        ))
    }

    /// Why this store has no locks of that kind.
    pub(crate) fn refuses(&self, kind: SpecialKind) -> Option<&'static str> {
        self.backend.refuses(kind)
    }

    /// Why nobody can look at locks here or change their owners, if so.
    pub(crate) fn lacks_admin(&self) -> Option<&'static str> {
        self.backend.lacks_admin()
    }

    /// What ends a hold that nobody releases.
    pub(crate) fn holds_end(&self) -> HoldsEnd {
        self.holds_end
    }

    pub(crate) fn tuning(&self) -> &Tuning {
        &self.tuning
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        // A panic under the mutex would be a bug of this library. Going on is better than to end
        // the user's process for it.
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

    /// There is no driver at `location` any more.
    pub(super) fn remove_driver(&self, state: &mut State, location: DriverLocation) {
        state.drivers.retain(|driver| *driver != location);
        // Under the mutex of the state, so that it does not hit a driver that is started next.
        if location == DriverLocation::OwnThread {
            self.home.driver_ended();
            #[cfg(feature = "blocking")]
            self.thread.set(None);
        }
    }

    /// The driver at `location` died, and the answers to its requests with it. The callers that
    /// these wakers wake start another one, on their own runtime.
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

    #[cfg(feature = "redis")]
    fn roll_called(&self, id: &str, prefix: &str) {
        let call = super::state::RollCall { id: id.to_owned(), prefix: prefix.to_owned() };
        let now = self.now();
        self.edit_on_event().note_roll_call(call, now);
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
