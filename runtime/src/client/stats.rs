//! Statistics of a client, for health pages and tests.

use std::time::Duration;

use super::LockClient;
use crate::observe::by_name::Snapshot;

/// The statistics of a client, returned by [`LockClient::stats`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientStats {
    /// The locks that callers have requested, sorted by name.
    pub locks: Vec<LockStats>,
    /// How many releases got no reply and were retried, or found their lock gone.
    pub failed_releases: u64,
}

/// Statistics for all locks with one name: their current state, and totals since the client was
/// created.
///
/// The name is the key's template or what [`name`](crate::settings::LockOptions::name) sets, as in
/// [metrics](crate::guide::operating#metrics). Beyond 1000 names, further ones count together as `unnamed`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockStats {
    /// The name of the locks.
    pub name: String,
    /// How many are held now.
    pub held: usize,
    /// How many callers are waiting now. Standbys for a leader do not count.
    pub waiting: usize,
    /// How long the oldest hold has lasted. `None` if nothing is held.
    pub oldest_hold: Option<Duration>,
    /// The typical duration of a hold. `None` until ten holds have ended.
    pub usual_hold: Option<Duration>,
    /// How many calls got their lock. Nested calls are not counted: they have it already.
    pub acquired: u64,
    /// How many calls got an error instead, including try-locks that found the lock held.
    pub failed: u64,
    /// How many locks were lost before their work finished, including those that the release found
    /// gone.
    pub lost: u64,
    /// How many locked functions were cancelled by their callers. [`finish`](crate::tasks::finish)
    /// prevents that.
    pub dropped_bodies: u64,
    /// How many renewals the store confirmed.
    pub renewed: u64,
    /// How many renewals got no reply. They are retried as long as the lease lasts.
    pub failed_renewals: u64,
    /// The total waiting time of the calls that got their lock.
    pub total_wait: Duration,
    /// The total duration of the holds that have ended.
    pub total_hold: Duration,
    /// The longest time for which callers of one key have kept timing out behind the same holder,
    /// less than a minute apart. If it keeps growing, that key is stuck.
    pub timing_out_for: Option<Duration>,
}

impl LockClient {
    /// Returns this client's statistics by lock name. Does not contact the store, and needs no
    /// cargo feature.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use distlock::{LockClient, LockKey};
    ///
    /// let locks = LockClient::in_memory();
    /// let guard = locks.lock(LockKey::literal("jobs:nightly")).acquire().await?;
    ///
    /// let stats = locks.stats();
    /// let nightly = &stats.locks[0];
    /// println!("{} is held for {:?}", nightly.name, nightly.oldest_hold);
    /// assert_eq!((nightly.held, nightly.waiting, nightly.acquired), (1, 0, 1));
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn stats(&self) -> ClientStats {
        let used = self.0.state.by_name().into_iter().filter(Snapshot::is_used);
        let mut locks: Vec<_> = used.map(LockStats::new).collect();
        locks.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        ClientStats { locks, failed_releases: self.0.state.table().stats.failed_releases }
    }
}

impl LockStats {
    fn new(Snapshot { counts, held, oldest_hold, timing_out_for, .. }: Snapshot) -> Self {
        Self {
            name: counts.name.to_string(),
            held,
            waiting: counts.waiting,
            oldest_hold,
            usual_hold: counts.usual_hold(),
            acquired: counts.acquired,
            failed: counts.failed,
            lost: counts.lost,
            dropped_bodies: counts.dropped_bodies,
            renewed: counts.renewed,
            failed_renewals: counts.failed_renewals,
            total_wait: duration(counts.waited),
            total_hold: duration(counts.held),
            timing_out_for,
        }
    }
}

fn duration(nanos: u128) -> Duration {
    Duration::new((nanos / 1_000_000_000) as u64, (nanos % 1_000_000_000) as u32)
}
