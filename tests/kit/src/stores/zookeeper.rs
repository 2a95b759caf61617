//! Locks in ZooKeeper: a path of its own for each test, on a server that the tests of this process share.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use distlock::settings::LockClientBuilder;
use percent_encoding::percent_decode_str;
use tokio::runtime::{Builder, Runtime};
use zookeeper_client::{Client, Error};

use super::super::ZookeeperServer;
use super::{OtherStore, Store, patient};

#[derive(Debug)]
struct LockPath {
    root: String,
}

impl Store {
    pub fn zookeeper() -> Self {
        static PATHS: AtomicUsize = AtomicUsize::new(0);
        LazyLock::force(&OBSERVER);
        let root = format!("/locks-{}", PATHS.fetch_add(1, Ordering::Relaxed));
        Self::Other(Arc::new(LockPath { root }))
    }
}

/// A session for inspecting the server, and the runtime that drives it.
static OBSERVER: LazyLock<(Client, Runtime)> = LazyLock::new(|| {
    let home = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    // All tests need this session, so it must outlast any stall.
    let connector = Client::connector().with_session_timeout(Duration::from_mins(5));
    (home.block_on(connector.connect(&ZookeeperServer::shared().address())).unwrap(), home)
});

impl LockPath {
    /// The paths of the nodes in the queue of `key`, the holder's first.
    async fn queue(&self, key: &str) -> Vec<String> {
        let observer = &OBSERVER.0;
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
        let url =
            format!("zookeeper://{}{}?session=60s", ZookeeperServer::shared().address(), self.root);
        patient(&url)
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        let queue = self.queue(key).await;
        let name = queue.first()?.rsplit_once('/')?.1;
        Some(percent_decode_str(name.rsplit_once('#')?.0).decode_utf8().unwrap().into())
    }

    async fn remove(&self, key: &str) {
        if let Some(holder) = self.queue(key).await.first() {
            there(OBSERVER.0.delete(holder, None).await);
        }
    }

    async fn waiting(&self, key: &str) -> usize {
        self.queue(key).await.len().saturating_sub(1)
    }
}
