//! Counts the callers that wait for a lock, from the store's queue and from what clients reported.
//!
//! The holders, the queue and the reports were read at different moments, between which a hot lock changes
//! hands many times. So a caller must not count as a waiter if it is shown as the holder, and a wait is not
//! assumed to have gone on since its report.

use std::collections::HashMap;
use std::sync::Arc;

use super::known::{Known, KnownLock};
use super::report::{Count, HolderReport, LockState, WaiterReport};
use super::source::Source;
use crate::backend::roll_call::report::ReportedWait;
use crate::util::instance::who;
use crate::util::owner_id::{ClientId, client_of};

/// The waits of all clients.
pub(super) struct Waits<'a> {
    known: &'a Known,
    own: ClientId,
    own_waits: HashMap<Arc<str>, ReportedWait>,
    /// How many holds a client reported for an awaited key, in the same answer as its waits.
    holds: HashMap<(&'a str, Option<ClientId>), usize>,
}

impl<'a> Waits<'a> {
    pub(super) fn new(known: &'a Known, source: &Source) -> Self {
        let own_waits = source.own_waits().into_iter().map(|wait| (Arc::clone(&wait.key), wait));
        let mut holds = HashMap::new();
        for hold in known.holds.values().filter(|hold| known.waits.contains_key(&hold.key)) {
            *holds.entry((&*hold.key, client_of(&hold.owner))).or_default() += 1;
        }
        Self { known, own: source.own_client(), own_waits: own_waits.collect(), holds }
    }

    /// One entry for each client whose callers wait for `key` beside these `holders`. The survey's own
    /// client has `own_holds` of it.
    pub(super) fn beside(
        &self,
        holders: &[HolderReport],
        key: &str,
        lock: &KnownLock,
        own_holds: usize,
    ) -> Vec<WaiterReport> {
        let own = Some(self.own);
        let others = self.known.waits.get(key).into_iter().flatten();
        let others = others.filter(|wait| client_of(&wait.client) != own);
        let reported = others.chain(self.own_waits.get(key)).map(|wait| {
            let client = client_of(&wait.client);
            let holds = match self.holds.get(&(key, client)) {
                _ if client == own => own_holds,
                // An answer that was cut does not say how many they were.
                _ if self.known.are_answers_cut => usize::MAX,
                holds => holds.copied().unwrap_or_default(),
            };
            let is_its = |report: &&HolderReport| {
                !matches!(report.state, LockState::Resting | LockState::Detached)
                    && client_of(report.holder.owner().as_str()) == client
            };
            let shown_as_holders = holders.iter().filter(is_its).count().saturating_sub(holds);
            let waiter = WaiterReport {
                instance: who(&wait.client).into_owned(),
                kind: None,
                callers: Count::Exactly(wait.callers.saturating_sub(shown_as_holders)),
                waited: Some(wait.waited),
                stands_by: wait.stands_by,
            };
            (client, waiter)
        });
        let mut waiters = in_order_of_queue(lock, reported.collect(), self.own);
        waiters.retain(|waiter| waiter.callers != Count::Exactly(0));
        waiters
    }
}

/// The clients in the store's queue, followed by the `reported` ones that are not in it.
fn in_order_of_queue(
    lock: &KnownLock,
    mut reported: Vec<(Option<ClientId>, WaiterReport)>,
    own: ClientId,
) -> Vec<WaiterReport> {
    let mut waiters: Vec<WaiterReport> = Vec::new();
    let mut places = HashMap::new();
    for (owner, _) in &lock.queue {
        let client = client_of(owner.as_str());
        // An owner of stored format 1 or 2 has no id for its client, so its name stands in.
        let identity = (client, who(owner.as_str()));
        if let Some(&place) = places.get(&identity) {
            let waiter: &mut WaiterReport = &mut waiters[place];
            if let Count::AtLeast(entries) = &mut waiter.callers {
                *entries += 1;
            }
            continue;
        }
        let its_own = reported.iter().position(|(sender, _)| client.is_some() && *sender == client);
        let waiter = match its_own.map(|at| reported.remove(at)) {
            Some((_, waiter)) => waiter,
            // Our callers have left since the look.
            None if client == Some(own) => continue,
            None => WaiterReport {
                instance: identity.1.to_string(),
                kind: None,
                callers: Count::AtLeast(1),
                waited: None,
                stands_by: false,
            },
        };
        places.insert(identity, waiters.len());
        waiters.push(WaiterReport { kind: Some(owner.kind()), ..waiter });
    }
    waiters.extend(reported.into_iter().map(|(_, waiter)| waiter));
    waiters
}
