//! The part of a client's state that changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{self, Handle};

use super::roll_call::RollCalls;
use super::watchdog::{HoldId, Watchdog};
use crate::backend::roll_call::RollCall;
use crate::lease::Lease;
use crate::observe::by_name::Call;
use crate::protocol::hold::HoldState;
use crate::protocol::releases::{Release, Releases};
use crate::protocol::waiters::Waiters;
use crate::util::clock::Timestamp;

/// A client's waiters, holds and unfinished releases, and how its driver is doing.
#[derive(Debug)]
pub(crate) struct LockTable {
    pub(crate) waiters: Waiters,
    pub(crate) watchdog: Watchdog,
    pub(crate) releases: Releases,
    pub(crate) roll_calls: RollCalls,
    pub(crate) phase: Phase,
    pub(crate) duties: Duties,
    pub(crate) connection: DriverConnection,
    /// How many holds are not dropped yet. Lost holds count, since their code may still be running.
    holds: usize,
    /// The key of each `attach` that may have taken a lock which it has yet to hold or give back.
    pub(crate) attaching: Vec<Arc<str>>,
    /// How many callers are in `block_on`.
    pub(crate) blocked: usize,
    /// When the driver wakes up next, unless it is notified earlier.
    pub(crate) sleeps_until: Timestamp,
    /// The runtime of the driver that has its own thread, while it runs.
    pub(crate) own_driver: Option<Handle>,
    /// The callers' runtimes on which a driver runs.
    pub(crate) drivers: Vec<runtime::Id>,
    /// Whether the store reports lost holds on the driver's channel.
    watches_holds: bool,
    /// Whether owners have promised that this client answers roll calls.
    pub(crate) answers_roll_calls: bool,
}

/// Where a driver runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DriverLocation {
    OwnThread,
    Runtime(runtime::Id),
}

/// The lifecycle of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Open,
    /// The client was shut down, or its last handle is gone: the driver exits when no work is left.
    Closing {
        shut_down: bool,
    },
}

/// What a client that drains knows of its jobs and leaders.
#[derive(Debug, Default)]
pub(crate) struct Duties {
    pub(crate) is_draining: bool,
    /// How many ticks are being claimed or run.
    pub(crate) ticks: usize,
    /// How many of them do not have their job's lock yet.
    pub(crate) ticks_without_lock: usize,
}

/// The driver's own connection to the store, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DriverConnection {
    /// Not connected, or perhaps disconnected. `want_connection` has no effect before `retry_from`.
    Unknown {
        retry_from: Timestamp,
    },
    /// The driver is about to connect.
    Wanted,
    Opening,
    Open,
}

impl LockTable {
    pub(super) fn new(waiters: Waiters, watches_holds: bool) -> Self {
        Self {
            waiters,
            watches_holds,
            answers_roll_calls: false,
            watchdog: Watchdog::new(),
            releases: Releases::new(),
            roll_calls: RollCalls::default(),
            phase: Phase::Open,
            duties: Duties::default(),
            connection: DriverConnection::Unknown { retry_from: Timestamp::ZERO },
            holds: 0,
            attaching: Vec::new(),
            blocked: 0,
            sleeps_until: Timestamp::NEVER,
            own_driver: None,
            drivers: Vec::new(),
        }
    }

    pub(crate) fn is_shut_down(&self) -> bool {
        self.phase == Phase::Closing { shut_down: true }
    }

    /// Registers the hold that `call` begins at `now`.
    pub(crate) fn hold_begins(
        &mut self,
        hold: HoldState,
        lease: Arc<Lease>,
        call: Call<'_>,
        now: Timestamp,
    ) -> HoldId {
        self.holds += 1;
        if self.watches_holds
            || !(now + CONNECTS_WITHIN..now + LISTENS_WITHIN).contains(&hold.next_step())
        {
            self.want_connection(now);
        }
        self.watchdog.insert(hold, lease, call)
    }

    /// The last entry into a hold is gone, and its release is answered or in the background.
    pub(crate) fn hold_is_gone(&mut self) {
        self.holds -= 1;
    }

    /// Records whether the driver's last attempt to connect or send found the connection open.
    pub(crate) fn note_connection(&mut self, is_open: bool, now: Timestamp) {
        self.connection = if is_open {
            DriverConnection::Open
        } else {
            DriverConnection::Unknown { retry_from: now + RETRY_AFTER }
        };
    }

    pub(crate) fn note_roll_call(&mut self, call: RollCall, now: Timestamp) {
        self.roll_calls.add(call, self.holds, now);
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.holds == 0
            && self.attaching.is_empty()
            && self.releases.is_quiet()
            && self.waiters.is_quiet()
    }

    /// Leaves the release of a hold that ends at `now` to the driver, which batches it with others.
    /// Returns `false` if the caller must send it at once: other processes may be waiting, or the
    /// driver is not connected. In the latter case the driver connects for later releases.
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

    /// Asks the driver to connect, unless it is connected, is connecting or has just failed to.
    pub(crate) fn want_connection(&mut self, now: Timestamp) {
        if let DriverConnection::Unknown { retry_from } = self.connection
            && retry_from <= now
        {
            self.connection = DriverConnection::Wanted;
        }
    }

    /// When to connect again for the sake of roll calls. With a long lease the next renewal may be
    /// minutes away, and until then viewers would take this client for dead.
    pub(crate) fn listen_at(&self) -> Timestamp {
        match self.connection {
            DriverConnection::Unknown { retry_from }
                if self.answers_roll_calls && self.watchdog.next_due() != Timestamp::NEVER =>
            {
                retry_from.max(self.roll_calls.listen_at)
            }
            _ => Timestamp::NEVER,
        }
    }

    /// Has the driver connect if [`listen_at`](Self::listen_at) has come.
    pub(crate) fn keep_listening(&mut self, now: Timestamp) {
        if self.listen_at() <= now {
            self.roll_calls.listen_at = now + RETRY_AFTER;
            self.want_connection(now);
        }
    }

    pub(crate) fn next_due(&self) -> Timestamp {
        if self.connection == DriverConnection::Wanted || !self.roll_calls.is_empty() {
            return Timestamp::ZERO;
        }
        let due = self.waiters.next_due().min(self.watchdog.next_due());
        due.min(self.releases.next_due()).min(self.listen_at())
    }
}

/// If a hold's first renewal is due sooner than this, the driver connects at once: connecting takes
/// several round trips, and the lease may be too short for them.
const CONNECTS_WITHIN: Duration = Duration::from_secs(1);

/// If a hold's first renewal is due later than this, the driver also connects at once. Otherwise it
/// would miss roll calls and forced unlocks until then.
const LISTENS_WITHIN: Duration = Duration::from_secs(25);

/// The pause after a failure before the driver connects ahead of need again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
