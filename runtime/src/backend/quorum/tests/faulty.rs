//! A node in memory with a network in front of it: requests and replies take time, get lost, and
//! arrive after their connection was given up.

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::backend::memory::{MemoryBackend, MemoryStore};
use crate::backend::{
    Acquired, Backend, BoxFuture, Capabilities, Channel, Contended, DriverHome, Events, Freed,
    Holder, Issued, Lock, NodeChannel, Released, Renewal, Renewed, StoreError, StoreErrorKind,
    StoreResult,
};
use crate::util::clock::Clock;

/// The delay or loss of a request and its reply.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fate {
    /// How long the request takes to reach the node; `None` if it is lost.
    pub(super) to_node: Option<Duration>,
    /// How long the reply takes; none if it never arrives.
    pub(super) back: Option<Duration>,
}

impl Fate {
    pub(super) const PROMPT: Self =
        Self { to_node: Some(Duration::ZERO), back: Some(Duration::ZERO) };
    pub(super) const LOST: Self = Self { to_node: None, back: None };
    pub(super) const UNANSWERED: Self = Self { to_node: Some(Duration::ZERO), back: None };
}

/// Chooses the fate of each request by its kind.
pub(super) type Oracle = Arc<dyn Fn(What) -> Fate + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum What {
    Take,
    Renew,
    Release,
    Other,
}

/// A node, as the test sees it.
#[derive(Clone)]
pub(super) struct Faulty {
    pub(super) store: MemoryStore,
    network: Arc<Network>,
}

struct Network {
    oracle: Mutex<Oracle>,
    /// Whether new connections are refused.
    refused: Mutex<bool>,
    /// Whether requests fail before they are sent.
    withdraws: Mutex<bool>,
    /// How long `open` takes.
    open_delay: Mutex<Option<Duration>>,
    channels: Mutex<Vec<Weak<Link>>>,
}

/// One connection.
struct Link {
    closed: OnceLock<()>,
    last_arrival: Mutex<Option<Instant>>,
}

impl Faulty {
    pub(super) fn new() -> Self {
        let network = Network {
            oracle: Mutex::new(Arc::new(|_| Fate::PROMPT)),
            refused: Mutex::new(false),
            withdraws: Mutex::new(false),
            open_delay: Mutex::new(None),
            channels: Mutex::default(),
        };
        Self { store: MemoryStore::new(), network: Arc::new(network) }
    }

    pub(super) fn fates(&self, oracle: impl Fn(What) -> Fate + Send + Sync + 'static) {
        *self.network.oracle.lock().unwrap() = Arc::new(oracle);
    }

    pub(super) fn all(&self, fate: Fate) {
        self.fates(move |_| fate);
    }

    /// Makes each request fail like one that was withdrawn from its batch.
    pub(super) fn withdraw_all(&self) {
        *self.network.withdraws.lock().unwrap() = true;
    }

    /// Closes all connections, and sets whether new ones are refused.
    pub(super) fn cut(&self, refused: bool) {
        *self.network.refused.lock().unwrap() = refused;
        for link in self.network.channels.lock().unwrap().drain(..) {
            if let Some(link) = link.upgrade() {
                let _ = link.closed.set(());
            }
        }
    }

    /// Closes all connections, and makes each `open` take `delay`.
    pub(super) fn cut_and_open_after(&self, delay: Duration) {
        self.cut(false);
        *self.network.open_delay.lock().unwrap() = Some(delay);
    }

    /// A backend through which one client reaches the node.
    pub(super) fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(FaultyBackend {
            inner: Arc::new(MemoryBackend::new(&self.store)),
            network: Arc::clone(&self.network),
            channel: Mutex::new(None),
        })
    }
}

struct FaultyBackend {
    inner: Arc<MemoryBackend>,
    network: Arc<Network>,
    channel: Mutex<Option<Arc<FaultyChannel>>>,
}

impl FaultyBackend {
    fn wrap(&self, inner: Arc<dyn Channel>) -> Arc<FaultyChannel> {
        let link = Arc::new(Link { closed: OnceLock::new(), last_arrival: Mutex::new(None) });
        self.network.channels.lock().unwrap().push(Arc::downgrade(&link));
        let inner = inner.into_node().unwrap();
        Arc::new(FaultyChannel { inner, network: Arc::clone(&self.network), link })
    }

    fn refusal(&self) -> StoreResult<()> {
        if *self.network.refused.lock().unwrap() {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "refused"));
        }
        Ok(())
    }

    fn now(&self) -> StoreResult<Arc<dyn Channel>> {
        let mut slot = self.channel.lock().unwrap();
        if let Some(channel) = slot.as_ref().filter(|channel| channel.is_open()) {
            return Ok(Arc::clone(channel) as Arc<dyn Channel>);
        }
        self.refusal()?;
        let channel = self.wrap(self.inner.channel().unwrap());
        *slot = Some(Arc::clone(&channel));
        Ok(channel)
    }
}

impl Backend for FaultyBackend {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn clock(&self) -> Clock {
        self.inner.clock()
    }

    fn driver_home(&self) -> DriverHome {
        DriverHome::Caller
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        self.now().ok()
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let opened = self.now();
        let delay = *self.network.open_delay.lock().unwrap();
        Box::pin(async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            opened
        })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let refusal = self.refusal();
        let inner = self.inner.open_listening(events);
        // A store in memory opens at once.
        let inner = futures_now(inner);
        let wrapped = refusal.and(inner).map(|inner| self.wrap(inner) as Arc<dyn Channel>);
        Box::pin(async move { wrapped })
    }
}

fn futures_now<T>(mut future: BoxFuture<T>) -> T {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match future.as_mut().poll(&mut context) {
        std::task::Poll::Ready(output) => output,
        std::task::Poll::Pending => panic!("a store in memory answers at once"),
    }
}

struct FaultyChannel {
    inner: Arc<dyn NodeChannel>,
    network: Arc<Network>,
    link: Arc<Link>,
}

impl FaultyChannel {
    fn through<T: Send + 'static>(
        &self,
        what: What,
        request: BoxFuture<StoreResult<T>>,
    ) -> BoxFuture<StoreResult<T>> {
        let (network, link) = (Arc::clone(&self.network), Arc::clone(&self.link));
        Box::pin(async move {
            let closed = || Err(StoreError::new(StoreErrorKind::Unavailable, "cut"));
            if link.closed.get().is_some() {
                return closed();
            }
            if *network.withdraws.lock().unwrap() {
                return Err(StoreError::transient("withdrawn").unsent());
            }
            let oracle = Arc::clone(&network.oracle.lock().unwrap());
            let fate = oracle(what);
            let Some(to_node) = fate.to_node else { return std::future::pending().await };
            let prompt = to_node.is_zero() && link.last_arrival.lock().unwrap().is_none();
            if prompt && fate.back == Some(Duration::ZERO) {
                return request.await;
            }
            // The request arrives in order, even if the caller drops its future.
            let arrival = {
                let mut last = link.last_arrival.lock().unwrap();
                let after_last = last.map(|last| last + Duration::from_millis(1));
                let arrival = after_last.unwrap_or_else(Instant::now).max(Instant::now() + to_node);
                *last = Some(arrival);
                arrival
            };
            let (sender, reply) = oneshot::channel();
            tokio::spawn(async move {
                sleep_until(arrival).await;
                let _ = sender.send(request.await);
            });
            let Some(back) = fate.back else { return std::future::pending().await };
            let reply = reply.await;
            tokio::time::sleep(back).await;
            if link.closed.get().is_some() {
                return closed();
            }
            reply.unwrap_or_else(|_| closed())
        })
    }
}

impl Channel for FaultyChannel {
    fn is_open(&self) -> bool {
        self.link.closed.get().is_none()
    }

    fn retire(&self, _key: &str) {
        let _ = self.link.closed.set(());
    }

    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>> {
        self.through(What::Take, self.inner.acquire(lock, lease))
    }

    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>> {
        self.through(What::Take, self.inner.contend(lock, lease, keep))
    }

    fn issue_token(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Issued>> {
        self.through(What::Take, self.inner.issue_token(lock, take))
    }

    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>> {
        self.through(What::Renew, self.inner.renew(batch))
    }

    fn release(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        self.through(What::Release, self.inner.release(lock, claim))
    }

    fn wake(&self, key: &Arc<str>, claim: Duration) -> BoxFuture<StoreResult<bool>> {
        self.through(What::Other, self.inner.wake(key, claim))
    }

    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
        self.through(What::Other, self.inner.inspect(key))
    }

    fn delivers_events(&self) -> bool {
        true
    }

    fn into_node(self: Arc<Self>) -> Option<Arc<dyn NodeChannel>> {
        Some(self)
    }
}

impl NodeChannel for FaultyChannel {
    fn free(&self, lock: &Lock) -> BoxFuture<StoreResult<Freed>> {
        self.through(What::Release, self.inner.free(lock))
    }

    fn raise(&self, lock: &Lock, token: u64) -> BoxFuture<StoreResult<Issued>> {
        self.through(What::Other, self.inner.raise(lock, token))
    }
}

impl fmt::Debug for FaultyBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyBackend").finish_non_exhaustive()
    }
}

impl fmt::Debug for FaultyChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyChannel").finish_non_exhaustive()
    }
}
