//! A pool with one connection per key. Concurrent callers share one attempt to open it.
//!
//! A caller that finds no open connection starts an attempt, or joins the one under way. The
//! attempt is a task of its own: the caller that started it may be cancelled, and the others still
//! get the result.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;

use super::attempt::{Attempt, Report};
use super::task::{self, Work};

/// Something that takes time to open, and may close by itself.
pub(crate) trait Pooled: Clone + Send + Sync + 'static {
    fn is_open(&self) -> bool;
}

/// Connections `C` by keys `K`.
pub(crate) struct Pool<K, C, E>(Mutex<Slots<K, C, E>>);

/// One slot per key. There are few keys, so a linear search is enough.
type Slots<K, C, E> = Vec<(K, Slot<C, E>)>;

enum Slot<C, E> {
    Open(C),
    Opening(Attempt<Result<C, E>>),
}

type Opening<C, E> = Pin<Box<dyn Future<Output = Result<C, E>> + Send>>;

impl<K, C, E> Pool<K, C, E>
where
    K: Clone + Eq + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    /// The connection, if it is open.
    pub(crate) fn get(&self, key: &K) -> Option<C> {
        match find(&self.slots(), key)? {
            Slot::Open(connection) if connection.is_open() => Some(connection.clone()),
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
        if let Some(mut work) = work {
            // A store in this process is open at once, and needs no task.
            if poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await.is_pending() {
                task::spawn(work);
            }
        }
        attempt.outcome().await
    }

    /// Removes the connection for `key` if `is_target` accepts it, so that a newer one is kept.
    ///
    /// The caller drops the connection, because its `Drop` may lock this pool.
    #[must_use]
    pub(crate) fn remove(&self, key: &K, is_target: impl FnOnce(&C) -> bool) -> Option<C> {
        let mut slots = self.slots();
        match find(&slots, key)? {
            Slot::Open(connection) if is_target(connection) => {}
            _ => return None,
        }
        match take(&mut slots, key)? {
            Slot::Open(connection) => Some(connection),
            Slot::Opening(_) => None,
        }
    }

    /// All connections that were opened and not removed.
    #[cfg(feature = "cluster")]
    pub(crate) fn opened(&self) -> Vec<(K, C)> {
        let slots = self.slots();
        let opened = slots.iter().filter_map(|(key, slot)| match slot {
            Slot::Open(connection) => Some((key.clone(), connection.clone())),
            Slot::Opening(_) => None,
        });
        opened.collect()
    }

    /// How many connections there are, with those that are being opened.
    #[cfg(any(test, feature = "cluster"))]
    pub(crate) fn len(&self) -> usize {
        self.slots().len()
    }

    fn join(self: &Arc<Self>, key: K, open: impl FnOnce() -> Opening<C, E>) -> Lookup<C, E> {
        let mut slots = self.slots();
        match find(&slots, &key) {
            Some(Slot::Open(connection)) if connection.is_open() => {
                return Lookup::Open(connection.clone());
            }
            Some(Slot::Opening(attempt)) => return Lookup::Opening(attempt.clone()),
            _ => {}
        }
        let (report, attempt) = Attempt::new();
        let closed = take(&mut slots, &key);
        slots.push((key.clone(), Slot::Opening(attempt.clone())));
        drop(slots);
        let reservation = Reservation { pool: Arc::downgrade(self), key, attempt: attempt.clone() };
        let opening = open();
        let work = Box::pin(async move {
            reservation.fill(opening.await, report);
            // Dropped only now: the new connection may reuse resources of the closed one.
            drop(closed);
        });
        Lookup::First(attempt, work)
    }

    fn slots(&self) -> MutexGuard<'_, Slots<K, C, E>> {
        // Each change is one insertion or removal, so the list is consistent even if the mutex is
        // poisoned.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn find<'a, K: Eq, C, E>(slots: &'a Slots<K, C, E>, key: &K) -> Option<&'a Slot<C, E>> {
    Some(&slots[position(slots, key)?].1)
}

fn take<K: Eq, C, E>(slots: &mut Slots<K, C, E>, key: &K) -> Option<Slot<C, E>> {
    let at = position(slots, key)?;
    Some(slots.swap_remove(at).1)
}

fn position<K: Eq, C, E>(slots: &Slots<K, C, E>, key: &K) -> Option<usize> {
    slots.iter().position(|(known, _)| known == key)
}

enum Lookup<C, E> {
    Open(C),
    Opening(Attempt<Result<C, E>>),
    /// This caller started the attempt and must run the `Work`.
    First(Attempt<Result<C, E>>, Work),
}

/// Reserves a slot for an attempt. Frees the slot if dropped unfilled, as at runtime shutdown.
struct Reservation<K, C, E>
where
    K: Clone + Eq + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    pool: Weak<Pool<K, C, E>>,
    key: K,
    attempt: Attempt<Result<C, E>>,
}

impl<K, C, E> Reservation<K, C, E>
where
    K: Clone + Eq + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    fn fill(self, outcome: Result<C, E>, report: Report<Result<C, E>>) {
        if let Some(pool) = self.pool.upgrade() {
            let mut slots = pool.slots();
            // Free the slot before waking the callers, so that a retry starts a new attempt.
            take(&mut slots, &self.key);
            if let Ok(connection) = &outcome
                && connection.is_open()
            {
                // A connection that closes after this check finds its slot and can remove it.
                slots.push((self.key.clone(), Slot::Open(connection.clone())));
            }
        }
        report.tell(outcome);
    }
}

impl<K, C, E> Drop for Reservation<K, C, E>
where
    K: Clone + Eq + Send + 'static,
    C: Pooled,
    E: Clone + Send + Sync + 'static,
{
    fn drop(&mut self) {
        let Some(pool) = self.pool.upgrade() else { return };
        let mut slots = pool.slots();
        if let Some(Slot::Opening(attempt)) = find(&slots, &self.key)
            && attempt.is_same_as(&self.attempt)
        {
            take(&mut slots, &self.key);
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
        let slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        f.debug_set().entries(slots.iter().map(|(key, _)| key)).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use tokio::runtime::Builder;
    use tokio::sync::Notify;

    use super::*;
    use crate::util::join::all;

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

        assert!(all(callers).await.iter().all(|outcome| matches!(outcome, Some(Ok(_)))));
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
    fn attempt_that_ends_with_its_runtime_frees_its_slot() {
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
