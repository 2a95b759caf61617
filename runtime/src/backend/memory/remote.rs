//! A memory store behind a simulated network, with connections and a driver as on Redis.

use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;
use std::{fmt, io};

use futures_util::FutureExt;
use uuid::Uuid;

use super::{MemoryBackend, MemoryChannel, MemoryStore};
use crate::backend::slots::Slots;
use crate::backend::toolkit::per_runtime::{Connect, Opened, PerRuntime};
use crate::backend::toolkit::reporter::Reporter;
use crate::backend::{
    Acquired, AdminChannel, Backend, BoxFuture, Capabilities, Channel, Contended, Events, Holder,
    Issued, ListPage, Lock, Occupancy, Released, Renewal, Renewed, Replaced, StoreError,
    StoreResult,
};
use crate::util::random;
use crate::util::simulated::{Line, world};

pub(crate) type RemoteBackend = PerRuntime<Remote>;

#[derive(Debug)]
pub(crate) struct Remote {
    store: MemoryBackend,
}

/// A channel at the far end of a line.
struct RemoteChannel {
    line: Arc<dyn Line>,
    far: Arc<dyn Channel>,
    slots: Option<Slots>,
}

/// A client as the store sees it, at the far end of a line.
struct RemoteClient {
    line: Weak<dyn Line>,
    far: Reporter,
}

impl MemoryStore {
    /// The holders of `key` with their remaining time, and how many contenders wait.
    #[doc(hidden)]
    #[must_use]
    pub fn __look(&self, key: &str) -> (Vec<(Arc<str>, Duration)>, usize) {
        let seen = self.lock().look(key, usize::MAX, self.0.clock.now()).unwrap_or_default();
        (seen.holders.into_iter().map(|it| (it.owner, it.remaining)).collect(), seen.waiting_total)
    }
}

impl RemoteBackend {
    pub(crate) fn new(store: &MemoryStore, claim: Duration) -> Self {
        let channel = Arc::new(MemoryChannel { store: store.clone(), claim, listener: None });
        // Listeners are told in the order of their ids.
        let store = MemoryBackend { channel, id: Uuid::from_u64_pair(random::draw(), 0) };
        Self::of(Remote { store })
    }
}

impl Connect for Remote {
    fn capabilities(&self) -> Capabilities {
        Capabilities::FULL
    }

    async fn connect(&self, reporter: Reporter) -> Opened {
        let far = Arc::clone(&self.store.channel);
        Ok(Arc::new(RemoteChannel::new(open_line(reporter).await?, far)))
    }

    async fn open_listening(&self, events: Weak<dyn Events>) -> Opened {
        let far = Reporter::to(events);
        let line = open_line(far.clone()).await?;
        let events = Arc::new(RemoteClient { line: Arc::downgrade(&line), far });
        let far = self.store.open_listening(Arc::<RemoteClient>::downgrade(&events)).await?;
        line.keep(events);
        Ok(Arc::new(RemoteChannel::new(line, far)))
    }
}

async fn open_line(reporter: Reporter) -> StoreResult<Arc<dyn Line>> {
    let opening = world().expect("made in a world").open_line(Box::new(move || reporter.closed()));
    opening.await.map_err(|error| StoreError::unavailable(error.to_string()))
}

impl RemoteChannel {
    fn new(line: Arc<dyn Line>, far: Arc<dyn Channel>) -> Self {
        Self { slots: line.slots().map(Slots::new), line, far }
    }

    /// Has `request` take effect when it arrives. The memory store answers at the first poll.
    fn send<'a, T: Send + 'static>(
        &self,
        name: &'static str,
        locks: impl IntoIterator<Item = &'a Lock>,
        request: BoxFuture<StoreResult<T>>,
    ) -> BoxFuture<StoreResult<T>> {
        let owners = locks.into_iter().map(|lock| Arc::clone(&lock.owner)).collect();
        let (line, (reply, replies)) = (Arc::clone(&self.line), mpsc::channel());
        let execute = Box::new(move || drop(reply.send(request.now_or_never())));
        Box::pin(async move {
            let answered = line.send(name, owners, execute).await;
            answered.map_err(|error| match error.kind() {
                io::ErrorKind::TimedOut => StoreError::timed_out(error.to_string()),
                _ => StoreError::unavailable(error.to_string()),
            })?;
            replies.try_recv().ok().flatten().expect("a request is executed before its reply")
        })
    }

    fn admin(&self) -> Arc<dyn AdminChannel> {
        Arc::clone(&self.far).into_admin().expect("the memory store has these requests")
    }
}

impl Channel for RemoteChannel {
    fn is_open(&self) -> bool {
        self.line.is_open()
    }

    fn silent_for(&self, _key: &str) -> Duration {
        self.line.silent_for()
    }

    fn retire(&self, _key: &str) {
        self.line.retire();
    }

    fn slots(&self) -> Option<&Slots> {
        let slots = self.slots.as_ref()?;
        slots.set_limit(self.line.slots()?);
        Some(slots)
    }

    fn delivers_events(&self) -> bool {
        true
    }

    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>> {
        self.send("acquire", [lock], self.far.acquire(lock, lease))
    }

    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>> {
        self.send("contend", [lock], self.far.contend(lock, lease, keep))
    }

    fn issue_token(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Issued>> {
        self.send("issue_token", [lock], self.far.issue_token(lock, take))
    }

    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>> {
        self.send("renew", batch.iter().map(|it| &it.lock), self.far.renew(batch))
    }

    fn bring_along(
        &self,
        holder: &Renewal,
        others: &[Renewal],
    ) -> BoxFuture<StoreResult<(Renewed, usize)>> {
        let locks = [holder].into_iter().chain(others).map(|it| &it.lock);
        self.send("bring_along", locks, self.far.bring_along(holder, others))
    }

    fn release(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        self.send("release", [lock], self.far.release(lock, claim))
    }

    fn wake(&self, key: &Arc<str>, claim: Duration) -> BoxFuture<StoreResult<bool>> {
        self.send("wake", [], self.far.wake(key, claim))
    }

    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
        self.send("inspect", [], self.far.inspect(key))
    }

    fn into_admin(self: Arc<Self>) -> Option<Arc<dyn AdminChannel>> {
        Some(self)
    }
}

impl AdminChannel for RemoteChannel {
    fn look(&self, key: &Arc<str>, most: usize) -> BoxFuture<StoreResult<Occupancy>> {
        self.send("look", [], self.admin().look(key, most))
    }

    fn list(&self, prefix: &Arc<str>, from: Arc<str>) -> BoxFuture<StoreResult<ListPage>> {
        self.send("list", [], self.admin().list(prefix, from))
    }

    fn replace(
        &self,
        former: Option<&Arc<str>>,
        lock: &Lock,
        lease: Duration,
    ) -> BoxFuture<StoreResult<Replaced>> {
        self.send("replace", [lock], self.admin().replace(former, lock, lease))
    }

    fn announce(&self, key: &Arc<str>) -> BoxFuture<StoreResult<()>> {
        self.send("announce", [], self.admin().announce(key))
    }
}

impl RemoteClient {
    fn push(&self, event: impl FnOnce(&dyn Events) + Send + 'static) {
        if let (Some(line), client) = (self.line.upgrade(), self.far.clone()) {
            line.push(Box::new(move || client.tell(event)));
        }
    }
}

impl Events for RemoteClient {
    fn granted(&self, key: &str, owner: &str) {
        let (key, owner) = (key.to_owned(), owner.to_owned());
        self.push(move |client| client.granted(&key, &owner));
    }

    fn next_in_line(&self, key: &str, owner: &str, claim: Duration) {
        let (key, owner) = (key.to_owned(), owner.to_owned());
        self.push(move |client| client.next_in_line(&key, &owner, claim));
    }

    fn replaced(&self, key: &str) {
        let key = key.to_owned();
        self.push(move |client| client.replaced(&key));
    }

    fn interrupted(&self) {
        self.push(|client| client.interrupted());
    }
}

impl fmt::Debug for RemoteChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RemoteChannel").field(&self.far).finish()
    }
}
