//! Leaves a key free for a moment after each release, for programs that poll for it.
//!
//! An ordinary release grants the lock to the next contender in the same step, so under load such programs never find
//! it free. Here a release frees it and wakes the next contender, whose driver lets the moment pass before it asks. The
//! client that released counts the lock as held for a little longer, so that it comes after that contender.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::backend::{
    Acquired, AdminChannel, Backend, BoxFuture, Capabilities, Channel, Contended, Events, Holder,
    Issued, Lock, Released, Renewal, Renewed, StoreResult, StoreWarning,
};
use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::Mutex;

/// A store whose locks stay free for a moment after each release.
#[derive(Debug)]
pub(crate) struct LeaveFreeBackend {
    store: Arc<dyn Backend>,
    pauses: Arc<Pauses>,
}

#[derive(Debug)]
struct LeaveFreeChannel {
    store: Arc<dyn Channel>,
    pauses: Arc<Pauses>,
}

/// The keys that this client has just released and must not acquire yet.
struct Pauses {
    length: Duration,
    clock: Clock,
    by_key: Mutex<HashMap<Arc<str>, Pause>>,
}

struct Pause {
    /// The owner whose release started the pause.
    owner: Arc<str>,
    until: Timestamp,
}

impl LeaveFreeBackend {
    pub(crate) fn new(store: Arc<dyn Backend>, moment: Duration) -> Self {
        let pauses =
            Pauses { length: moment + HEAD_START, clock: store.clock(), by_key: Mutex::default() };
        Self { store, pauses: Arc::new(pauses) }
    }

    fn with_pauses(
        &self,
        opening: BoxFuture<StoreResult<Arc<dyn Channel>>>,
    ) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let pauses = Arc::clone(&self.pauses);
        Box::pin(
            async move { Ok(Arc::new(LeaveFreeChannel { store: opening.await?, pauses }) as _) },
        )
    }
}

impl Backend for LeaveFreeBackend {
    fn capabilities(&self) -> Capabilities {
        self.store.capabilities()
    }

    fn shard(&self, key: &str) -> usize {
        self.store.shard(key)
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        let (store, pauses) = (self.store.channel()?, Arc::clone(&self.pauses));
        Some(Arc::new(LeaveFreeChannel { store, pauses }))
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        self.with_pauses(self.store.open())
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        self.with_pauses(self.store.open_listening(events))
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.store.tell_losses_to(events);
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        self.store.take_warnings()
    }
}

impl LeaveFreeChannel {
    /// Frees the lock and wakes the next contender. `release` sends a release with the given claim
    /// time; zero grants the lock to nobody.
    fn free(
        &self,
        lock: &Lock,
        claim: Duration,
        release: impl FnOnce(Duration) -> BoxFuture<StoreResult<Released>>,
    ) -> BoxFuture<StoreResult<Released>> {
        if !lock.kind.is_exclusive() {
            return release(claim);
        }
        let freeing = release(Duration::ZERO);
        let waking = self.store.wake(&lock.key, claim + self.pauses.length);
        let (pauses, lock) = (Arc::clone(&self.pauses), lock.clone());
        Box::pin(async move {
            // Pause before sending: the next local caller does not wait for the reply.
            pauses.begin(&lock, Duration::ZERO);
            let sent_at = pauses.clock.now();
            let released = freeing.await.inspect_err(|_| pauses.cancel(&lock))?;
            if released == Released::Freed {
                // Restart the pause now that the key is surely free. The next contender's delay
                // starts one round trip later, and its request takes another.
                pauses.begin(&lock, 2 * pauses.clock.now().since(sent_at));
            } else {
                pauses.cancel(&lock);
            }
            if matches!(released, Released::Freed | Released::Gone) {
                // If this fails, contenders fall back on polling, as after a lost message.
                drop(waking.await);
            }
            Ok(released)
        })
    }
}

impl Channel for LeaveFreeChannel {
    fn is_open(&self) -> bool {
        self.store.is_open()
    }

    fn silent_for(&self, key: &str) -> Duration {
        self.store.silent_for(key)
    }

    fn retire(&self, key: &str) {
        self.store.retire(key);
    }

    fn look_for_successor(&self) -> BoxFuture<()> {
        self.store.look_for_successor()
    }

    fn shard(&self, key: &str) -> usize {
        self.store.shard(key)
    }

    fn delivers_events(&self) -> bool {
        self.store.delivers_events()
    }

    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>> {
        match self.pauses.holder(lock) {
            Some(holder) => Box::pin(async { Ok(Acquired::HeldBy(holder.owner)) }),
            None => self.store.acquire(lock, lease),
        }
    }

    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>> {
        match self.pauses.holder(lock) {
            Some(Holder { owner: holder, remaining }) => {
                Box::pin(async move { Ok(Contended::Held { holder, remaining }) })
            }
            None => self.store.contend(lock, lease, keep),
        }
    }

    fn issue_token(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Issued>> {
        match take.and_then(|_| self.pauses.holder(lock)) {
            Some(holder) => Box::pin(async { Ok(Issued::HeldBy(holder.owner)) }),
            None => self.store.issue_token(lock, take),
        }
    }

    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>> {
        self.store.renew(batch)
    }

    fn bring_along(
        &self,
        holder: &Renewal,
        others: &[Renewal],
    ) -> BoxFuture<StoreResult<(Renewed, usize)>> {
        self.store.bring_along(holder, others)
    }

    fn release(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        self.free(lock, claim, |claim| self.store.release(lock, claim))
    }

    fn release_in_order(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        // The reply may never be read, for example if the program exits. So also notify the next
        // contender in the same write; it asks for the lock only after the pause.
        let telling = self.store.wake(&lock.key, claim + self.pauses.length);
        let freeing = self.free(lock, claim, |claim| self.store.release_in_order(lock, claim));
        Box::pin(async move { tokio::join!(biased; telling, freeing).1 })
    }

    fn wake(&self, key: &Arc<str>, claim: Duration) -> BoxFuture<StoreResult<bool>> {
        self.store.wake(key, claim)
    }

    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
        self.store.inspect(key)
    }

    fn into_admin(self: Arc<Self>) -> Option<Arc<dyn AdminChannel>> {
        Arc::clone(&self.store).into_admin()
    }
}

impl Pauses {
    /// Starts or restarts a pause. Does nothing during another owner's pause: then `lock` belongs
    /// to a waiter that gave up.
    fn begin(&self, lock: &Lock, longer: Duration) {
        if self.holder(lock).is_some() {
            return;
        }
        let now = self.clock.now();
        let mut by_key = self.by_key.lock();
        if by_key.len() == by_key.capacity() {
            by_key.retain(|_, pause| pause.until > now);
            // Amortizes the sweep: at least `left` inserts pass before the next sweep.
            let left = by_key.len();
            by_key.reserve(left);
        }
        let pause = Pause { owner: Arc::clone(&lock.owner), until: now + self.length + longer };
        by_key.insert(Arc::clone(&lock.key), pause);
    }

    /// Ends the owner's pause, because its release failed or freed nothing.
    fn cancel(&self, lock: &Lock) {
        let mut by_key = self.by_key.lock();
        if by_key.get(&lock.key).is_some_and(|pause| pause.owner == lock.owner) {
            by_key.remove(&lock.key);
        }
    }

    /// The other owner that counts as the holder of the key during its pause.
    fn holder(&self, lock: &Lock) -> Option<Holder> {
        let by_key = self.by_key.lock();
        let pause = by_key.get(&lock.key).filter(|pause| pause.owner != lock.owner)?;
        let remaining = pause.until.since(self.clock.now());
        (!remaining.is_zero()).then(|| Holder { owner: Arc::clone(&pause.owner), remaining })
    }
}

impl fmt::Debug for Pauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pauses").field("length", &self.length).finish_non_exhaustive()
    }
}

/// How long the next contender has to receive the notification and ask for the lock, before the
/// releasing client asks again.
const HEAD_START: Duration = Duration::from_millis(5);
