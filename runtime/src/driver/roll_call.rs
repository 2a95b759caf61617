//! What a client tells viewers about its holds and waiters.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::roll_call::report::{ReportedHold, ReportedTimeouts, ReportedWait, presence};
use crate::backend::roll_call::{Line, RollCall, Scope};
use crate::observe::by_name::Counts;
use crate::observe::name::Name;
use crate::state::ClientState;

/// Until it is dropped, tells viewers that this client waits for a key only to become the leader.
pub(crate) struct Standby<'a> {
    client: &'a ClientState,
    key: Arc<str>,
}

impl<'a> Standby<'a> {
    pub(crate) fn new(client: &'a ClientState, key: Arc<str>) -> Self {
        client.table().roll_calls.standby.push(Arc::clone(&key));
        Self { client, key }
    }
}

impl Drop for Standby<'_> {
    fn drop(&mut self) {
        self.client.table().roll_calls.standby.retain(|key| !Arc::ptr_eq(key, &self.key));
    }
}

/// The answer to a roll call. Empty if this client has nothing to do with those keys.
pub(super) fn answer(client: &ClientState, RollCall { scope, most, .. }: &RollCall) -> Vec<Line> {
    let mut lines = vec![presence(&client.instance.signature())];
    if *most == 0 {
        return lines;
    }
    lines.extend(reported_holds(client, scope, *most).iter().map(|(hold, _)| hold.line()));
    lines.extend(reported_waits(client, scope, *most).iter().map(ReportedWait::line));
    lines.extend(reported_timeouts(client, scope, *most).iter().map(ReportedTimeouts::line));
    if lines.len() == 1 { Vec::new() } else { lines }
}

/// The `most` oldest holds in `scope`, each with the time that it has left.
pub(crate) fn reported_holds(
    client: &ClientState,
    scope: &Scope,
    most: usize,
) -> Vec<(ReportedHold, Duration)> {
    let table = client.table();
    let leases = table.watchdog.tagged_leases().filter(|(.., lease)| scope.has(lease.key()));
    let mut leases: Vec<_> =
        leases.map(|(tag, lease)| (tag.name, tag.is_term, Arc::clone(lease))).collect();
    let names = table.stats.all().to_vec();
    drop(table);
    let now = client.now();
    leases.retain(|(.., lease)| lease.over_at(now).is_none());
    keep_oldest(&mut leases, most, |(.., lease)| now.since(lease.begun_at()));
    let reported = leases.into_iter().map(|(name, is_term, lease)| {
        // Locks without a name have nothing in common, so nothing is usual for them.
        let counts = Some(&names[name.index()]).filter(|counts| counts.name != Name::UNNAMED);
        let (comparable, age) = (counts.filter(|_| !is_term), now.since(lease.begun_at()));
        let hold = ReportedHold {
            key: Arc::clone(lease.key()),
            owner: Arc::clone(&lease.lock().owner),
            name: counts.map(|counts| (*counts.name).into()),
            age,
            usual: comparable.and_then(Counts::usual_hold),
            is_long: comparable.and_then(Counts::overlong_after).is_some_and(|long| age >= long),
            is_failing: lease.renewal_failure().is_some(),
            is_term,
        };
        (hold, lease.remaining())
    });
    reported.collect()
}

/// The `most` longest waits in `scope`.
pub(crate) fn reported_waits(
    client: &ClientState,
    scope: &Scope,
    most: usize,
) -> Vec<ReportedWait> {
    let (signature, now) = (client.instance.signature(), client.now());
    let mut awaited = client.table().waiters.awaited();
    awaited.retain(|(key, ..)| scope.has(key));
    awaited.sort_unstable();
    let standby = client.table().roll_calls.standby.clone();
    let reported = awaited.into_iter().map(|(key, callers, since)| ReportedWait {
        stands_by: standby.contains(&key),
        key,
        client: Arc::clone(&signature),
        callers,
        waited: now.since(since),
    });
    let mut waits = reported.collect();
    keep_oldest(&mut waits, most, |wait: &ReportedWait| wait.waited);
    waits
}

/// The `most` longest series of timeouts in `scope`. A single timeout is no series.
pub(crate) fn reported_timeouts(
    client: &ClientState,
    scope: &Scope,
    most: usize,
) -> Vec<ReportedTimeouts> {
    let table = client.table();
    let current = table.stats.timeouts.current(client.now());
    let current = current.filter(|(key, series)| scope.has(key) && !series.length().is_zero());
    let reported = current.map(|(key, series)| ReportedTimeouts {
        key: Arc::clone(key),
        holder: Arc::clone(&series.holder),
        length: series.length(),
    });
    let mut timeouts = reported.collect();
    keep_oldest(&mut timeouts, most, |timeouts: &ReportedTimeouts| timeouts.length);
    timeouts
}

/// Keeps the `most` oldest of `items`, in no order.
fn keep_oldest<T>(items: &mut Vec<T>, most: usize, age: impl Fn(&T) -> Duration) {
    if items.len() > most {
        items.select_nth_unstable_by_key(most, |item| Reverse(age(item)));
        items.truncate(most);
    }
}
