//! Scans the store for locks repeatedly, paced so that it does not slow down other clients.

use std::time::Duration;

use distlock::{LockClient, LockError, LockHolder, LockStatus};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::sleep;

/// An update for the view.
#[derive(Debug)]
pub(super) enum Found {
    /// One page of a search.
    Page(Vec<LockHolder>),
    /// A search has seen all keys of the store.
    All,
    /// The holders and waiters of one lock.
    Status(LockStatus),
    Failed(LockError),
}

/// Spawns a task that searches until the receiver is dropped.
pub(super) fn start(
    locks: &LockClient,
    prefix: &str,
) -> (UnboundedSender<Found>, UnboundedReceiver<Found>) {
    let (sender, found) = unbounded_channel();
    let (locks, prefix, tell) = (locks.clone(), prefix.to_owned(), sender.clone());
    tokio::spawn(async move { while search(&locks, &prefix, &tell).await {} });
    (sender, found)
}

/// Searches the whole store once. Returns whether the receiver is still open.
async fn search(locks: &LockClient, prefix: &str, tell: &UnboundedSender<Found>) -> bool {
    let mut pages = locks.locks(prefix).paced();
    loop {
        let is_heard = match pages.next().await {
            Ok(Some(page)) => tell.send(Found::Page(page)).is_ok(),
            Ok(None) => return tell.send(Found::All).is_ok() && rest().await,
            Err(error) => tell.send(Found::Failed(error)).is_ok() && rest().await,
        };
        if !is_heard {
            return false;
        }
    }
}

async fn rest() -> bool {
    sleep(BETWEEN_SEARCHES).await;
    true
}

const BETWEEN_SEARCHES: Duration = Duration::from_secs(1);
