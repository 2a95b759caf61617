//! Finds out what the driver does in one turn of its loop.

use std::sync::Arc;
use std::time::Duration;

use super::core::Core;
use super::state::{DriverConnection, DriverLocation, Phase};
use super::watchdog::{EndedHold, HoldId, OverlongHold};
use crate::backend::HoldsEnd;
use crate::backend::roll_call::RollCall;
use crate::protocol::releases::{DueRelease, Release};
use crate::protocol::waiters::{Command, Wakers};
use crate::util::clock::Timestamp;

/// The work for one turn of the driver's loop.
#[derive(Debug)]
pub(super) struct DriverTurn {
    /// Holds that were lost, to be logged.
    pub(super) ended: Vec<EndedHold>,
    /// Holds that last for far too long, to be logged.
    pub(super) overlong: Vec<OverlongHold>,
    /// Holds to renew, with their keys.
    pub(super) renewals: Vec<(HoldId, Arc<str>)>,
    pub(super) commands: Vec<Command>,
    pub(super) releases: Vec<DueRelease>,
    pub(super) roll_calls: Vec<RollCall>,
    /// Whether to open the driver's channel ahead of need.
    pub(super) connect: bool,
    pub(super) wakers: Option<Wakers>,
    pub(super) sleep_until: Timestamp,
    /// Whether the driver ends.
    pub(super) done: bool,
}

impl Core {
    /// Collects the work that is due for the driver at `location`. `idle` means that it has no jobs
    /// running.
    pub(super) fn turn(&self, location: DriverLocation, idle: bool) -> DriverTurn {
        let mut state = self.lock();
        let now = self.now();
        let mut turn = DriverTurn {
            ended: Vec::new(),
            overlong: Vec::new(),
            renewals: Vec::new(),
            commands: Vec::new(),
            releases: Vec::new(),
            roll_calls: state.roll_calls.take(),
            connect: false,
            wakers: None,
            sleep_until: Timestamp::NEVER,
            done: false,
        };
        let state = &mut *state;
        state.watchdog.step(now, &mut turn.renewals, &mut turn.ended, &mut turn.overlong);
        for EndedHold { lock, granted, .. } in &turn.ended {
            state.waiters.hold_ended(lock);
            if self.capabilities.holds_end != HoldsEnd::WithLease {
                // The lock will not expire in this store, and the holder may keep its guard for
                // ever.
                let release = Release::of_grant(lock.clone(), *granted, now);
                state.releases.add_later(release, now + STOPPED_WITHIN);
            }
        }
        let mut commands = Vec::new();
        state.waiters.step(now, &mut commands);
        turn.wakers = state.waiters.take_wakers();
        for command in commands {
            match command {
                // Added under the same mutex, so that a caller that finds this owner in the store
                // also finds its release in `releases`.
                Command::GiveUp { lock, lease, leftovers } => {
                    if let Some(release) = Release::of_leftovers(lock, lease, leftovers, now) {
                        state.releases.add(release);
                    }
                }
                asked => turn.commands.push(asked),
            }
        }
        state.keep_listening(now);
        turn.connect = state.connection == DriverConnection::Wanted;
        if turn.connect {
            state.connection = DriverConnection::Opening;
        }
        state.releases.step(now, &mut turn.releases);
        let next = state.next_due();
        let ends = match location {
            DriverLocation::OwnThread => state.phase != Phase::Open && state.blocked == 0,
            DriverLocation::Runtime(_) => true,
        };
        turn.done = ends && idle && turn.is_empty() && next == Timestamp::NEVER;
        if turn.done {
            self.remove_driver(state, location);
        }
        // Keep an earlier planned wake-up: one needless turn is cheaper than being woken by each
        // new hold that is due before `next`. (A driver on a user's runtime exits instead.)
        let planned = Some(state.sleeps_until).filter(|planned| !ends && *planned > now);
        state.sleeps_until = planned.map_or(next, |planned| planned.min(next));
        turn.sleep_until = state.sleeps_until;
        if state.phase != Phase::Open {
            // The last contender may have been given up.
            self.quiet.notify_waiters();
        }
        turn
    }
}

/// The time for a cancellable body to be dropped after its hold is lost. The default lease leaves
/// the same margin.
const STOPPED_WITHIN: Duration = Duration::from_millis(100);

impl DriverTurn {
    fn is_empty(&self) -> bool {
        let asks_nothing = self.renewals.is_empty() && self.commands.is_empty();
        asks_nothing && self.releases.is_empty() && !self.connect
    }
}
