//! Locks in etcd.
//!
//! A lock is a queue of keys, each with its own lease. The oldest key holds the lock, and every
//! other key waits for its predecessor to be deleted. So a release, an expired lease and an
//! abandoned wait all just delete one key, and no explicit hand-over is needed. [`names`] describes
//! the key layout, and [`requests`] the steps of each request.
//!
//! A client has one connection for each runtime that calls it, and one that listens for the driver.

use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::runtime::{self, Handle};

use self::channel::EtcdChannel;
pub(crate) use self::config::EtcdConfig;
use self::grants::{Grants, SHORTEST_LEASE};
use self::listener::Listener;
use self::members::Members;
use self::requests::Requests;
use super::{
    Backend, BoxFuture, Channel, DriverHome, Events, SpecialKind, StoreError, StoreErrorKind,
    StoreResult,
};
use crate::util::clock::Clock;
use crate::util::pool::Pool;
use crate::util::task;
use crate::util::timeout::each_trip_within;

mod admin;
mod channel;
mod config;
mod grants;
mod listener;
mod login;
mod members;
mod names;
mod queue;
mod renewals;
mod requests;
mod rpc;
mod session;
mod status;
#[cfg(test)]
pub(crate) mod tests;
mod turns;
mod wire;

/// A cluster as one client sees it.
#[derive(Debug)]
pub(crate) struct EtcdBackend {
    members: Arc<Members>,
    grants: Arc<Grants>,
    channels: Arc<Pool<runtime::Id, Arc<EtcdChannel>, StoreError>>,
    /// Told when a connection is lost.
    losses: Arc<OnceLock<Weak<dyn Events>>>,
}

impl EtcdBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: EtcdConfig) -> Self {
        Self {
            members: Arc::new(Members::new(config)),
            grants: Arc::default(),
            channels: Arc::default(),
            losses: Arc::default(),
        }
    }
}

impl Backend for EtcdBackend {
    fn clock(&self) -> Clock {
        Clock::Boot
    }

    fn driver_home(&self) -> DriverHome {
        DriverHome::OwnThread
    }

    fn refuses(&self, kind: SpecialKind) -> Option<&'static str> {
        Some(match kind {
            SpecialKind::Group => {
                "locks in etcd have one holder: use redis:// for locks that several hold at once"
            }
            SpecialKind::Lasting => {
                "a lock in etcd is free as soon as it is released, so min_hold is not supported: use redis://"
            }
            SpecialKind::Inherited => return None,
        })
    }

    fn shortest_lease(&self) -> Duration {
        SHORTEST_LEASE
    }

    fn watches_holds(&self) -> bool {
        true
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        let channel = self.channels.get(&Handle::try_current().ok()?.id())?;
        Some(channel)
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (members, grants) = (Arc::clone(&self.members), Arc::clone(&self.grants));
        let (channels, losses) = (Arc::clone(&self.channels), Arc::clone(&self.losses));
        Box::pin(async move {
            let runtime = Handle::try_current().map_err(|_| no_runtime())?.id();
            let open = move || {
                Box::pin(async move {
                    let session = Arc::new(members.connect().await?);
                    let closed = session.closed().clone();
                    task::spawn(Box::pin(async move {
                        closed.wait().await;
                        if let Some(events) = losses.get().and_then(Weak::upgrade) {
                            events.interrupted();
                        }
                    }));
                    Ok(Arc::new(EtcdChannel::new(Requests { session, grants }, None)))
                }) as _
            };
            let opened = channels.get_or_open(runtime, open).await;
            let channel = opened.unwrap_or_else(|| Err(given_up()))?;
            Ok(channel as Arc<dyn Channel>)
        })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (members, grants) = (Arc::clone(&self.members), Arc::clone(&self.grants));
        Box::pin(async move {
            Handle::try_current().map_err(|_| no_runtime())?;
            let limit = members.config().connect_timeout;
            let requests = Requests { session: Arc::new(members.connect().await?), grants };
            let opening = pin!(Listener::open(requests.clone(), events));
            let listener = each_trip_within(limit, opening).await.unwrap_or_else(|| {
                let text = format!("etcd did not confirm a watch within {limit:?}");
                Err(StoreError::new(StoreErrorKind::Unavailable, text))
            })?;
            let listener = task::spawn(Box::pin(listener.run()));
            Ok(Arc::new(EtcdChannel::new(requests, Some(listener))) as Arc<dyn Channel>)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        // A client calls this once; later calls are ignored.
        let _ = self.losses.set(events);
    }
}

fn no_runtime() -> StoreError {
    StoreError::new(
        StoreErrorKind::Refused,
        "etcd can be reached from within a tokio runtime only: call this from async code on tokio",
    )
}

fn given_up() -> StoreError {
    StoreError::new(
        StoreErrorKind::Unavailable,
        "connecting to etcd ended early: the runtime was shut down, or was built without enable_all",
    )
}
