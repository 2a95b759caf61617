//! Polls the sentinels while connections are open, and closes connections to a replaced primary.
//!
//! A primary that dies closes its connections. But after a manual failover the old primary keeps
//! serving for some seconds until it is demoted, and a primary that is cut off from the sentinels
//! but not from us keeps serving until they reach it again. Both grant locks that the new primary
//! grants too. So each sentinel is asked as soon as it announces a promotion, and also once a
//! second, since announcements may be missed or forbidden. When a sentinel reports another primary
//! with a later epoch, which takes a majority vote, connections to the old primary are closed. If
//! all sentinels are unreachable, `min-replicas-to-write` on the servers helps.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use redis::{ConnectionInfo, PushInfo, RedisError};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::ask::ask;
use super::epochs::Epochs;
use super::service::Sentinels;
use crate::backend::StoreResult;
use crate::backend::redis::connection::dial::{Dialect, Dialed, Dialer};
use crate::backend::redis::connection::state::ConnectionState;
use crate::backend::redis::found::FoundServer;
use crate::util::clock::Clock;
use crate::util::mutex::Mutex;
use crate::util::timeout::{each_trip_within, within};

/// Tracks the primary of a client's service.
#[derive(Debug)]
pub(crate) struct PrimaryWatch {
    sentinels: Sentinels,
    dialer: Dialer,
    connect_timeout: Duration,
    response_timeout: Duration,
    /// The open connections to primaries.
    connections: Mutex<Vec<Weak<ConnectionState>>>,
    epochs: Mutex<Epochs>,
    /// Whether tasks on the driver's runtime, which is always polled, ask the sentinels.
    by_driver: AtomicBool,
    /// Whether tasks on a caller's runtime ask the sentinels. They stop once the driver's tasks
    /// run.
    by_caller: AtomicBool,
}

/// State shared by the polling tasks, of which there is one per sentinel.
struct Asking {
    watch: Arc<PrimaryWatch>,
    by_driver: bool,
}

impl PrimaryWatch {
    pub(crate) fn new(
        sentinels: Sentinels,
        dialer: Dialer,
        connect_timeout: Duration,
        response_timeout: Duration,
    ) -> Self {
        Self {
            sentinels,
            dialer,
            connect_timeout,
            response_timeout,
            connections: Mutex::default(),
            epochs: Mutex::default(),
            by_driver: AtomicBool::new(false),
            by_caller: AtomicBool::new(false),
        }
    }

    /// Asks the sentinels for the primary.
    pub(crate) async fn find(&self) -> StoreResult<FoundServer> {
        let latest = self.epochs.lock().latest_of_sentinels();
        let mut found = self.sentinels.find(&self.dialer, self.connect_timeout, latest).await?;
        self.epochs.lock().agree(&mut found, Clock::Boot.now());
        Ok(found)
    }

    /// Watches over `connection` from now on. Must be called on its runtime.
    pub(crate) fn add(self: &Arc<Self>, connection: &Arc<ConnectionState>, by_driver: bool) {
        {
            let mut connections = self.connections.lock();
            let is_open = |connection: &Weak<ConnectionState>| {
                connection.upgrade().is_some_and(|connection| connection.is_open())
            };
            connections.retain(is_open);
            connections.push(Arc::downgrade(connection));
        }
        if !by_driver && self.by_driver.load(Ordering::Relaxed) {
            return;
        }
        // Relaxed: the flag guards no data, it only keeps the tasks from starting twice.
        if self.flag(by_driver).swap(true, Ordering::Relaxed) {
            return;
        }
        let asking = Arc::new(Asking { watch: Arc::clone(self), by_driver });
        for sentinel in self.sentinels.sentinels.iter() {
            tokio::spawn(Arc::clone(&asking).run(sentinel.clone()));
        }
    }

    fn flag(&self, by_driver: bool) -> &AtomicBool {
        if by_driver { &self.by_driver } else { &self.by_caller }
    }

    fn open_connections(&self) -> Vec<Arc<ConnectionState>> {
        let connections = self.connections.lock();
        connections.iter().filter_map(Weak::upgrade).filter(|state| state.is_open()).collect()
    }
}

impl Asking {
    async fn run(self: Arc<Self>, sentinel: ConnectionInfo) {
        while self.is_needed() {
            self.ask_on(&sentinel).await;
            sleep(INTERVAL).await;
        }
    }

    fn is_needed(&self) -> bool {
        let superseded = !self.by_driver && self.watch.by_driver.load(Ordering::Relaxed);
        !superseded && !self.watch.open_connections().is_empty()
    }

    /// Polls one sentinel until it fails to answer or the watch is no longer needed.
    async fn ask_on(&self, sentinel: &ConnectionInfo) -> Option<()> {
        let watch = &self.watch;
        let announced = Arc::new(Notify::new());
        let announce = Arc::clone(&announced);
        let pushes = move |_: PushInfo| {
            announce.notify_one();
            Ok::<_, RedisError>(())
        };
        let connecting = async {
            let Dialed { redis: mut connection, io_task, dialect, .. } =
                watch.sentinels.dial(&watch.dialer, sentinel, Some(Arc::new(pushes))).await.ok()?;
            if dialect == Dialect::Resp3 {
                // If subscribing is forbidden, the sentinel is still polled once a second.
                let _ = connection.subscribe(&ANNOUNCEMENTS[..]).await;
            }
            Some((connection, io_task))
        };
        let (mut connection, _io_task) =
            each_trip_within(watch.connect_timeout, pin!(connecting)).await??;
        while self.is_needed() {
            let asking = ask(&mut connection, &watch.sentinels.service);
            let primary = within(watch.response_timeout, pin!(asking)).await?.ok()??;
            let mut found = watch.sentinels.found(&primary);
            // Record the epoch before closing, so that a reconnect does not go to the old primary.
            watch.epochs.lock().hear(&mut found);
            for connection in watch.open_connections() {
                connection.close_if_replaced_by(&found);
            }
            tokio::select! {
                () = announced.notified() => {}
                () = sleep(INTERVAL) => {}
            }
        }
        Some(())
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.watch.flag(self.by_driver).store(false, Ordering::Relaxed);
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
/// The leader of a failover publishes to the first channel, the other sentinels to the second.
const ANNOUNCEMENTS: [&str; 2] = ["+promoted-slave", "+switch-master"];
