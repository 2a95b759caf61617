//! For how long timeouts on a key have named the same holder.
//!
//! Behind a dead holder each caller gives up after its `wait`, so no single wait is long, and the
//! other keys of that name go on working. Only the series of timeouts shows that the key is stuck.

use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;

use super::name::Name;
use crate::backend::Lock;
use crate::options::LockKind;
use crate::util::clock::Timestamp;
use crate::util::owner_id::{Mark, OwnerId};

/// The current series of each key, for at most [`MAX_KEYS`] keys.
#[derive(Debug, Default)]
pub(crate) struct Timeouts {
    by_key: HashMap<Arc<str>, Series>,
    /// When the latest timeout of any key was.
    last_at: Timestamp,
}

/// Timeouts on one key that named one holder, less than [`LONGEST_GAP`] apart.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) name: Name,
    pub(crate) holder: Arc<str>,
    first_at: Timestamp,
    last_at: Timestamp,
}

impl Timeouts {
    pub(crate) fn add(&mut self, name: &Name, key: &Arc<str>, holder: &Arc<str>, now: Timestamp) {
        // To keep callers out is what `min_hold` is for.
        if OwnerId::of(holder).is_some_and(|id| id.has(Mark::Resting)) {
            return;
        }
        let before =
            self.by_key.remove(key).filter(|it| it.is_current(now) && it.holder == *holder);
        if self.by_key.len() >= MAX_KEYS {
            self.make_room(now);
        }
        let first_at = before.map_or(now, |series| series.first_at);
        let series =
            Series { name: name.clone(), holder: Arc::clone(holder), first_at, last_at: now };
        self.by_key.insert(Arc::clone(key), series);
        self.last_at = now;
    }

    /// A caller has got `lock`, so its key is not stuck. Only readers get past a dead reader.
    #[inline]
    pub(crate) fn acquired(&mut self, lock: &Lock, now: Timestamp) {
        if self.by_key.is_empty() {
            return;
        }
        if now >= self.last_at + LONGEST_GAP {
            // So that later calls need no look-up.
            self.by_key.clear();
        } else if lock.kind != LockKind::Shared {
            self.by_key.remove(&lock.key);
        }
    }

    /// The series that have not ended, each with its key.
    pub(crate) fn current(&self, now: Timestamp) -> impl Iterator<Item = (&Arc<str>, &Series)> {
        self.by_key.iter().filter(move |(_, series)| series.is_current(now))
    }

    /// Drops the half that matters least, so that a flood of keys cannot push the stuck one out.
    fn make_room(&mut self, now: Timestamp) {
        let mut all: Vec<_> = self.by_key.drain().collect();
        all.select_nth_unstable_by_key(MAX_KEYS / 2, |(_, series)| {
            (series.is_current(now), series.length(), series.last_at)
        });
        self.by_key.extend(all.drain(MAX_KEYS / 2..));
    }
}

impl Series {
    pub(crate) fn length(&self) -> Duration {
        self.last_at.since(self.first_at)
    }

    fn is_current(&self, now: Timestamp) -> bool {
        now < self.last_at + LONGEST_GAP
    }
}

const LONGEST_GAP: Duration = Duration::from_mins(1);
const MAX_KEYS: usize = 1000;
