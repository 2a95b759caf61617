//! Builds the rows of the page from the client's own state and the search results.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::answer::{Age, Answer, FailureRow, LockRow};
use super::found::{Found, finite};
use super::search::Search;
use crate::client::LockClient;
use crate::observe::name::Name;
use crate::observe::recent::{Cause, Failure};
use crate::protocol::hold::End;
use crate::util::clock::Timestamp;
use crate::util::instance::{instance_of, limit_of};

/// A viewer's filter and sort order.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    /// The text to find in a key, a name or an owner, ignoring case. It must be in lower case. An
    /// empty text matches everything.
    pub(super) text: String,
    pub(super) order: Order,
}

/// Which locks come first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    Oldest,
    LeastLeft,
    MostWaiters,
    Key,
}

impl Wanted {
    fn is_in(&self, text: &str) -> bool {
        self.text.is_empty() || text.to_lowercase().contains(&self.text)
    }
}

/// Builds the data for one viewer, and keeps the search running.
pub(super) fn answer(search: &Arc<Search>, wanted: &Wanted, allows_unlock: bool) -> Answer {
    search.view();
    let client = &search.client;
    let lacks_admin = client.lacks_admin();
    let now = client.now();
    let mut progress = search.progress();
    let mut rows = rows(client, &progress.found, now);
    let total = count_keys(&rows);
    rows.retain(|row| {
        let name = row.name.as_deref().unwrap_or_default();
        wanted.is_in(&row.key) || wanted.is_in(&row.owner) || wanted.is_in(name)
    });
    let matching = count_keys(&rows);
    let waiting_by_key: HashMap<&str, usize> =
        rows.iter().map(|row| (&*row.key, row.waiters)).collect();
    let waiting = waiting_by_key.into_values().sum();
    sort(&mut rows, wanted.order);
    rows.truncate(SHOWN);
    progress.note_viewed(rows.iter().map(|row| Arc::clone(&row.key)), now);
    Answer {
        instance: client.instance().to_owned(),
        is_complete: progress.is_complete || lacks_admin.is_some(),
        trouble: progress.trouble.clone(),
        note: note(lacks_admin, progress.found.is_cut, allows_unlock),
        can_unlock: allows_unlock && lacks_admin.is_none(),
        total,
        matching,
        waiting,
        locks: rows,
        failures: failures(client, wanted),
    }
}

/// A row for each holder of each lock.
fn rows(client: &LockClient, found: &Found, now: Timestamp) -> Vec<LockRow> {
    let callers: HashMap<Arc<str>, usize> = client.awaited().collect();
    let waiters = |key: &str| {
        let callers = callers.get(key).copied().unwrap_or_default();
        found.get(key).map_or(callers, |lock| lock.waiters(callers))
    };
    let (leases, has_leases) = (client.leases(), client.has_leases());
    let mut ours = HashSet::with_capacity(leases.len());
    let mut rows = Vec::with_capacity(leases.len());
    for (name, lease) in &leases {
        let (key, owner) = (lease.key(), &lease.lock().owner);
        ours.insert((&**key, &**owner));
        let left = finite(lease.remaining()).filter(|_| has_leases);
        let holders = found.get(key).map_or(&[][..], |lock| &lock.holders);
        let seen = holders.iter().find(|holder| holder.owner == *owner);
        rows.push(LockRow {
            key: Arc::clone(key),
            name: (*name != Name::UNNAMED).then(|| name.to_string()),
            owner: Arc::clone(owner),
            limit: limit_of(owner),
            is_here: true,
            age: Age::Exactly(lease.age()),
            lease: left.max(seen.and_then(|holder| holder.lease)),
            left,
            waiters: waiters(key),
        });
    }
    for (key, lock) in found.locks() {
        for holder in &lock.holders {
            // This client's holds were either listed above or have ended.
            if holder.was_ours || ours.contains(&(&**key, &*holder.owner)) {
                continue;
            }
            rows.push(LockRow {
                key: Arc::clone(key),
                name: None,
                owner: Arc::clone(&holder.owner),
                limit: limit_of(&holder.owner),
                is_here: false,
                age: Age::AtLeast(now.since(holder.first_seen_at)),
                lease: holder.lease,
                left: holder.left(now),
                waiters: waiters(key),
            });
        }
    }
    rows
}

fn count_keys(rows: &[LockRow]) -> usize {
    rows.iter().map(|row| &*row.key).collect::<HashSet<_>>().len()
}

fn sort(rows: &mut [LockRow], order: Order) {
    let by_key = |one: &LockRow, other: &LockRow| {
        one.key.cmp(&other.key).then_with(|| one.owner.cmp(&other.owner))
    };
    rows.sort_unstable_by(|one, other| {
        let first = match order {
            Order::Oldest => other.age.duration().cmp(&one.age.duration()),
            // A lock that never expires comes last.
            Order::LeastLeft => {
                (one.left.is_none(), one.left).cmp(&(other.left.is_none(), other.left))
            }
            Order::MostWaiters => Reverse(one.waiters).cmp(&Reverse(other.waiters)),
            Order::Key => std::cmp::Ordering::Equal,
        };
        first.then_with(|| by_key(one, other))
    });
}

fn note(lacks_admin: Option<&str>, is_cut: bool, allows_unlock: bool) -> Option<String> {
    match lacks_admin {
        Some(reason) if allows_unlock => Some(format!(
            "Only the locks of this process and what it waits for are shown, and none can be taken away: {reason}."
        )),
        Some(reason) => Some(format!(
            "Only the locks of this process and what it waits for are shown: {reason}."
        )),
        None if is_cut => {
            Some("The store has more locks than are listed here: use the command distlock.".into())
        }
        None => None,
    }
}

fn failures(client: &LockClient, wanted: &Wanted) -> Vec<FailureRow> {
    let failures = client.failures().into_iter();
    failures
        .filter(|(failure, _)| wanted.is_in(&failure.key))
        .map(|(Failure { key, cause, times, .. }, ago)| {
            let (kind, reason) = describe(&cause);
            FailureRow { kind, key, reason, times, ago }
        })
        .collect()
}

fn describe(cause: &Cause) -> (&'static str, String) {
    match cause {
        Cause::Lost(End::Expired) => ("lost", "no renewal was confirmed in time".into()),
        Cause::Lost(End::Limit) => ("lost", "it was held for max_hold".into()),
        Cause::Lost(End::ShutDown) => ("lost", "the client was shut down".into()),
        Cause::Lost(End::Taken) => ("lost", "the store says that it is not ours".into()),
        Cause::TimedOut { waited, holder } => {
            let holder = holder.as_deref().map(|owner| instance_of(owner).unwrap_or(owner));
            let holder = holder.map(|holder| format!(", held by {holder}")).unwrap_or_default();
            ("timeout", format!("waited {waited:.1?}{holder}"))
        }
    }
}

/// The maximum number of rows sent to a viewer, who can filter to find the others.
const SHOWN: usize = 500;
