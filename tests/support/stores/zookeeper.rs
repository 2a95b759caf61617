//! Locks in ZooKeeper: a path of its own for each test, on a server that the tests of this process share.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use async_trait::async_trait;
use distlock::{LockClient, LockClientBuilder};
use percent_encoding::percent_decode_str;
use tokio::runtime::{Builder, Runtime};
use zookeeper_client::{Client, Error};

use super::super::ZookeeperServer;
use super::{OtherStore, Store};

#[derive(Debug)]
struct LockPath {
    shared: Arc<Shared>,
    root: String,
}

/// The server, and a session for inspecting it.
struct Shared {
    server: ZookeeperServer,
    observer: Client,
    /// The runtime that drives the session of `observer`. Taken in `drop`.
    home: Option<Runtime>,
}

impl Store {
    pub(crate) fn zookeeper() -> Self {
        static PATHS: AtomicUsize = AtomicUsize::new(0);
        let root = format!("/locks-{}", PATHS.fetch_add(1, Ordering::Relaxed));
        Self::Other(Arc::new(LockPath { shared: Shared::get(), root }))
    }
}

impl Shared {
    /// Returns the shared server, which stops when its last user drops it.
    fn get() -> Arc<Self> {
        static SHARED: Mutex<Weak<Shared>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        shared.upgrade().unwrap_or_else(|| {
            let started = Arc::new(Self::start());
            *shared = Arc::downgrade(&started);
            started
        })
    }

    fn start() -> Self {
        let server = ZookeeperServer::start();
        let home = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let observer = home.block_on(Client::connect(&server.address())).unwrap();
        Self { server, observer, home: Some(home) }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // The last user may be a task, where nothing may block.
        if let Some(home) = self.home.take() {
            home.shutdown_background();
        }
    }
}

impl LockPath {
    /// The paths of the nodes in the queue of `key`, the holder's first.
    async fn queue(&self, key: &str) -> Vec<String> {
        let observer = &self.shared.observer;
        observer.sync("/").await.unwrap();
        for name in there(observer.list_children(&self.root).await).unwrap_or_default() {
            let directory = format!("{}/{name}", self.root);
            let text = there(observer.get_data(&directory).await);
            if text.is_some_and(|(text, _)| text == key.as_bytes()) {
                let mut names = there(observer.list_children(&directory).await).unwrap_or_default();
                names.sort_by_key(|name| name.rsplit_once('#').unwrap().1.parse::<u32>().unwrap());
                return names.iter().map(|name| format!("{directory}/{name}")).collect();
            }
        }
        Vec::new()
    }
}

/// Unwraps a reply; `None` if the node does not exist.
fn there<T>(answer: Result<T, Error>) -> Option<T> {
    match answer {
        Err(Error::NoNode) => None,
        answer => Some(answer.unwrap()),
    }
}

#[async_trait]
impl OtherStore for LockPath {
    fn builder(&self) -> LockClientBuilder {
        let url = format!("zookeeper://{}{}?session=60s", self.shared.server.address(), self.root);
        // Long timeouts: on a busy machine each request waits for nine threads, five of them in the
        // JVM.
        LockClient::builder().url(url).connect_timeout(SLOW).response_timeout(SLOW)
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        let queue = self.queue(key).await;
        let name = queue.first()?.rsplit_once('/')?.1;
        Some(percent_decode_str(name.rsplit_once('#')?.0).decode_utf8().unwrap().into())
    }

    async fn remove(&self, key: &str) {
        if let Some(holder) = self.queue(key).await.first() {
            there(self.shared.observer.delete(holder, None).await);
        }
    }

    async fn waiting(&self, key: &str) -> usize {
        self.queue(key).await.len().saturating_sub(1)
    }
}

const SLOW: Duration = Duration::from_secs(20);

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.server.fmt(f)
    }
}
