//! Everything that the driver acts on, and how far a client is through its life.

use std::sync::Arc;
use std::time::Duration;

use super::watchdog::{HoldId, Watchdog};
use crate::lease::Lease;
use crate::observe::name::Name;
use crate::protocol::hold::HoldState;
use crate::protocol::releases::{Release, Releases};
use crate::protocol::waiters::Waiters;
use crate::util::clock::Timestamp;

/// Everything that the driver acts on.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) waiters: Waiters,
    pub(crate) watchdog: Watchdog,
    pub(crate) releases: Releases,
    /// What viewers have asked, and was not answered yet.
    pub(super) roll_calls: Vec<RollCall>,
    /// Until when the roll calls so far have used up the time for them.
    #[cfg(feature = "redis")]
    rolls_paid_at: Timestamp,
    pub(super) phase: Phase,
    pub(super) connection: DriverConnection,
    /// How many holds are not dropped yet. Lost ones count, since their code may still be at work.
    holds: usize,
    /// How many callers block until something is done on the driver's own thread.
    pub(super) blocked: usize,
    /// When the driver looks by itself.
    pub(super) sleeps_until: Timestamp,
    /// Where drivers run.
    pub(super) drivers: Vec<DriverLocation>,
    /// Whether the driver's channel tells which holds are lost.
    watches_holds: bool,
}

/// A viewer's question for the keys with a prefix that this client holds or waits for.
#[derive(Debug)]
pub(super) struct RollCall {
    pub(super) id: String,
    pub(super) prefix: String,
}

/// Where a driver runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DriverLocation {
    OwnThread,
    Runtime(tokio::runtime::Id),
}

/// How far a client is through its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Open,
    /// Shut down, or its last handle is gone: the driver ends with its last piece of work.
    Closing {
        shut_down: bool,
    },
}

/// The driver's own connection to the store, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DriverConnection {
    /// There is none, or it may have ended. `retry_from` says when to open one for what may come.
    Unknown {
        retry_from: Timestamp,
    },
    /// The driver is to open one.
    Wanted,
    Opening,
    Open,
}

impl State {
    pub(super) fn new(waiters: Waiters, watches_holds: bool) -> Self {
        Self {
            waiters,
            watches_holds,
            watchdog: Watchdog::new(),
            releases: Releases::new(),
            roll_calls: Vec::new(),
            #[cfg(feature = "redis")]
            rolls_paid_at: Timestamp::ZERO,
            phase: Phase::Open,
            connection: DriverConnection::Unknown { retry_from: Timestamp::ZERO },
            holds: 0,
            blocked: 0,
            sleeps_until: Timestamp::NEVER,
            drivers: Vec::new(),
        }
    }

    pub(crate) fn is_shut_down(&self) -> bool {
        self.phase == Phase::Closing { shut_down: true }
    }

    /// A caller has its lock, which is called `name`, at `now`.
    pub(crate) fn hold_begins(
        &mut self,
        hold: HoldState,
        lease: Arc<Lease>,
        name: &Name,
        now: Timestamp,
    ) -> HoldId {
        self.holds += 1;
        if self.watches_holds
            || !(now + CONNECTS_WITHIN..now + LISTENS_WITHIN).contains(&hold.next_look())
        {
            self.want_connection(now);
        }
        self.watchdog.insert(hold, lease, name)
    }

    /// The last entry into a hold is gone, and its release is answered or in the background.
    pub(crate) fn hold_is_gone(&mut self) {
        self.holds -= 1;
    }

    /// The driver opened its connection, or sent something on it; `is_open` says how that went.
    pub(super) fn note_connection(&mut self, is_open: bool, now: Timestamp) {
        self.connection = if is_open {
            DriverConnection::Open
        } else {
            DriverConnection::Unknown { retry_from: now + RETRY_AFTER }
        };
    }

    /// Has the driver answer a roll call, but only ten a second: each looks at all holds, and renewals come first.
    #[cfg(feature = "redis")]
    pub(super) fn note_roll_call(&mut self, call: RollCall, now: Timestamp) {
        if self.rolls_paid_at < now + Duration::from_secs(1) {
            self.rolls_paid_at = self.rolls_paid_at.max(now) + Duration::from_millis(100);
            self.roll_calls.push(call);
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.holds == 0 && self.releases.is_quiet() && self.waiters.is_quiet()
    }

    /// Leaves the release of a hold that ends at `now` to the driver, which sends it with others of
    /// the moment. False if it must be sent at once: others may wait for the lock, or the driver
    /// has no connection. Then one is opened for the next releases.
    pub(crate) fn postpone_release(&mut self, release: Release, now: Timestamp) -> bool {
        self.want_connection(now);
        let is_open = self.connection == DriverConnection::Open && !self.is_shut_down();
        let postponed = is_open && self.waiters.may_postpone_release(&release.lock);
        if postponed {
            self.waiters.hold_ended(&release.lock);
            self.releases.postpone(release, now);
        }
        postponed
    }

    /// Has the driver connect, unless it does or has just tried.
    pub(crate) fn want_connection(&mut self, now: Timestamp) {
        if let DriverConnection::Unknown { retry_from } = self.connection
            && retry_from <= now
        {
            self.connection = DriverConnection::Wanted;
        }
    }

    pub(super) fn next_due(&self) -> Timestamp {
        if self.connection == DriverConnection::Wanted || !self.roll_calls.is_empty() {
            return Timestamp::ZERO;
        }
        self.waiters.next_due().min(self.watchdog.next_due()).min(self.releases.next_due())
    }
}

/// For a hold that is to be renewed sooner the driver connects at once: that takes several round
/// trips, for which the lease may not have the time.
const CONNECTS_WITHIN: Duration = Duration::from_secs(1);

/// For a hold that is to be renewed later the driver connects at once, too: until then it would hear no roll call, and
/// nothing of a forced unlock.
const LISTENS_WITHIN: Duration = Duration::from_secs(25);

/// How long a driver that could not connect waits until it tries again, if it only might need the
/// connection.
const RETRY_AFTER: Duration = Duration::from_secs(1);
