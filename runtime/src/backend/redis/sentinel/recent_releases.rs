//! Releases of the last seconds, which the next primary may not know of.
//!
//! A primary that is replaced by a manual failover, or partitioned, keeps answering for a second or
//! more after another one was promoted. A lock that was released there in that time would stay on
//! the new primary until its lease ends, with no holder. So recent releases are sent to the new
//! primary again. This cannot end a live hold, since an owner is never used after its release.

use std::collections::VecDeque;
use std::time::Duration;

use crate::backend::Lock;
use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::Mutex;

/// The releases of the last seconds.
#[derive(Debug, Default)]
pub(crate) struct RecentReleases(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Oldest first.
    confirmed: VecDeque<Confirmed>,
    /// The generation of the latest primary that a connection was opened to.
    newest: u64,
    /// The claim of the releases, which is the same for all releases of a client.
    claim: Duration,
}

#[derive(Debug)]
struct Confirmed {
    answered_at: Timestamp,
    /// The generation of the primary that answered.
    generation: u64,
    lock: Lock,
}

impl RecentReleases {
    /// Adds a release that the primary of `generation` confirmed. False if that primary has been
    /// replaced by now, so that the confirmation proves nothing.
    pub(crate) fn add(&self, generation: u64, lock: Lock, claim: Duration) -> bool {
        let now = Clock::Boot.now();
        self.change(now, |recent| {
            if generation < recent.newest {
                return false;
            }
            if recent.confirmed.len() == MOST {
                recent.confirmed.pop_front();
            }
            recent.confirmed.push_back(Confirmed { answered_at: now, generation, lock });
            recent.claim = claim;
            true
        })
    }

    /// Removes and returns the releases confirmed before `generation`, with their claim. Called when a
    /// connection to the primary of `generation` has opened.
    pub(crate) fn take_before(&self, generation: u64) -> (Vec<Lock>, Duration) {
        self.change(Clock::Boot.now(), |recent| {
            recent.newest = recent.newest.max(generation);
            let is_earlier = |confirmed: &Confirmed| confirmed.generation < generation;
            let (earlier, kept): (Vec<_>, _) = recent.confirmed.drain(..).partition(is_earlier);
            recent.confirmed = kept.into();
            (earlier.into_iter().map(|confirmed| confirmed.lock).collect(), recent.claim)
        })
    }

    /// Puts back releases that failed at the new primary, for the next connection.
    pub(crate) fn put_back(&self, locks: &[Lock], claim: Duration) {
        let now = Clock::Boot.now();
        self.change(now, |recent| {
            let again =
                |lock: &Lock| Confirmed { answered_at: now, generation: 0, lock: lock.clone() };
            let room = MOST.saturating_sub(recent.confirmed.len());
            recent.confirmed.extend(locks.iter().take(room).map(again));
            recent.claim = claim;
        });
    }

    fn change<R>(&self, now: Timestamp, change: impl FnOnce(&mut State) -> R) -> R {
        let mut recent = self.0.lock();
        let is_old = |confirmed: &&Confirmed| now.since(confirmed.answered_at) > KEPT_FOR;
        let old = recent.confirmed.iter().take_while(is_old).count();
        recent.confirmed.drain(..old);
        change(&mut recent)
    }
}

/// Longer than a promotion takes to be noticed.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// The maximum number of releases kept. If an older release was not replicated, its lock stays on
/// the new primary until the lease expires.
const MOST: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_earlier_primary_confirmed_is_taken_once() {
        let releases = RecentReleases::default();
        for (generation, owner) in [(1, "a"), (2, "b"), (1, "c")] {
            assert!(releases.add(generation, lock(owner), Duration::from_secs(1)));
        }
        let owners = |generation| {
            let (before, claim) = releases.take_before(generation);
            assert_eq!(claim, Duration::from_secs(1));
            before.iter().map(|lock| lock.owner.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(owners(1), [""; 0]);
        assert_eq!(owners(2), ["a", "c"]);
        assert_eq!(owners(2), [""; 0]);
        assert_eq!(owners(3), ["b"]);
        // The former primary confirms a release late: it has to be sent again.
        assert!(!releases.add(2, lock("d"), Duration::from_secs(1)));
        assert_eq!(owners(3), [""; 0]);
    }

    #[test]
    fn memory_is_bounded() {
        let releases = RecentReleases::default();
        for _ in 0..=MOST {
            releases.add(1, lock("a"), Duration::from_secs(1));
        }
        assert_eq!(releases.take_before(2).0.len(), MOST);
    }

    fn lock(owner: &str) -> Lock {
        Lock::new("k".into(), owner.into())
    }
}
