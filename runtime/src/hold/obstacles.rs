//! What has stood in a caller's way. Only a rival makes its refusal busy.

use std::sync::Arc;

use super::refusal::ends_with_own_hold;
use crate::protocol::waiters::ContentionReport;
use crate::state::{ClientState, LockTable};
use crate::util::clock::Timestamp;

/// What a caller has met on its way to one key.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// Owners that this client has given up: the store may have them, but nobody works under them.
    /// A frozen server may execute their requests long after their releases are forgotten.
    leftovers: Vec<Arc<str>>,
    /// Whether a try has found another holder, or other callers of this process were there first.
    pub(super) has_rival: bool,
    /// When the caller last got its turn behind a rival.
    pub(super) served_at: Option<Timestamp>,
}

impl Obstacles {
    pub(super) fn add_leftover(&mut self, owner: &Arc<str>) {
        if self.leftovers.len() == MOST_LEFTOVERS {
            // In a long outage, only the first and the last requests can reach the store.
            self.leftovers.remove(MOST_LEFTOVERS / 2);
        }
        self.leftovers.push(Arc::clone(owner));
    }

    pub(super) fn is_leftover(&self, owner: &Arc<str>) -> bool {
        self.leftovers.contains(owner)
    }

    /// Takes the holder out of the `report` of a waiter that has only been behind a leftover.
    pub(super) fn correct(
        &self,
        report: &mut ContentionReport,
        client: &ClientState,
        table: &LockTable,
    ) {
        let is_leftover = |owner: &Arc<str>| {
            self.is_leftover(owner)
                || ends_with_own_hold(client, owner)
                || table.releases.gives_up(owner)
        };
        if !self.has_rival && !report.is_held && report.owner.as_ref().is_some_and(is_leftover) {
            (report.owner, report.expected_end) = (None, None);
        }
    }
}

const MOST_LEFTOVERS: usize = 32;
