//! A connection that fails is closed before its callers are woken.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use super::Database;
use crate::backend::contract::{LEASE, lock};
use crate::backend::mysql::MysqlBackend;
use crate::backend::{Backend, Channel, StoreError};

/// A waker that looks at the channel immediately, as a caller on another thread may.
struct Look {
    channel: Arc<dyn Channel>,
    was_open: Arc<AtomicBool>,
    task: Waker,
}

impl Wake for Look {
    fn wake(self: Arc<Self>) {
        self.was_open.store(self.channel.is_open(), Ordering::Relaxed);
        self.task.wake_by_ref();
    }
}

/// Sends an acquire that must fail. Returns its error, and whether the channel was open when it was woken.
async fn fail_to_acquire(channel: Arc<dyn Channel>) -> (StoreError, bool) {
    let mut request = channel.acquire(&lock("k", "ours"), LEASE);
    let was_open = Arc::new(AtomicBool::new(false));
    let reply = poll_fn(|context| {
        let (channel, was_open) = (Arc::clone(&channel), Arc::clone(&was_open));
        let look = Arc::new(Look { channel, was_open, task: context.waker().clone() });
        request.as_mut().poll(&mut Context::from_waker(&look.into()))
    });
    (reply.await.unwrap_err(), was_open.load(Ordering::Relaxed))
}

#[tokio::test]
async fn connection_to_a_former_primary_is_closed_before_its_caller_is_woken() {
    let database = Database::on_own_server();
    let channel = MysqlBackend::new(database.config()).open().await.unwrap();
    database.run("SET GLOBAL read_only = 1");

    let (error, was_open) = fail_to_acquire(channel).await;

    assert!(error.message.contains("not the primary"), "{error}");
    assert!(!was_open);
}

#[tokio::test]
async fn silent_connection_is_closed_before_its_caller_is_woken() {
    let database = Database::new();
    let mut config = database.config();
    config.settings.response_timeout = Duration::from_millis(100);
    let channel = MysqlBackend::new(config).open().await.unwrap();
    database.run(
        "CREATE TRIGGER slow BEFORE INSERT ON distlock_locks FOR EACH ROW SET @slept = SLEEP(10)",
    );

    let (error, was_open) = fail_to_acquire(channel).await;

    assert!(error.message.contains("did not answer"), "{error}");
    assert!(!was_open);
}
