//! Whether locks work right now, for a health route.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use uuid::Uuid;

use super::LockClient;
use crate::error::{LockError, LockErrorKind};
use crate::key::LockKey;
use crate::options::Release;
use crate::scope::function_start;

impl LockClient {
    /// Checks that a lock can be taken and renewed now, by doing so with a key of this process that
    /// begins with `distlock:check:`. In a cluster it takes one on each primary. Unlike a read, this
    /// fails on a server that is read-only or full, or where the user lacks a permission.
    ///
    /// Returns within the client's `wait`, which counts as 1 second at least and as 30 at most. If a
    /// probe calls it, set the probe's timeout above that time. Its locks are named `distlock:check` in
    /// metrics.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the locks of a dropped call are released in the background.
    ///
    /// # Errors
    ///
    /// - `Backend`: the store did not answer in time, or refused; the message says why.
    /// - `Config`: the client is read-only, or the store does not support its default options.
    /// - `InvalidKey`: the client's namespace makes the key invalid, for example too long.
    /// - `Lost`: the store lost the lock before its renewal.
    /// - `ShutDown`: the client was shut down.
    ///
    /// # Examples
    ///
    /// ```
    /// async fn ready(locks: distlock::LockClient) -> u16 {
    ///     locks.check().await.map_or(503, |()| 200)
    /// }
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// # assert_eq!(ready(distlock::LockClient::in_memory()).await, 200);
    /// # }
    /// ```
    pub async fn check(&self) -> Result<(), LockError> {
        let bound = self.0.defaults.wait().clamp(SHORTEST, LONGEST);
        let checking = async {
            // The wait ends before the bound, since its error has the reason.
            let check = |key| self.take_and_renew(key, bound * 2 / 3);
            // The first check also connects, after which the shards are known.
            check(key_number(0)).await?;
            let checks = join_all(self.keys_of_other_shards()?.map(check));
            checks.await.into_iter().collect()
        };
        // The test lock protects no work, so only the work around this call counts.
        let follows_work = function_start::has_begun();
        let error = match timeout(bound, checking).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) if error.kind() != LockErrorKind::Timeout => error,
            _ => {
                let text =
                    format!("the lock store did not grant and renew a lock within {bound:?}");
                LockError::new(LockErrorKind::Backend, text)
            }
        };
        Err(if follows_work { error.after_work() } else { error.before_work() })
    }

    async fn take_and_renew(&self, key: LockKey, wait: Duration) -> Result<(), LockError> {
        let request = self.lock(key).name("distlock:check").wait(wait).max_waiters(usize::MAX);
        let guard = request.release(Release::Await).acquire().await?;
        guard.extend(self.0.defaults.lease()).await?;
        guard.release().await
    }

    /// A key for each shard of the store, except for the shard of the first key.
    fn keys_of_other_shards(&self) -> Result<impl Iterator<Item = LockKey>, LockError> {
        let mut first_of_shard = BTreeMap::new();
        if let Some(channel) = self.0.state.backend.channel() {
            for number in 0..KEYS_TRIED {
                let shard = channel.shard(&self.stored_text(key_number(number))?);
                first_of_shard.entry(shard).or_insert(number);
            }
        }
        Ok(first_of_shard.into_values().filter(|number| *number > 0).map(key_number))
    }
}

/// The keys are the same for all checks, so that stores which keep something of a key keep little.
/// They are random for each process, so that none waits for the lease of a dead one.
fn key_number(number: usize) -> LockKey {
    static PROCESS: LazyLock<Uuid> = LazyLock::new(Uuid::new_v4);
    LockKey::literal(format!("distlock:check:{}:{number}", PROCESS.simple()))
}

const SHORTEST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(30);

/// Enough to hit each of 30 primaries in 99 of 100 processes.
const KEYS_TRIED: usize = 256;
