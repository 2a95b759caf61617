//! Tells a holder from a later one under the same owner, before an operator frees it.

use std::time::Duration;

use super::known_holder::JITTER;
use super::once::once;
use super::source::Source;
use crate::backend::roll_call::Scope;
use crate::client::LockClient;

impl LockClient {
    /// For the page and the command: whether `owner` is seen to hold the full `key` for less than `age`.
    /// Callers of one process can pass a lock on under the same owner, and only its age shows that.
    #[doc(hidden)]
    pub async fn __has_passed_on(&self, key: &str, owner: &str, age: Duration) -> bool {
        let source = Source::new(self.clone(), Scope::Only(key.into()));
        // If the store fails, the unlock that follows reports that.
        let Ok(overview) = once(&source, Duration::ZERO, None).await else { return false };
        let holders = overview.locks.iter().flat_map(|lock| &lock.holders).map(|it| &it.holder);
        let mut ages = holders.filter(|it| it.owner().as_str() == owner).filter_map(|it| it.age());
        ages.any(|present| present + JITTER < age)
    }
}
