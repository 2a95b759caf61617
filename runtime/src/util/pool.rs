//! A pool with one connection per key. Concurrent callers share one attempt to open it.
//!
//! A caller that finds no open connection starts an attempt, or joins the one under way. The
//! attempt is a task of its own: the caller that started it may be cancelled, and the others still
//! get the result.

use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use foldhash::HashMap;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::attempt::{Attempt, Report};
use super::{inline, task};
use crate::util::mutex::Mutex;

/// Something that takes time to open, and may close by itself.
pub(crate) trait Pooled: Clone + Send + Sync + 'static {
    fn is_open(&self) -> bool;
}

/// Connections `C` by keys `K`.
pub(crate) struct Pool<K, C, E>(Mutex<HashMap<K, PoolEntry<C, E>>>);

enum PoolEntry<C, E> {
    Open(C),
    Opening(Attempt<Result<C, E>>),
}

type Opening<C, E> = BoxFuture<'static, Result<C, E>>;

impl<K, C, E> Pool<K, C, E>
where
    K: Clone + Eq + Hash + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    /// The connection, if it is open.
    pub(crate) fn get(&self, key: &K) -> Option<C> {
        match self.0.lock().get(key)? {
            PoolEntry::Open(connection) if connection.is_open() => Some(connection.clone()),
            _ => None,
        }
    }

    /// The connection, opened by `open` if need be. `None` if the attempt's runtime shut down.
    ///
    /// Must be called on a tokio runtime, unless `open` is ready at its first poll.
    pub(crate) async fn get_or_open(
        self: &Arc<Self>,
        key: K,
        open: impl FnOnce() -> Opening<C, E>,
    ) -> Option<Result<C, E>> {
        let (attempt, work) = match self.join(key, open) {
            Lookup::Open(connection) => return Some(Ok(connection)),
            Lookup::Opening(attempt) => (attempt, None),
            Lookup::First(attempt, work) => (attempt, Some(work)),
        };
        // A store in this process is open at once, and needs no task. Other stores connect under
        // timers, which an inline poll must leave to the task.
        if let Some(mut work) = work
            && (inline::is_polling() || (&mut work).now_or_never().is_none())
        {
            task::spawn(work);
        }
        attempt.outcome().await
    }

    /// Removes the connection for `key` if `is_target` accepts it, so that a newer one is kept.
    ///
    /// The caller drops the connection, because its `Drop` may lock this pool.
    #[must_use]
    pub(crate) fn remove(&self, key: &K, is_target: impl FnOnce(&C) -> bool) -> Option<C> {
        let mut entries = self.0.lock();
        match entries.get(key)? {
            PoolEntry::Open(connection) if is_target(connection) => {}
            _ => return None,
        }
        match entries.remove(key)? {
            PoolEntry::Open(connection) => Some(connection),
            PoolEntry::Opening(_) => None,
        }
    }

    /// All connections that were opened and not removed.
    #[cfg(feature = "cluster")]
    pub(crate) fn opened(&self) -> Vec<(K, C)> {
        let entries = self.0.lock();
        let opened = entries.iter().filter_map(|(key, entry)| match entry {
            PoolEntry::Open(connection) => Some((key.clone(), connection.clone())),
            PoolEntry::Opening(_) => None,
        });
        opened.collect()
    }

    /// How many connections there are, with those that are being opened.
    #[cfg(any(test, feature = "cluster"))]
    pub(crate) fn len(&self) -> usize {
        self.0.lock().len()
    }

    fn join(self: &Arc<Self>, key: K, open: impl FnOnce() -> Opening<C, E>) -> Lookup<C, E> {
        let mut entries = self.0.lock();
        match entries.get(&key) {
            Some(PoolEntry::Open(connection)) if connection.is_open() => {
                return Lookup::Open(connection.clone());
            }
            Some(PoolEntry::Opening(attempt)) => return Lookup::Opening(attempt.clone()),
            _ => {}
        }
        let (report, attempt) = Attempt::new();
        let closed = entries.insert(key.clone(), PoolEntry::Opening(attempt.clone()));
        drop(entries);
        let reservation = Reservation { pool: Arc::downgrade(self), key, attempt: attempt.clone() };
        let opening = open();
        let work = Box::pin(async move {
            reservation.fill(opening.await, report);
            // Dropped only now: the new connection may reuse resources of the closed one.
            drop(closed);
        });
        Lookup::First(attempt, work)
    }
}

enum Lookup<C, E> {
    Open(C),
    Opening(Attempt<Result<C, E>>),
    /// This caller started the attempt and must run it.
    First(Attempt<Result<C, E>>, BoxFuture<'static, ()>),
}

/// Reserves an entry for an attempt. Frees the entry if dropped unfilled, as at runtime shutdown.
struct Reservation<K, C, E>
where
    K: Clone + Eq + Hash + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    pool: Weak<Pool<K, C, E>>,
    key: K,
    attempt: Attempt<Result<C, E>>,
}

impl<K, C, E> Reservation<K, C, E>
where
    K: Clone + Eq + Hash + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    fn fill(self, outcome: Result<C, E>, report: Report<Result<C, E>>) {
        if let Some(pool) = self.pool.upgrade() {
            let mut entries = pool.0.lock();
            // Free the entry before waking the callers, so that a retry starts a new attempt.
            entries.remove(&self.key);
            if let Ok(connection) = &outcome
                && connection.is_open()
            {
                // A connection that closes after this check finds its entry and can remove it.
                entries.insert(self.key.clone(), PoolEntry::Open(connection.clone()));
            }
        }
        report.tell(outcome);
    }
}

impl<K, C, E> Drop for Reservation<K, C, E>
where
    K: Clone + Eq + Hash + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    fn drop(&mut self) {
        let Some(pool) = self.pool.upgrade() else { return };
        let mut entries = pool.0.lock();
        if let Some(PoolEntry::Opening(attempt)) = entries.get(&self.key)
            && attempt.is_same_as(&self.attempt)
        {
            entries.remove(&self.key);
        }
    }
}

impl<K, C, E> Default for Pool<K, C, E> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: fmt::Debug, C, E> fmt::Debug for Pool<K, C, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.lock();
        f.debug_set().entries(entries.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
    use std::task::Poll;

    use tokio::runtime::Builder;
    use tokio::sync::Notify;

    use super::*;
    use futures_util::future::join_all;

    #[derive(Clone, Debug)]
    struct Door(Arc<AtomicBool>);

    impl Pooled for Door {
        fn is_open(&self) -> bool {
            self.0.load(Ordering::SeqCst)
        }
    }

    fn door() -> Door {
        Door(Arc::new(AtomicBool::new(true)))
    }

    type Doors = Arc<Pool<u8, Door, &'static str>>;

    #[tokio::test]
    async fn one_attempt_serves_all_who_ask_also_when_the_first_one_leaves() {
        let (doors, attempts, go): (Doors, _, _) =
            (Arc::default(), Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
        let ask = || {
            let (attempts, go) = (Arc::clone(&attempts), Arc::clone(&go));
            doors.get_or_open(1, move || {
                attempts.fetch_add(1, Ordering::SeqCst);
                Box::pin(async move {
                    go.notified().await;
                    Ok(door())
                })
            })
        };
        let mut callers: Vec<_> = (0..3).map(|_| Box::pin(ask())).collect();
        poll_fn(|context| {
            assert!(callers.iter_mut().all(|caller| caller.as_mut().poll(context).is_pending()));
            Poll::Ready(())
        })
        .await;

        drop(callers.remove(0));
        go.notify_one();

        assert!(join_all(callers).await.iter().all(|outcome| matches!(outcome, Some(Ok(_)))));
        assert_eq!(attempts.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn failed_attempt_and_closed_connection_are_followed_by_a_new_attempt() {
        let doors: Doors = Arc::default();
        let failed = doors.get_or_open(1, || Box::pin(async { Err("no") })).await;
        assert_eq!(failed.unwrap().unwrap_err(), "no");
        assert_eq!(doors.len(), 0);

        let first = doors.get_or_open(1, || Box::pin(async { Ok(door()) })).await.unwrap().unwrap();
        first.0.store(false, Ordering::SeqCst);
        assert!(doors.get(&1).is_none());

        let second = doors.get_or_open(1, || Box::pin(async { Ok(door()) })).await;
        let second = second.unwrap().unwrap();
        assert!(doors.remove(&1, |door| Arc::ptr_eq(&door.0, &first.0)).is_none());
        assert!(doors.remove(&1, |door| Arc::ptr_eq(&door.0, &second.0)).is_some());
    }

    #[test]
    fn attempt_that_ends_with_its_runtime_frees_its_entry() {
        let doors: Doors = Arc::default();
        let runtime = || Builder::new_current_thread().build().unwrap();
        let ending = runtime();
        let never = || Box::pin(std::future::pending()) as Opening<Door, &'static str>;
        ending.block_on(async {
            let mut asking = Box::pin(doors.get_or_open(1, never));
            poll_fn(|context| Poll::Ready(asking.as_mut().poll(context).is_pending())).await
        });
        assert_eq!(doors.len(), 1);

        drop(ending);

        assert_eq!(doors.len(), 0);
        let next = runtime().block_on(doors.get_or_open(1, || Box::pin(async { Ok(door()) })));
        assert!(next.unwrap().is_ok());
    }
}
