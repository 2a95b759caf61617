//! Which drivers a client has, and when they wake up.

use tokio::runtime::{self, Handle};

use crate::backend::StoreResult;
use crate::util::clock::Timestamp;

/// Invariant: a driver that is listed here looks at the table again, by `sleeps_until` at the latest.
#[derive(Debug)]
pub(crate) struct Drivers {
    /// The runtime of the driver that has its own thread, while it runs.
    on_own_thread: Option<Handle>,
    /// The callers' runtimes on which a driver runs.
    on_runtimes: Vec<runtime::Id>,
    sleeps_until: Timestamp,
}

/// Where a driver runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DriverLocation {
    OwnThread,
    Runtime(runtime::Id),
}

impl Drivers {
    pub(super) fn new() -> Self {
        Self { on_own_thread: None, on_runtimes: Vec::new(), sleeps_until: Timestamp::NEVER }
    }

    /// The runtime of the driver's own thread, which `start` starts if there is none.
    #[inline]
    pub(super) fn own(
        &mut self,
        start: impl FnOnce() -> StoreResult<Handle>,
    ) -> StoreResult<&Handle> {
        match &mut self.on_own_thread {
            Some(runtime) => Ok(runtime),
            missing => Ok(missing.insert(start()?)),
        }
    }

    /// The runtime of the driver's own thread, while that runs.
    pub(crate) fn own_runtime(&self) -> Option<Handle> {
        self.on_own_thread.clone()
    }

    /// Lists a driver on `runtime`. Returns whether it is new, and so has yet to be started.
    pub(super) fn add(&mut self, runtime: runtime::Id) -> bool {
        let is_new = !self.on_runtimes.contains(&runtime);
        self.on_runtimes.extend(is_new.then_some(runtime));
        is_new
    }

    pub(crate) fn remove(&mut self, location: DriverLocation) {
        match location {
            DriverLocation::OwnThread => self.on_own_thread = None,
            DriverLocation::Runtime(here) => self.on_runtimes.retain(|runtime| *runtime != here),
        }
    }

    /// Records that work is `due`. Returns whether the drivers must be woken for it.
    pub(super) fn expect(&mut self, due: Timestamp) -> bool {
        let is_sooner = due < self.sleeps_until;
        self.sleeps_until = self.sleeps_until.min(due);
        is_sooner
    }

    /// The wake-up that is planned, unless it is over at `now`.
    pub(crate) fn planned(&self, now: Timestamp) -> Option<Timestamp> {
        Some(self.sleeps_until).filter(|planned| *planned > now)
    }

    pub(crate) fn sleep_until(&mut self, time: Timestamp) {
        self.sleeps_until = time;
    }
}
