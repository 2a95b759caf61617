//! The store has a thread of its own. These tests run in real time.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use distlock::store::{BoxError, LockStore};
use distlock::{LockClient, LockErrorKind};
use testkit::eventually_blocking;
use tokio::sync::{mpsc as channel, oneshot};

use crate::mock::{Mock, Server};
use crate::{key, ms, secs};

/// As with a real driver, a request needs a task that was spawned when the store was made.
struct Connected {
    store: Mock,
    connection: channel::UnboundedSender<oneshot::Sender<()>>,
}

impl Connected {
    /// The connection's task calls `on_request` for each request.
    fn open(store: &Mock, on_request: impl Fn() + Send + 'static) -> Self {
        let (connection, mut requests) = channel::unbounded_channel::<oneshot::Sender<()>>();
        tokio::spawn(async move {
            while let Some(reply) = requests.recv().await {
                on_request();
                _ = reply.send(());
            }
        });
        Self { store: store.clone(), connection }
    }

    async fn reach(&self) -> Result<&Mock, BoxError> {
        let (request, reply) = oneshot::channel();
        self.connection.send(request)?;
        reply.await?;
        Ok(&self.store)
    }
}

impl LockStore for Connected {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.reach().await?.take(key, owner, lease).await
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.reach().await?.renew(key, owner, lease).await
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        self.reach().await?.release(key, owner, keep).await
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        self.reach().await?.holder(key).await
    }
}

#[tokio::test]
async fn lock_is_renewed_while_the_programs_runtime_is_blocked() {
    let store = Server::healthy().store();
    let builder = LockClient::builder().store(async move || Ok(Connected::open(&store, || ())));
    let locks = builder.lease(secs(6)).wait(PATIENCE).connect().await.unwrap();
    let guard = locks.lock(key("k")).acquire().await.unwrap();

    let renewed = || locks.stats().locks.iter().map(|lock| lock.renewed).sum::<u64>();
    eventually_blocking("the lock is renewed twice", PATIENCE, || renewed() >= 2);

    assert!(!guard.is_lost());
}

#[tokio::test]
async fn store_and_its_tasks_end_with_the_client_after_its_last_release() {
    let (server, resource) = (Server::healthy(), Arc::new(()));
    let (store, for_task) = (server.store(), Arc::downgrade(&resource));
    let make = async move || {
        let resource = for_task.upgrade();
        tokio::spawn(async move {
            std::future::pending::<()>().await;
            drop(resource);
        });
        Ok(store.clone())
    };
    let locks = LockClient::builder().store(make).lease(secs(600)).wait(PATIENCE);
    let locks = locks.connect().await.unwrap();
    let guard = locks.lock(key("k")).acquire().await.unwrap();
    assert_eq!(Arc::strong_count(&resource), 2);

    drop((locks, guard));

    testkit::eventually("the task is dropped", PATIENCE, async || {
        Arc::strong_count(&resource) == 1
    })
    .await;
    assert_eq!(server.locked_keys(), [""; 0]);
}

#[tokio::test]
async fn call_fails_while_the_store_blocks_its_thread() {
    let (store, gate) =
        (Server::healthy().store(), Arc::new(Mutex::new(None::<mpsc::Receiver<()>>)));
    let for_store = Arc::clone(&gate);
    let make = async move || {
        let gate = Arc::clone(&for_store);
        Ok(Connected::open(&store, move || _ = gate.lock().unwrap().take().map(|it| it.recv())))
    };
    let locks = LockClient::builder().store(make).wait(PATIENCE).connect().await.unwrap();
    let (unblock, blocked) = mpsc::channel();
    *gate.lock().unwrap() = Some(blocked);

    let error = locks.lock(key("k")).wait(ms(0)).acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    drop(unblock);
    locks.lock(key("k")).run(async |_| ()).await.unwrap();
}

const PATIENCE: Duration = secs(60);
