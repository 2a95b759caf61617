//! The pace of a list that is shown again and again, and must be in nobody's way.
//!
//! Redis has no list of locks: a search reads all of its keys, some seconds of the server's time for a million. So
//! a search goes slowly where the server has other work, and meanwhile asks the clients which locks they know of.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use uuid::Uuid;

use crate::backend::{AdminChannel, Holder, ROLL_LENGTH, RollStep, StoreResult};
use crate::driver::Core;
use crate::util::clock::Timestamp;
use crate::util::join::all;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// When the next page is due.
    page_at: Timestamp,
    /// When to look at the traffic next, and to go on with the roll call. `None` before the first page.
    tick_at: Option<Timestamp>,
    /// The last count of requests: of which part of the store, and when.
    traffic: Option<(Arc<str>, u64, Timestamp)>,
    is_busy: bool,
    /// The roll call whose answers are coming in.
    roll: Option<String>,
}

type Locks = Vec<(Arc<str>, Vec<Holder>)>;

impl Pace {
    /// Waits until the next page is due. Returns the locks that clients have named, which come first. `part` is where
    /// the list stands.
    pub(super) async fn wait(
        &mut self,
        core: &Core,
        admin: &dyn AdminChannel,
        prefix: &str,
        part: &Arc<str>,
    ) -> Locks {
        sleep(self.page_at.since(core.now())).await;
        if self.tick_at.is_none_or(|at| core.now() < at) {
            return Vec::new();
        }
        self.note_traffic(part, admin.traffic(part).await.ok(), core.now());
        // A roll call only finds sooner what the search finds, which also tells of a store in trouble.
        let named = self.go_on_with_roll(admin, prefix).await.unwrap_or_default();
        self.tick_at = Some(core.now() + TICK);
        named
    }

    /// A page came at `now`.
    pub(super) fn note_page(&mut self, took: Duration, now: Timestamp) {
        let pause =
            if self.is_busy { (took * BUSY_SHARE).min(LONGEST_PAUSE) } else { Duration::ZERO };
        self.page_at = now + pause.max(took).max(PAGE_EVERY.saturating_sub(took));
        self.tick_at.get_or_insert(now + TICK / 4);
    }

    /// A server that does not tell its `count` is taken for busy.
    fn note_traffic(&mut self, part: &Arc<str>, count: Option<u64>, now: Timestamp) {
        let Some(count) = count else {
            self.is_busy = true;
            return;
        };
        if let Some((known, before, at)) = self.traffic.replace((Arc::clone(part), count, now))
            && known == *part
        {
            self.is_busy =
                count.saturating_sub(before) as f64 > BUSY_FROM * now.since(at).as_secs_f64();
        }
    }

    /// Calls the roll, or reads the answers to the last call and asks the store about each.
    async fn go_on_with_roll(
        &mut self,
        admin: &dyn AdminChannel,
        prefix: &str,
    ) -> StoreResult<Locks> {
        let mut locks = Vec::new();
        let Some(id) = self.roll.take() else {
            let id = Uuid::new_v4().simple().to_string();
            admin.roll(&id, RollStep::Call { prefix }).await?;
            self.roll = Some(id);
            return Ok(locks);
        };
        let keys = admin.roll(&id, RollStep::Read).await?;
        let mut looks = Vec::new();
        for key in &keys {
            looks.push(admin.look(key, ROLL_LENGTH));
        }
        for (key, seen) in keys.iter().zip(all(looks).await) {
            // As in a search, a key is left out that this user may not read.
            if let Ok(seen) = seen
                && key.starts_with(prefix)
            {
                locks.push((Arc::clone(key), seen.holders));
            }
        }
        Ok(locks)
    }
}

/// A million keys are 670 pages, which take half a minute. Four viewers ask a hundred times a second at most.
const PAGE_EVERY: Duration = Duration::from_millis(40);
/// Requests a second. Four viewers at full speed make two thirds of that.
const BUSY_FROM: f64 = 1500.0;
/// A busy server has so many times as long for others as a page took.
const BUSY_SHARE: u32 = 100;
/// A page that takes longer has mostly been on its way, which costs the server nothing.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_follows_the_traffic_of_the_part_that_is_listed() {
        let (mut pace, mut now) = (Pace::default(), Timestamp::ZERO);
        for (part, count, pause_ms) in [
            ("a", Some(50_000), 35),
            ("a", Some(60_000), 500),
            ("a", Some(60_100), 35),
            ("b", Some(900_000), 35),
            ("b", None, 500),
        ] {
            now = now + TICK;
            pace.note_traffic(&part.into(), count, now);
            pace.note_page(Duration::from_millis(5), now);
            assert_eq!(pace.page_at.since(now).as_millis(), pause_ms, "{part} {count:?}");
        }
    }
}
