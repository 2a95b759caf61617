//! How long a [contender](super::contender) pauses before it asks the store again.
//!
//! Where the store announces grants, asking again only makes up for lost messages, so it is rare. Elsewhere
//! the contender *polls*, and a released lock lies idle until the next poll. The pause between polls doubles
//! up to half a second, which suits a standby that waits for hours. But once the contender has seen the lock
//! change hands, the pause grows only while one holder keeps the lock, the store is slow, or others are ahead.

use std::time::Duration;

use crate::options::LockKind;
use crate::util::backoff::{self, Chance};
use crate::util::clock::Timestamp;
use crate::util::instance::limit_of;

/// The timing of a contender.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct ContenderTiming {
    /// The time allowed to confirm a grant, or to take an offer.
    pub(crate) claim: Duration,
    /// Whether the store announces grants. If not, the contender asks more often.
    pub(crate) announced: bool,
    /// The longest pause between the requests of a contender that waits for an announcement.
    pub(crate) poll: Duration,
    /// The most permits that one confirmation asks for on behalf of other waiters, its companions.
    pub(crate) companions: usize,
    /// Whether the first in line for an exclusive lock sends an early confirmation.
    pub(crate) confirms_early: bool,
}

impl ContenderTiming {
    pub(crate) fn new(claim: Duration) -> Self {
        Self {
            claim,
            announced: true,
            poll: Self::VERIFY_AT_MOST,
            companions: 64,
            confirms_early: false,
        }
    }

    /// A queued contender asks again after this at the latest.
    pub(crate) const VERIFY_AT_MOST: Duration = Duration::from_secs(5);

    /// How long a place in the queue lasts unless it is refreshed: two refreshes may get lost.
    pub(crate) const KEEP_PLACE: Duration = Duration::from_secs(15);
}

/// What one contender has seen of the store, as far as that decides its pauses.
#[derive(Clone, Debug, Hash)]
pub(super) struct Pauses {
    /// How many polls and failed requests there were in a row. Each doubles the pause.
    failures: u32,
    /// When the last `contend` was sent, and how long its answer took.
    asked_at: Timestamp,
    answered_in: Duration,
    /// When a poll last found a new holder. `None` where the store announces grants.
    changed_hands_at: Option<Timestamp>,
}

/// A contender's place in the store's queue.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) kind: LockKind,
    /// The rest of the holder's TTL.
    pub(super) remaining: Duration,
    pub(super) ahead: usize,
}

/// When to ask for the sake of a waiter whose time runs out.
pub(super) struct Retries {
    pub(super) next: Timestamp,
    pub(super) last: Timestamp,
}

impl Pauses {
    pub(super) fn new() -> Self {
        Self {
            failures: 0,
            asked_at: Timestamp::ZERO,
            answered_in: Duration::ZERO,
            changed_hands_at: None,
        }
    }

    /// Records that a `contend` has ended at `now`.
    pub(super) fn note_contend(&mut self, sent_at: Timestamp, now: Timestamp) {
        (self.asked_at, self.answered_in) = (sent_at, now.since(sent_at));
    }

    /// Records the holders that two successive replies have named.
    pub(super) fn note_holders(
        &mut self,
        pace: ContenderTiming,
        before: &str,
        after: &str,
        now: Timestamp,
    ) {
        // Of several holders, the store names the one whose lease ends last, so each renewal looks like a
        // new holder. Only the first such change counts, or a standby would poll quickly for ever.
        let may_be_renewal = || limit_of(before).is_some() && limit_of(after).is_some();
        if pace.announced {
            self.changed_hands_at = None;
        } else if before != after && (self.changed_hands_at.is_none() || !may_be_renewal()) {
            self.changed_hands_at = Some(now);
        }
    }

    /// The pause of a contender that has no place in a queue. It polls, since a message may never come.
    pub(super) fn without_place(
        &mut self,
        remaining: Duration,
        now: Timestamp,
        chance: Chance,
    ) -> Duration {
        self.between_polls(0, now, chance).min(remaining.saturating_add(TTL_MARGIN))
    }

    /// The pause of a queued contender: until the holder's TTL ends, if that is soon. Contenders further
    /// back ask a little later, so that the order of the queue is kept after a crash.
    pub(super) fn in_queue(
        &mut self,
        pace: ContenderTiming,
        place: Place,
        now: Timestamp,
        chance: Chance,
    ) -> Duration {
        let ahead = u32::try_from(place.ahead).unwrap_or(u32::MAX);
        let delay = TTL_MARGIN + STAGGER.saturating_mul(ahead).min(LONGEST_STAGGER);
        let at_end = place.remaining.saturating_add(delay + chance.part_of(TTL_MARGIN));
        let at_most = if pace.announced {
            self.failures = 0;
            pace.poll - chance.part_of(pace.poll / 4)
        } else {
            self.between_polls(ahead, now, chance)
        };
        at_end.min(if place.kind.is_exclusive() { at_most } else { at_most.min(GROUP_POLL) })
    }

    /// The pause after a request that got no answer.
    pub(super) fn after_error(&mut self, chance: Chance) -> Duration {
        self.back_off(LONGEST_PAUSE, chance)
    }

    /// The retries for a local waiter that times out at `until`: half-way there, and just before. The last
    /// retry leaves time for two round trips, since a claim must be confirmed.
    pub(super) fn before(&self, until: Timestamp) -> Option<Retries> {
        let last = until - self.answered_in - self.answered_in - TIMER_DELAY;
        if until == Timestamp::NEVER || last < self.asked_at + BETWEEN_REQUESTS {
            // The previous request is recent enough. When thousands of waiters time out one after
            // another, one request must serve many of them.
            return None;
        }
        let half = last.since(self.asked_at) / 2;
        Some(Retries { next: if half < SHORTEST_HALF { last } else { self.asked_at + half }, last })
    }

    pub(super) fn is_backing_off(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn answered_in(&self) -> Duration {
        self.answered_in
    }

    fn between_polls(&mut self, ahead: u32, now: Timestamp, chance: Chance) -> Duration {
        let longest = self.changed_hands_at.map_or(UNANNOUNCED_PAUSE, |changed_at| {
            // After a hold, the lock lies idle for at most a tenth of that hold.
            let for_holder = now.since(changed_at) / 10;
            // Polls must leave a slow store time for the holder's release.
            let for_store = self.answered_in.saturating_mul(4);
            // Those ahead get the lock first, and a long queue must not multiply the polls.
            let for_queue = FIRST_PAUSE * ahead.saturating_add(1);
            for_holder.max(for_store).max(for_queue).min(UNANNOUNCED_PAUSE)
        });
        self.back_off(longest, chance)
    }

    fn back_off(&mut self, longest: Duration, chance: Chance) -> Duration {
        let pause = backoff::pause(self.failures, FIRST_PAUSE, longest, chance);
        self.failures = self.failures.saturating_add(1);
        pause
    }
}

/// Waits out the `claim` of the contender ahead, plus a margin for a late expiry. Zero means that the
/// lock is free, and then any delay would let others take it first.
pub(super) fn after_claim(claim: Duration) -> Duration {
    if claim.is_zero() { claim } else { claim.saturating_add(TTL_MARGIN) }
}

/// The pause after messages may have been missed. It keeps contenders from all asking together.
pub(super) fn after_interruption(chance: Chance) -> Duration {
    chance.part_of(REJOIN_SPREAD)
}

/// The longest pause between retries for a read lock or semaphore. A contender may be admitted as soon
/// as those ahead of it are gone, although the lock stays held. One that crashes sends no message, so
/// the contender has to poll.
const GROUP_POLL: Duration = Duration::from_secs(1);

/// A TTL in a store ends up to a millisecond late.
pub(super) const TTL_MARGIN: Duration = Duration::from_millis(2);
const STAGGER: Duration = Duration::from_millis(5);
const LONGEST_STAGGER: Duration = Duration::from_millis(200);

/// How late a timer may be on a busy machine.
const TIMER_DELAY: Duration = Duration::from_millis(10);

/// The shortest interval between requests that [`Pauses::before`] schedules. Shorter than a claim, so
/// that a lock that stays free for that long is found.
pub(super) const BETWEEN_REQUESTS: Duration = Duration::from_millis(40);

/// [`Pauses::before`] skips the half-way retry if the half is shorter than this.
const SHORTEST_HALF: Duration = Duration::from_millis(500);
const REJOIN_SPREAD: Duration = Duration::from_millis(20);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(1);
pub(super) const UNANNOUNCED_PAUSE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{Contended, Lock};
    use crate::protocol::contender::{Contender, ContenderStep};
    use crate::protocol::hold::Granted;

    /// A store that refuses every request.
    #[derive(Clone, Copy)]
    struct Store {
        announces: bool,
        /// `None` if it has no queue.
        ahead: Option<usize>,
        round_trip: Duration,
        /// The holder that it names in its n-th reply.
        holder: fn(usize) -> String,
    }

    /// Each reply names a new holder.
    const BUSY: Store = Store {
        announces: false,
        ahead: None,
        round_trip: Duration::from_millis(1),
        holder: owner,
    };

    fn owner(number: usize) -> String {
        format!("b/d1{number:030x}")
    }

    /// A contender's first hundred pauses, in milliseconds and without jitter.
    fn pauses_on(store: Store) -> Vec<u128> {
        let (mut now, lease) = (Timestamp::ZERO, Duration::from_secs(30));
        let pace = ContenderTiming { announced: store.announces, ..ContenderTiming::new(lease) };
        let mut contender = Contender::new(Lock::new("stock".into(), "a/1".into()), now, pace);
        let poll = |number| {
            assert_eq!(contender.step(now, Some(lease)), ContenderStep::Contend(lease));
            let holder = (store.holder)(number).into();
            let reply = match store.ahead {
                Some(ahead) => Contended::Queued { holder, remaining: lease, ahead },
                None => Contended::Held { holder, remaining: lease },
            };
            let (sent, answered_at) = (Granted::new(now, lease), now + store.round_trip);
            contender.contended(Ok(reply), sent, answered_at, Chance::fixed(0.0)).unwrap();
            now = contender.next_step(true);
            now.since(answered_at).as_millis()
        };
        (0..100).map(poll).collect()
    }

    fn doubling() -> Vec<u128> {
        [&[10, 20, 40, 80, 160, 320][..], &[500; 94]].concat()
    }

    #[test]
    fn pause_stays_short_while_the_lock_changes_hands() {
        for ahead in [None, Some(0)] {
            assert_eq!(pauses_on(Store { ahead, ..BUSY }), [10; 100]);
        }
    }

    #[test]
    fn standby_doubles_its_pause_up_to_half_a_second() {
        for ahead in [None, Some(0), Some(3)] {
            assert_eq!(pauses_on(Store { ahead, holder: |_| owner(1), ..BUSY }), doubling());
        }
    }

    #[test]
    fn standby_slows_down_again_after_a_new_holder_has_taken_over() {
        let pauses = pauses_on(Store { holder: |number| owner(usize::from(number >= 10)), ..BUSY });

        assert_eq!(pauses[9..=10], [500, 10]);
        assert_eq!(pauses[60..], [500; 40]);
    }

    #[test]
    fn standby_slows_down_although_the_holders_of_a_semaphore_renew_in_turn() {
        let pauses = pauses_on(Store { holder: |number| owner(number % 2) + "+2", ..BUSY });

        assert_eq!(pauses[..5], [10; 5]);
        assert_eq!(pauses[60..], [500; 40]);
    }

    #[test]
    fn pause_grows_with_the_round_trip_and_with_the_queue_up_to_half_a_second() {
        for (millis, ahead, pause) in
            [(30, 0, 120), (900, 0, 500), (1, 7, 80), (1, usize::MAX, 500)]
        {
            let store =
                Store { round_trip: Duration::from_millis(millis), ahead: Some(ahead), ..BUSY };

            assert_eq!(pauses_on(store)[10..], [pause; 90]);
        }
    }

    #[test]
    fn new_holders_shorten_no_pause_where_grants_are_announced() {
        let store = Store { announces: true, ..BUSY };

        assert_eq!(pauses_on(store), doubling());
        assert_eq!(pauses_on(Store { ahead: Some(0), ..store }), [5_000; 100]);
    }
}
