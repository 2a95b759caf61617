//! Figures of a client, for health pages and tests.

use std::time::Duration;

use super::LockClient;
use crate::observe::by_name::Snapshot;
use crate::util::sort::sort_by;

/// What a client does and has done: the answer of [`LockClient::stats`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientStats {
    /// The locks that its callers asked for, in the order of their names.
    pub locks: Vec<LockStats>,
}

/// The locks of one name: what they do now, and what was counted since the client was made.
///
/// The name is the key's template or what [`name`](crate::LockOptions::name) sets, as in
/// [metrics](crate::guide::metrics). Beyond 1000 names, further ones count together as `unnamed`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockStats {
    /// What the locks are called.
    pub name: String,
    /// How many are held now.
    pub held: usize,
    /// How many callers stand in a queue now.
    pub waiting: usize,
    /// For how long the oldest hold has lasted. `None` if nothing is held.
    pub oldest_hold: Option<Duration>,
    /// How long a hold lasts as a rule. `None` before ten of them have ended.
    pub usual_hold: Option<Duration>,
    /// How many calls got their lock. Nested calls are not counted: they have it already.
    pub acquired: u64,
    /// How many calls got an error instead, single tries that found the lock held among them.
    pub failed: u64,
    /// How many locks ended before the work under them.
    pub lost: u64,
    /// How many renewals the store confirmed.
    pub renewed: u64,
    /// How many renewals got no answer. They are tried again as long as the lease lasts.
    pub failed_renewals: u64,
}

impl LockClient {
    /// Says how many locks this client holds and waits for, by name, and what it has counted. It asks no store, and
    /// needs no feature.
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
        let mut locks = Vec::new();
        for snapshot in self.0.core.by_name() {
            if snapshot.is_used() {
                locks.push(LockStats::new(snapshot));
            }
        }
        sort_by(&mut locks, |one, other| one.name.cmp(&other.name));
        ClientStats { locks }
    }
}

impl LockStats {
    fn new(Snapshot { counts, held, oldest_hold }: Snapshot) -> Self {
        Self {
            name: counts.name.to_string(),
            held,
            waiting: counts.waiting,
            oldest_hold,
            usual_hold: counts.usual_hold(),
            acquired: counts.acquired,
            failed: counts.failed,
            lost: counts.lost,
            renewed: counts.renewed,
            failed_renewals: counts.failed_renewals,
        }
    }
}
