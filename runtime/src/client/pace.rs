//! Throttles a repeated listing of locks, so that it does not slow down the store.
//!
//! Redis has no index of locks, so a listing scans all keys: a few seconds of server time per
//! million. The scan therefore slows down on a busy server. Meanwhile a "roll call" asks the
//! clients which locks they know of.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::backend::roll_call::report::Reports;
use crate::backend::roll_call::{RollCall, RollCallChannel, Scope, Traffic};
use crate::backend::{AdminChannel, Holder, StoreResult};
use crate::state::ClientState;
use crate::util::clock::Timestamp;

/// Who lists the locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Lister {
    /// A program that pages through them. The others make roll calls of their own.
    #[default]
    Pages,
    Monitor,
    /// Somebody waits for the end of this one listing.
    Person,
}

#[derive(Debug, Default)]
pub(super) struct ScanThrottle {
    lister: Lister,
    /// When the next page is due.
    page_at: Timestamp,
    /// When to next sample the traffic and advance the roll call. `None` before the first page.
    tick_at: Option<Timestamp>,
    /// The last traffic sample, and its time.
    traffic: Option<(Traffic, Timestamp)>,
    is_busy: bool,
    /// The roll call whose answers are coming in.
    roll: Option<String>,
}

type Locks = Vec<(Arc<str>, Vec<Holder>)>;

impl ScanThrottle {
    pub(super) fn new(lister: Lister) -> Self {
        Self { lister, ..Self::default() }
    }

    /// Waits until the next page is due. Returns any locks from the roll call, to be listed before
    /// that page, which begins at `position`.
    pub(super) async fn wait(
        &mut self,
        state: &ClientState,
        admin: &dyn AdminChannel,
        prefix: &Arc<str>,
        position: &str,
    ) -> Locks {
        sleep(self.page_at.since(state.now())).await;
        let is_due = self.tick_at.is_some_and(|at| state.now() >= at);
        let Some(roll_call) = admin.roll_call().filter(|_| is_due) else { return Vec::new() };
        self.note_traffic(roll_call.traffic(position).await.ok(), state.now());
        // Errors are ignored: the scan finds the same locks later, and reports store failures.
        let named = match self.lister {
            Lister::Pages => self.ask_clients(admin, roll_call, prefix).await.unwrap_or_default(),
            _ => Vec::new(),
        };
        self.tick_at = Some(state.now() + TICK);
        named
    }

    /// Schedules the next page, after a page arrived at `now`.
    pub(super) fn note_page(&mut self, took: Duration, now: Timestamp) {
        let share = if self.lister == Lister::Person { BUSY_SHARE_OF_PERSON } else { BUSY_SHARE };
        let pause = if self.is_busy { (took * share).min(LONGEST_PAUSE) } else { Duration::ZERO };
        self.page_at = now + pause.max(took).max(PAGE_EVERY.saturating_sub(took));
        self.tick_at.get_or_insert(now + TICK / 4);
    }

    /// Updates `is_busy`. A server that reports no `traffic` is assumed to be busy.
    fn note_traffic(&mut self, traffic: Option<Traffic>, now: Timestamp) {
        let Some(traffic) = traffic else {
            self.is_busy = true;
            return;
        };
        if let Some((before, at)) = self.traffic.replace((traffic.clone(), now))
            && before.server == traffic.server
        {
            let requests = traffic.requests.saturating_sub(before.requests);
            self.is_busy = requests as f64 > BUSY_FROM * now.since(at).as_secs_f64();
        }
    }

    /// Starts a roll call, or reads the replies to the last one and inspects the oldest keys in them.
    async fn ask_clients(
        &mut self,
        admin: &dyn AdminChannel,
        roll_call: &dyn RollCallChannel,
        prefix: &Arc<str>,
    ) -> StoreResult<Locks> {
        let mut locks = Vec::new();
        let Some(id) = self.roll.take() else {
            let call = RollCall::new(Scope::Under(Arc::clone(prefix)), OLDEST);
            roll_call.call(&call).await?;
            self.roll = Some(call.id);
            return Ok(locks);
        };
        // Each client adds a line that names no key.
        let Reports { holds, waits, .. } =
            Reports::read(&roll_call.answers(&id, 10 * OLDEST).await?);
        let holds = holds.into_iter().map(|hold| (Reverse(hold.age), hold.key));
        let waits = waits.into_iter().map(|wait| (Reverse(wait.waited), wait.key));
        let by_age: BTreeSet<_> = holds.chain(waits).collect();
        let keys: BTreeSet<_> = by_age.into_iter().take(OLDEST).map(|(_, key)| key).collect();
        let looks = join_all(keys.iter().map(|key| admin.look(key, HOLDERS_IN_PAGE)));
        for (key, seen) in keys.iter().zip(looks.await) {
            // Like the scan, skip keys that this user may not read.
            if let Ok(seen) = seen
                && key.starts_with(&**prefix)
            {
                locks.push((Arc::clone(key), seen.holders));
            }
        }
        Ok(locks)
    }
}

/// How many holders of one lock a page has at most.
pub(crate) const HOLDERS_IN_PAGE: usize = 100;
/// How many keys of a roll call are listed.
const OLDEST: usize = 100;
/// The shortest interval between pages. A million keys are 670 pages, which take half a minute.
/// Four viewers ask a hundred times a second at most.
const PAGE_EVERY: Duration = Duration::from_millis(40);
/// Requests per second above which a server is busy. Four viewers at full speed cause two thirds of
/// this.
const BUSY_FROM: f64 = 1500.0;
/// On a busy server, the pause is this multiple of the time that the last page took.
const BUSY_SHARE: u32 = 100;
const BUSY_SHARE_OF_PERSON: u32 = 9;
/// Caps the pause: a slower page is mostly network latency, which costs the server nothing.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_follows_the_traffic_of_the_part_that_is_listed() {
        let (mut pace, mut now) = (ScanThrottle::default(), Timestamp::ZERO);
        for (part, count, pause_ms) in [
            ("a", Some(50_000), 35),
            ("a", Some(60_000), 500),
            ("a", Some(60_100), 35),
            ("b", Some(900_000), 35),
            ("b", None, 500),
        ] {
            now = now + TICK;
            pace.note_traffic(count.map(|requests| Traffic { server: part.into(), requests }), now);
            pace.note_page(Duration::from_millis(5), now);
            assert_eq!(pace.page_at.since(now).as_millis(), pause_ms, "{part} {count:?}");
        }
    }
}
