//! Redis under Sentinel and as a cluster: planned and forced failovers, and slots that move.
//!
//! If the workers wait for all replicas, no fault here may lead to a second holder. They reach the
//! servers at the addresses that these announce, and so have no proxies.

use std::cell::Cell;

use testkit::{Cluster, Migration, Plan, SentinelSetup};

use crate::fault::{Fault, Kind};
use crate::work;

/// A primary, two replicas and three sentinels.
#[derive(Debug)]
pub(crate) struct UnderSentinel {
    pub(crate) setup: SentinelSetup,
    /// The port of the primary that the latest fault has hit.
    former: Cell<u16>,
}

/// Three primaries with a replica each.
#[derive(Debug)]
pub(crate) struct Clustered {
    pub(crate) cluster: Cluster,
    /// The primary that the latest fault has hit.
    former: Cell<usize>,
}

impl UnderSentinel {
    pub(crate) fn start() -> Self {
        Self { setup: SentinelSetup::start(), former: Cell::default() }
    }

    pub(crate) fn begin(&self, fault: &Fault) {
        self.former.set(match fault.kind {
            Kind::Failover => self.setup.order_failover(),
            Kind::KillServer => self.setup.kill_master(),
            kind => unreachable!("the profile has no {kind:?}"),
        });
    }

    /// Returns once the former primary is a replica. If it came back sooner, it would be an empty
    /// primary.
    pub(crate) fn end(&self) {
        self.setup.wait_for_master(Some(self.former.get()));
        self.setup.heal();
    }
}

impl Clustered {
    pub(crate) fn start() -> Self {
        let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
        Self { cluster, former: Cell::default() }
    }

    /// The fault hits the primary that serves its key.
    pub(crate) fn begin(&self, fault: &Fault) {
        let primary = self.cluster.serving(work::key(fault.key).as_str());
        self.former.set(primary);
        match fault.kind {
            Kind::Failover => self.cluster.depose(primary),
            Kind::ForcedFailover => self.cluster.depose_by_force(primary),
            Kind::KillServer => self.cluster.kill_primary(primary),
            Kind::MoveSlot => {
                let migration = self.migration(fault);
                // Otherwise only new keys are on the other node.
                if fault.form.is_multiple_of(2) {
                    migration.move_keys();
                }
            }
            kind => unreachable!("the profile has no {kind:?}"),
        }
    }

    /// Returns once the slot has moved, or the former primary is a replica.
    pub(crate) fn end(&self, fault: &Fault) {
        match fault.kind {
            Kind::KillServer => self.cluster.revive(self.former.get()),
            Kind::MoveSlot => self.migration(fault).finish(),
            _ => self.cluster.wait_for_replica(self.former.get()),
        }
    }

    /// Begins or resumes the move of the key's slot to the next shard.
    fn migration(&self, fault: &Fault) -> Migration<'_> {
        let from = self.former.get();
        let to = self.cluster.primary_of((from + 1) % self.cluster.primaries().len());
        self.cluster.begin_to_move(work::key(fault.key).as_str(), from, to)
    }
}
