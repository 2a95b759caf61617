//! Monotonic epochs for the failovers of a service.
//!
//! Sentinels number failovers with epochs, which reveal stale answers. But when operators recreate
//! the sentinels, the epochs start again from zero. An offset then keeps ours from decreasing.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::redis::found::FoundServer;
use crate::util::clock::Timestamp;

/// The latest failover that a client knows.
#[derive(Debug, Default)]
pub(super) struct Epochs {
    latest: u64,
    /// The address of the primary of epoch `latest`.
    address: Option<Arc<str>>,
    /// The offset added to the sentinels' own epochs.
    raised_by: u64,
    /// When the sentinels began to report a different primary with a lower epoch.
    behind_since: Option<Timestamp>,
}

/// The newest primary that a client has heard of.
#[derive(Debug, Default)]
pub(super) struct KnownPrimary {
    /// The epoch as the sentinels report it, without the offset `raised_by`.
    pub(super) epoch: u64,
    pub(super) address: Option<Arc<str>>,
}

impl Epochs {
    pub(super) fn known(&self) -> KnownPrimary {
        let epoch = self.latest.saturating_sub(self.raised_by);
        KnownPrimary { epoch, address: self.address.clone() }
    }

    /// Adds the offset to the epoch that one sentinel reported, and records it if it is newer.
    pub(super) fn hear(&mut self, found: &mut FoundServer) {
        self.add_offset(found);
        if found.epoch > self.latest {
            self.take(found);
        }
    }

    /// Converts and records the epoch that the sentinels agree on, adjusting the offset if they
    /// were recreated.
    pub(super) fn agree(&mut self, found: &mut FoundServer, now: Timestamp) {
        let counted = found.epoch;
        self.add_offset(found);
        if found.epoch >= self.latest {
            return self.take(found);
        }
        if self.is_known(found) {
            // A lower epoch for the same primary means that the sentinels were recreated.
            found.epoch = self.latest;
        } else {
            // The sentinels may not know of the last failover yet, which takes a second or two.
            let since = *self.behind_since.get_or_insert(now);
            if now.since(since) < HEARD_WITHIN {
                return;
            }
            found.epoch = self.latest + 1;
        }
        self.raised_by = found.epoch - counted;
        self.take(found);
    }

    /// Adjusts the offset if the sentinels were recreated: each of their current `answers` names the
    /// known primary with an older epoch. `None` is a sentinel that does not answer.
    ///
    /// A majority is not enough. Another sentinel may still have its state, and name a former
    /// primary. With the offset added, its epoch would look like a new failover.
    pub(super) fn notice_recreation(&mut self, answers: &[Option<FoundServer>]) {
        let newest = answers.iter().try_fold(0, |newest, answer| {
            answer.as_ref().filter(|it| self.is_known(it)).map(|it| it.epoch.max(newest))
        });
        if let Some(newest) = newest.filter(|newest| *newest < self.known().epoch) {
            self.raised_by = self.latest - newest;
        }
    }

    /// Converts a sentinel's epoch into ours.
    ///
    /// A recreated sentinel can learn the former epoch from its peers. So if the epoch rises while the
    /// primary stays the same, the offset shrinks by that rise. Otherwise the rise would look like a
    /// failover, and replies to releases on open connections would be distrusted as a former primary's.
    fn add_offset(&mut self, found: &mut FoundServer) {
        if self.is_known(found) {
            self.raised_by = self.raised_by.min(self.latest.saturating_sub(found.epoch));
        }
        found.epoch += self.raised_by;
    }

    fn is_known(&self, found: &FoundServer) -> bool {
        self.address.as_ref() == Some(&found.address)
    }

    fn take(&mut self, found: &FoundServer) {
        self.latest = found.epoch;
        self.address = Some(Arc::clone(&found.address));
        self.behind_since = None;
    }
}

/// Longer than sentinels need to hear of a failover from each other.
const HEARD_WITHIN: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use redis::IntoConnectionInfo;

    use super::*;

    fn found(address: &str, epoch: u64) -> FoundServer {
        let info = "redis://server".into_connection_info().unwrap();
        FoundServer { info, address: address.into(), epoch }
    }

    fn agreed(epochs: &mut Epochs, address: &str, epoch: u64, second: u64) -> u64 {
        let mut found = found(address, epoch);
        epochs.agree(&mut found, Timestamp::ZERO + Duration::from_secs(second));
        found.epoch
    }

    #[test]
    fn sentinels_that_were_set_up_anew_go_on_from_the_last_number() {
        let mut epochs = Epochs::default();
        assert_eq!(agreed(&mut epochs, "a", 5, 0), 5);
        assert_eq!(agreed(&mut epochs, "a", 0, 1), 5);
        assert_eq!(epochs.known().epoch, 0);
        assert_eq!(agreed(&mut epochs, "b", 1, 2), 6);
        let mut late = found("a", 0);
        epochs.hear(&mut late);
        assert_eq!(late.epoch, 5);
    }

    #[test]
    fn another_primary_by_an_earlier_number_counts_only_after_a_while() {
        let mut epochs = Epochs::default();
        assert_eq!(agreed(&mut epochs, "b", 5, 0), 5);
        // The sentinels do not know of the last failover yet.
        assert_eq!(agreed(&mut epochs, "a", 4, 1), 4);
        assert_eq!(agreed(&mut epochs, "b", 5, 2), 5);
        // The sentinels were recreated with another primary.
        assert_eq!(agreed(&mut epochs, "c", 0, 10), 0);
        assert_eq!(agreed(&mut epochs, "c", 0, 15), 6);
        assert_eq!(agreed(&mut epochs, "c", 0, 16), 6);
    }
}
