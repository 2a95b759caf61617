//! Makes an overview: gathers the evidence on each lock for its [verdict](super::lock_verdict), and adds the jobs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use super::health::health;
use super::jobs::Jobs;
use super::known::{Known, KnownLock};
use super::known_holder::KnownHolder;
use super::lock_verdict::{Evidence, Reported, judge};
use super::overview::Overview;
use super::report::LockReport;
use super::source::Source;
use crate::backend::roll_call::Scope;
use crate::util::clock::Timestamp;
use crate::util::owner_id::client_of;

/// Whether [`Overview::locks`] includes the marks of jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listing {
    WithMarks,
    /// For the page, which shows none. There can be far more marks than locks.
    #[cfg_attr(not(feature = "page"), expect(dead_code))]
    WithoutMarks,
}

/// The locks are in no order.
pub(super) fn overview(known: &Known, source: &Source, listing: Listing) -> Overview {
    let now = source.now();
    let health = health(known, source.can_list(), now);
    // Stale times stand still.
    let now = health.trouble.as_ref().map_or(now, |trouble| now - trouble.stale_for);
    let searched_at = known.searched_at.filter(|_| health.is_complete && !known.is_truncated());
    let jobs = Jobs::new(known, now);
    let (mut locks, marks) = (locks(known, source, now), jobs.unnoted_keys());
    locks.retain(|lock| !marks.contains(&*lock.key));
    let reports = jobs.report(&mut locks, source, searched_at);
    if listing == Listing::WithMarks {
        locks.extend(jobs.report_marks(source));
    }
    Overview { locks, jobs: reports, ..health }
}

fn locks(known: &Known, source: &Source, now: Timestamp) -> Vec<LockReport> {
    let (reported, own) = (reported(known, source, now), source.own_client());
    let hides_resting = !source.can_list() && matches!(source.scope, Scope::Only(_));
    let (unlisted, nothing) = (KnownLock::default(), Reported::default());
    let only_reported = reported.keys().filter(|key| !known.locks.contains_key(*key));
    let locks = known.locks.iter().chain(only_reported.map(|key| (key, &unlisted)));
    let reports = locks.filter_map(|(key, lock)| {
        let (reported, doubted_before) =
            (reported.get(key).unwrap_or(&nothing), known.doubted_before);
        judge(&Evidence { key, lock, reported, own, doubted_before, hides_resting, now })
    });
    reports.collect()
}

/// What the clients say of each key. The survey's own client is read directly, since it knows of a change sooner
/// than the store. Its holds count unless a look has shown that the store lost them.
fn reported(known: &Known, source: &Source, now: Timestamp) -> HashMap<Arc<str>, Reported> {
    let (reports, own) = (&known.answers.reports, Some(source.own_client()));
    let mut by_key: HashMap<_, Reported> = HashMap::new();
    let (asked_at, holds) = (source.now(), source.own_holds());
    let during = asked_at..=source.now();
    for (hold, remaining) in holds {
        let stored = known.locks.get(&hold.key).map_or(&[][..], |lock| &lock.holders);
        let stored = stored.iter().find(|seen| seen.owner == hold.owner).cloned();
        let mut seen =
            stored.unwrap_or_else(|| KnownHolder::new(Arc::clone(&hold.owner), remaining, now));
        seen.note_remaining(remaining, now);
        let reported = by_key.entry(Arc::clone(&hold.key)).or_default();
        let is_lost = source.can_list() && known.is_lost(&hold, &during);
        seen.note_report(hold, now);
        if is_lost { &mut reported.unstored } else { &mut reported.ours }.push(seen);
    }
    for hold in known.unstored.values().filter(|hold| client_of(&hold.owner) != own) {
        let mut seen = KnownHolder::new(Arc::clone(&hold.owner), Duration::ZERO, now);
        seen.note_report(hold.clone(), known.answers.called_at);
        by_key.entry(Arc::clone(&hold.key)).or_default().unstored.push(seen);
    }
    let awaited: HashSet<_> = reports.waits.iter().map(|wait| &wait.key).collect();
    for hold in reports.holds.iter().filter(|hold| awaited.contains(&hold.key)) {
        let holds = &mut by_key.entry(Arc::clone(&hold.key)).or_default().holds;
        *holds.entry(client_of(&hold.owner)).or_default() += 1;
    }
    let waits = reports.waits.iter().filter(|wait| client_of(&wait.client) != own);
    for wait in waits.cloned().chain(source.own_waits()) {
        by_key.entry(Arc::clone(&wait.key)).or_default().waits.push(wait);
    }
    for timeouts in reports.timeouts.iter().cloned().chain(source.own_timeouts()) {
        by_key.entry(Arc::clone(&timeouts.key)).or_default().timeouts.push(timeouts);
    }
    by_key
}
