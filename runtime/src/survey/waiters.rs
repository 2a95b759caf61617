//! Counts the callers that wait for a lock, from the store's queue and from what clients reported.
//!
//! The holders, the queue and the reports were read at different moments, between which a hot lock changes
//! hands many times. So a wait is not assumed to have gone on since its report. And if a client is shown with
//! other holds than it reported, its count is only a lower bound, without the callers that are shown as holders.

use std::collections::HashMap;
use std::sync::Arc;

use super::known::{Known, KnownLock};
use super::report::{Count, HolderReport, LockState, WaiterReport};
use super::source::Source;
use crate::backend::roll_call::report::ReportedWait;
use crate::client::LockOwner;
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
            let reported_holds = self.holds.get(&(key, client)).copied().unwrap_or_default();
            let holds = if client == own { own_holds } else { reported_holds };
            let shown = at_work(holders).filter(|it| client_of(it.as_str()) == client).count();
            let callers = wait.callers.saturating_sub(shown.saturating_sub(holds));
            let waiter = WaiterReport {
                instance: who(&wait.client).into_owned(),
                kind: None,
                callers: if shown == holds { Count::Exactly } else { Count::AtLeast }(callers),
                waited: Some(wait.waited),
                stands_by: wait.stands_by,
            };
            (client, waiter)
        });
        let mut waiters = in_order_of_queue(lock, reported.collect(), self.own);
        waiters.retain(|waiter| waiter.callers.known() > 0);
        waiters
    }

    /// Whether the permits of a read lock or semaphore have changed hands since the clients reported. Callers
    /// may then wait for the permits that their process has kept, without an entry in the store's queue.
    pub(super) fn may_lack_callers(&self, holders: &[HolderReport], key: &str) -> bool {
        let Some(waits) = self.known.waits.get(key) else { return false };
        let mut shown: HashMap<_, usize> = HashMap::new();
        for owner in at_work(holders).filter(|owner| !owner.kind().is_exclusive()) {
            *shown.entry(client_of(owner.as_str())).or_default() += 1;
        }
        shown.remove(&Some(self.own));
        shown.into_iter().any(|(client, shown)| match self.holds.get(&(key, client)) {
            Some(reported) => *reported != shown,
            None => waits.iter().any(|wait| client_of(&wait.client) == client),
        })
    }
}

/// The owners of those `holders` under which a caller works.
fn at_work(holders: &[HolderReport]) -> impl Iterator<Item = &LockOwner> {
    let is_idle = |state| matches!(state, LockState::Resting | LockState::Detached);
    holders.iter().filter(move |it| !is_idle(it.state)).map(|it| it.holder.owner())
}

/// The clients in the store's queue, followed by the `reported` ones that are not in it.
fn in_order_of_queue(
    lock: &KnownLock,
    mut reported: Vec<(Option<ClientId>, WaiterReport)>,
    own: ClientId,
) -> Vec<WaiterReport> {
    let mut waiters: Vec<WaiterReport> = Vec::new();
    // For each client, its place in `waiters` and the number of its entries.
    let mut places: HashMap<_, (usize, usize)> = HashMap::new();
    for (owner, _) in &lock.queue {
        let client = client_of(owner.as_str());
        // An owner of stored format 1 or 2 has no id for its client, so its name stands in.
        let identity = (client, who(owner.as_str()));
        if let Some((_, entries)) = places.get_mut(&identity) {
            *entries += 1;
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
        places.insert(identity, (waiters.len(), 1));
        waiters.push(WaiterReport { kind: Some(owner.kind()), ..waiter });
    }
    for (place, entries) in places.into_values() {
        if let Count::AtLeast(callers) = &mut waiters[place].callers {
            *callers = entries.max(*callers);
        }
    }
    waiters.extend(reported.into_iter().map(|(_, waiter)| waiter));
    waiters
}
