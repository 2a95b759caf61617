//! Runs the requests for each key one at a time.
//!
//! etcd may execute the requests of one connection in any order. So a request is sent only after
//! the previous request for the same key has its reply.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;

use crate::util::mutex::Mutex;

/// Maps each key to the `End` of its most recent request.
#[derive(Debug, Default)]
pub(super) struct Sequencer(Mutex<HashMap<Arc<str>, End>>);

/// A channel that closes when its request has finished.
type End = watch::Receiver<()>;

/// A request's place behind all earlier requests for its keys.
///
/// Dropping it lets the next requests run, even if earlier ones are still in flight, because each
/// request waits only for the previous one of each key. A release could then overtake its acquire.
/// So let [`wait`](Self::wait) finish before the drop, even if the request is never sent.
#[derive(Debug)]
pub(super) struct Reservation {
    sequencer: Arc<Sequencer>,
    keys: Vec<Arc<str>>,
    before: Vec<End>,
    end: watch::Sender<()>,
}

impl Sequencer {
    pub(super) fn reserve(self: &Arc<Self>, mut keys: Vec<Arc<str>>) -> Reservation {
        keys.sort_unstable();
        keys.dedup();
        let (end, over) = watch::channel(());
        let mut last = self.0.lock();
        let before =
            keys.iter().filter_map(|key| last.insert(Arc::clone(key), over.clone())).collect();
        drop(last);
        Reservation { sequencer: Arc::clone(self), keys, before, end }
    }

    /// Whether a request for `key` is in flight, or waits for its turn.
    pub(super) fn has_request(&self, key: &str) -> bool {
        self.0.lock().contains_key(key)
    }
}

impl Reservation {
    /// Waits until the earlier requests are over. Cancel safe.
    pub(super) async fn wait(&mut self) {
        for end in &mut self.before {
            // No value is ever sent, so this waits for the channel to close.
            while end.changed().await.is_ok() {}
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let over = self.end.subscribe();
        let mut last = self.sequencer.0.lock();
        for key in &self.keys {
            if last.get(key).is_some_and(|end| end.same_channel(&over)) {
                last.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Duration, timeout};

    use super::*;

    fn keys<const N: usize>(keys: [&str; N]) -> Vec<Arc<str>> {
        keys.map(Arc::from).into()
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_earlier_ones_with_its_keys() {
        let sequencer = Arc::new(Sequencer::default());
        let mut first = sequencer.reserve(keys(["a", "a", "b"]));
        let mut other = sequencer.reserve(keys(["c"]));
        let mut second = sequencer.reserve(keys(["b", "c"]));
        first.wait().await;
        other.wait().await;
        let mut third = sequencer.reserve(keys(["b"]));
        let mut second = tokio::spawn(async move {
            second.wait().await;
            second
        });

        for earlier in [first, other] {
            assert!(timeout(Duration::from_secs(1), &mut second).await.is_err());
            drop(earlier);
        }
        let second = timeout(Duration::from_secs(1), second).await.expect("it resumes").unwrap();

        assert!(timeout(Duration::from_secs(1), third.wait()).await.is_err());
        drop(second);
        assert!(timeout(Duration::from_secs(1), third.wait()).await.is_ok());
        drop(third);
        assert!(sequencer.0.lock().is_empty());
    }
}
