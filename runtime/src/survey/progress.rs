//! How far a monitor has come, and which keys it looks at next.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::known::Known;
use crate::util::clock::Timestamp;

#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) known: Known,
    /// `None` while it does not run.
    pub(super) started_at: Option<Timestamp>,
    /// How many rounds of looks have begun since all locks were found.
    pub(super) rounds: u32,
    /// When the last complete search began, and whether the store has more locks than are kept.
    pub(super) searched_at: Option<Timestamp>,
    pub(super) is_truncated: bool,
    /// Why the store refuses to list its locks, and to call the roll.
    pub(super) cannot_list: Option<String>,
    pub(super) cannot_call: Option<String>,
    /// Whether the store took the last roll call.
    pub(super) can_call: bool,
    /// The errors of the search and of the looks, each until that succeeds again.
    pub(super) search_error: Option<String>,
    pub(super) look_error: Option<String>,
    /// When the store last answered while nothing was wrong.
    pub(super) fresh_at: Timestamp,
    pub(super) was_read: bool,
    /// When a request last failed, or was answered after a long silence, until a viewer has seen that end.
    pub(super) failed_at: Option<Timestamp>,
    pub(super) viewed_at: Timestamp,
    /// Until when to say that holders are not judged. Short holds would make that note flicker.
    pub(super) not_judged_until: Timestamp,
    /// The keys on viewers' screens, and when each was last shown.
    pub(super) in_focus: HashMap<Arc<str>, Timestamp>,
    /// The keys that our client holds alone, although the store has shown another holder. A look decides.
    pub(super) disputed: Vec<Arc<str>>,
}

impl Progress {
    /// Whether the search has found all locks that it can find.
    pub(super) fn has_all(&self) -> bool {
        self.searched_at >= Some(self.known.doubted_before) || self.cannot_list.is_some()
    }

    pub(super) fn note_answer(&mut self, now: Timestamp) {
        if self.search_error.is_none() && self.look_error.is_none() {
            if now.since(self.fresh_at) > STALE_AFTER {
                self.failed_at = Some(now);
            }
            (self.fresh_at, self.was_read) = (now, true);
        }
    }

    /// First come the locks that may be stuck, then those on screens, then all others.
    pub(super) fn next_keys(&mut self, mut urgent: Vec<Arc<str>>, now: Timestamp) -> Vec<Arc<str>> {
        self.in_focus.retain(|_, shown_at| now.since(*shown_at) < IN_FOCUS_FOR);
        let Known { looks, locks, .. } = &mut self.known;
        looks.retain(|key| locks.contains_key(key) || self.in_focus.contains_key(key));
        let known = &self.known;
        urgent.append(&mut self.disputed);
        urgent.extend(known.keys_with_missed_roll_call());
        urgent.extend(known.waits.keys().chain(known.unlisted()).cloned());
        urgent.extend(known.timeouts.iter().map(|timeouts| Arc::clone(&timeouts.key)));
        let shown = self.in_focus.keys().cloned().collect();
        let mut keys = BTreeSet::new();
        for (mut candidates, tenths) in [(urgent, 5), (shown, 8), (known.keys(|_, _| true), 10)] {
            candidates.retain(|key| !keys.contains(key));
            keys.extend(
                known.least_recently_inspected(
                    candidates,
                    LOOKS_PER_ROUND * tenths / 10 - keys.len(),
                ),
            );
        }
        keys.into_iter().collect()
    }
}

/// A look takes a server about 0.02 ms.
const LOOKS_PER_ROUND: usize = 100;

/// Browsers ask every two seconds.
const IN_FOCUS_FOR: Duration = Duration::from_secs(5);
pub(super) const STALE_AFTER: Duration = Duration::from_secs(5);
