//! How long others wait for a lock whose holder has died, is frozen or cannot reach the store.

use std::fmt;
use std::time::Duration;

use distlock::LockKey;
use testkit::Proxy;
use tokio::time::{Instant, sleep, timeout};

use crate::clock::now_ns;
use crate::instance::{Instance, Role};
use crate::store::Store;

/// The results for one store, each with the default lease of 10 seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    killed: Next,
    frozen: Next,
    /// The time until the holder stopped, and until the waiter got the lock. `None` for a store
    /// without a network.
    cut_off: Option<(Duration, Next)>,
}

/// The time until the waiter got the lock; `None` if it exceeded the [limit](LIMIT).
type Next = Option<Duration>;

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let next = |next: Next| match next {
            Some(after) => format!("{:.1} s", after.as_secs_f64()),
            None => "never".to_owned(),
        };
        write!(f, "{} | {} | ", next(self.killed), next(self.frozen))?;
        match self.cut_off {
            Some((stopped, after)) => {
                write!(f, "stopped after {:.1} s, next {}", stopped.as_secs_f64(), next(after))
            }
            None => f.write_str("no network"),
        }
    }
}

/// Measures all stores concurrently, since the time is spent waiting.
pub(crate) async fn all(stores: &[Store]) -> Vec<Outcome> {
    eprintln!("holders in trouble: half a minute");
    futures_util::future::join_all(stores.iter().map(in_store)).await
}

async fn in_store(store: &Store) -> Outcome {
    let (killed, frozen, cut_off) =
        tokio::join!(next_after_a_kill(store), next_after_a_freeze(store), after_a_cut(store));
    Outcome { killed, frozen, cut_off }
}

async fn next_after_a_kill(store: &Store) -> Next {
    let mut keeper = keeper(&store.url, "killed").await;
    next_after(store, "killed", || keeper.process.kill()).await
}

async fn next_after_a_freeze(store: &Store) -> Next {
    let keeper = keeper(&store.url, "frozen").await;
    next_after(store, "frozen", || keeper.process.pause()).await
}

async fn after_a_cut(store: &Store) -> Option<(Duration, Next)> {
    if store.proxies.is_empty() {
        return None;
    }
    let keeper = keeper(&store.url_by_proxies, "cut-off").await;
    let mut cut_ns = 0;
    let cut = || {
        cut_ns = now_ns();
        store.proxies.iter().for_each(Proxy::blackhole);
    };
    let next = next_after(store, "cut-off", cut).await;
    let stopped_ns = loop {
        if let Some(ended_ns) = keeper.sections()[0].ended_ns {
            break ended_ns;
        }
        sleep(Duration::from_millis(10)).await;
    };
    Some((Duration::from_nanos(stopped_ns - cut_ns), next))
}

/// Starts an instance and waits until it holds the lock.
async fn keeper(url: &str, key: &str) -> Instance {
    let keeper = Instance::start(Role::Keeper, url, key);
    while keeper.sections().is_empty() {
        sleep(Duration::from_millis(10)).await;
    }
    keeper
}

/// Starts a waiter, calls `trouble`, and returns how long the waiter then takes to get the lock.
async fn next_after(store: &Store, key: &str, trouble: impl FnOnce()) -> Next {
    let client = store.client();
    let waiting = client.lock(LockKey::literal(key.to_owned())).wait(2 * LIMIT).acquire();
    let mut waiting = std::pin::pin!(waiting);
    let early = timeout(Duration::from_secs(1), &mut waiting).await;
    assert!(early.is_err(), "{store:?}: the lock was not held: {early:?}");
    trouble();
    let begun_at = Instant::now();
    let next = timeout(LIMIT, waiting).await.ok()?;
    let after = begun_at.elapsed();
    next.expect("the store runs").release().await.expect("it is ours");
    Some(after)
}

/// Longer than any store keeps a lock whose holder is gone.
const LIMIT: Duration = Duration::from_secs(30);
