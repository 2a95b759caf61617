//! `Channel` and `AdminChannel` on one connection to etcd.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::requests::Requests;
use super::sequencer::Sequencer;
use crate::backend::{
    Acquired, AdminChannel, BoxFuture, Channel, Contended, Holder, Issued, ListPage, Lock,
    Occupancy, Released, Renewal, Renewed, Replaced, StoreError, StoreResult,
};
use crate::util::timeout::READING_TIME;

#[derive(Debug)]
pub(super) struct EtcdChannel {
    requests: Requests,
    sequencer: Arc<Sequencer>,
    /// The runtime that runs the requests.
    runtime: Handle,
    /// The listener task, if this channel delivers events. Aborted when the channel is dropped.
    listener: Option<AbortHandle>,
}

/// Whether a request still runs if its caller is gone when its turn comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IfAbandoned {
    Run,
    Skip,
}

impl EtcdChannel {
    /// Must be called on the connection's runtime.
    pub(super) fn new(requests: Requests, listener: Option<AbortHandle>) -> Self {
        Self { requests, sequencer: Arc::default(), runtime: Handle::current(), listener }
    }

    /// Spawns `work` at the first poll. Once started, `work` continues even if the caller is gone,
    /// so it ends before the next request for any of `keys` starts.
    fn request<T, F>(
        &self,
        keys: Vec<Arc<str>>,
        if_abandoned: IfAbandoned,
        work: impl FnOnce(Requests) -> F + Send + 'static,
    ) -> BoxFuture<StoreResult<T>>
    where
        T: Send + 'static,
        F: Future<Output = StoreResult<T>> + Send + 'static,
    {
        let (requests, sequencer) = (self.requests.clone(), Arc::clone(&self.sequencer));
        let runtime = self.runtime.clone();
        Box::pin(async move {
            let mut reservation = sequencer.reserve(keys);
            let session = Arc::clone(&requests.session);
            let (sender, reply) = oneshot::channel();
            runtime.spawn(async move {
                let session = Arc::clone(&requests.session);
                let limit = session.config().response_timeout;
                let working = async {
                    reservation.wait().await;
                    if if_abandoned == IfAbandoned::Skip && sender.is_closed() {
                        return Err(closed(session.address()));
                    }
                    // An unanswered request may still take effect, so no other request may follow
                    // it on this connection. The session is closed in that case.
                    if session.is_open() {
                        work(requests).await
                    } else {
                        Err(closed(session.address()))
                    }
                };
                let reply = timeout(limit, working).await.unwrap_or_else(|_| {
                    session.close();
                    let address = session.address();
                    let text = format!("etcd at {address} did not answer within {limit:?}");
                    Err(StoreError::unavailable(text))
                });
                // The caller may be gone.
                drop(sender.send(reply));
                drop(reservation);
            });
            reply.await.unwrap_or_else(|_| Err(closed(session.address())))
        })
    }

    /// A request about `lock` that is skipped if its caller is gone.
    fn request_for<T, F>(
        &self,
        lock: &Lock,
        work: impl FnOnce(Requests, Lock) -> F + Send + 'static,
    ) -> BoxFuture<StoreResult<T>>
    where
        T: Send + 'static,
        F: Future<Output = StoreResult<T>> + Send + 'static,
    {
        let lock = lock.clone();
        self.request(vec![Arc::clone(&lock.key)], IfAbandoned::Skip, move |it| work(it, lock))
    }
}

impl Channel for EtcdChannel {
    fn is_open(&self) -> bool {
        self.requests.session.is_open()
    }

    fn answers_within(&self) -> Duration {
        self.requests.session.config().response_timeout + READING_TIME
    }

    fn retire(&self, _key: &str) {
        self.requests.session.close();
    }

    fn delivers_events(&self) -> bool {
        self.listener.is_some()
    }

    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>> {
        self.request_for(lock, async move |etcd, lock| etcd.acquire(&lock, lease).await)
    }

    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>> {
        if self.listener.is_none() {
            return Box::pin(async { Err(StoreError::not_listening()) });
        }
        self.request_for(lock, async move |etcd, lock| etcd.contend(&lock, lease, keep).await)
    }

    fn issue_token(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Issued>> {
        self.request_for(lock, async move |etcd, lock| etcd.issue_token(&lock, take).await)
    }

    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>> {
        let batch = batch.to_vec();
        let keys = batch.iter().map(|renewal| Arc::clone(&renewal.lock.key)).collect();
        self.request(keys, IfAbandoned::Skip, async move |etcd| etcd.renew(&batch).await)
    }

    fn release(&self, lock: &Lock, _claim: Duration) -> BoxFuture<StoreResult<Released>> {
        let (lock, keys) = (lock.clone(), vec![Arc::clone(&lock.key)]);
        self.request(keys, IfAbandoned::Run, async move |etcd| etcd.release(&lock).await)
    }

    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
        let key = Arc::clone(key);
        let keys = vec![Arc::clone(&key)];
        self.request(keys, IfAbandoned::Skip, async move |etcd| etcd.inspect(&key).await)
    }

    fn into_admin(self: Arc<Self>) -> Option<Arc<dyn AdminChannel>> {
        Some(self)
    }
}

impl AdminChannel for EtcdChannel {
    fn look(&self, key: &Arc<str>, most: usize) -> BoxFuture<StoreResult<Occupancy>> {
        let key = Arc::clone(key);
        let keys = vec![Arc::clone(&key)];
        self.request(keys, IfAbandoned::Skip, async move |etcd| etcd.look(&key, most).await)
    }

    fn list(&self, prefix: &Arc<str>, from: Arc<str>) -> BoxFuture<StoreResult<ListPage>> {
        let prefix = Arc::clone(prefix);
        self.request(Vec::new(), IfAbandoned::Skip, async move |etcd| {
            etcd.list(&prefix, from).await
        })
    }

    fn replace(
        &self,
        former: Option<&Arc<str>>,
        lock: &Lock,
        lease: Duration,
    ) -> BoxFuture<StoreResult<Replaced>> {
        let former = former.cloned();
        self.request_for(lock, async move |etcd, lock| {
            etcd.replace(former.as_deref(), &lock, lease).await
        })
    }

    fn announce(&self, key: &Arc<str>) -> BoxFuture<StoreResult<()>> {
        let key = Arc::clone(key);
        self.request(Vec::new(), IfAbandoned::Skip, async move |etcd| etcd.announce(&key).await)
    }
}

impl Drop for EtcdChannel {
    fn drop(&mut self) {
        if let Some(listener) = &self.listener {
            listener.abort();
        }
    }
}

fn closed(address: &str) -> StoreError {
    StoreError::unavailable(format!("the connection to etcd at {address} is closed"))
}
