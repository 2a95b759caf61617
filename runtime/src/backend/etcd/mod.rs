//! Locks in etcd.
//!
//! A lock is a queue of keys, each with its own lease. The oldest key holds the lock, and every
//! other key waits for its predecessor to be deleted. So a release, an expired lease and an
//! abandoned wait all just delete one key, and no explicit hand-over is needed. [`names`] describes
//! the key layout, and [`requests`] the steps of each request.
//!
//! A client has one connection for each runtime that calls it, and one that listens for the driver.

use std::pin::pin;
use std::sync::{Arc, Weak};

use self::channel::EtcdChannel;
pub(crate) use self::config::EtcdConfig;
use self::grants::{Grants, SHORTEST_LEASE};
use self::listener::Listener;
use self::members::Members;
use self::requests::Requests;
use super::toolkit::per_runtime::{PerRuntime, current_runtime};
use super::{Backend, BoxFuture, Capabilities, Channel, Events, StoreError, StoreResult};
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
mod sequencer;
mod session;
mod status;
#[cfg(test)]
pub(crate) mod tests;
mod wire;

/// A cluster as one client sees it.
#[derive(Debug)]
pub(crate) struct EtcdBackend {
    members: Arc<Members>,
    grants: Arc<Grants>,
    channels: PerRuntime<EtcdChannel>,
}

impl EtcdBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: EtcdConfig) -> Self {
        Self {
            members: Arc::new(Members::new(config)),
            grants: Arc::default(),
            channels: PerRuntime::default(),
        }
    }
}

impl Backend for EtcdBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shared: Err("etcd does not support shared or limited locks: use Redis or PostgreSQL"),
            min_hold: Ok(()),
            detach: Ok(()),
            admin: Ok(()),
            has_queue: true,
            watches_holds: true,
            shortest_lease: SHORTEST_LEASE,
            ..Capabilities::NONE
        }
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        Some(self.channels.current()?)
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (members, grants) = (Arc::clone(&self.members), Arc::clone(&self.grants));
        let opening = self.channels.open(|reporter| async move {
            let session = Arc::new(members.connect().await?);
            let closed = session.closed().clone();
            tokio::spawn(async move {
                closed.wait().await;
                reporter.closed();
            });
            Ok(Arc::new(EtcdChannel::new(Requests { session, grants }, None)))
        });
        Box::pin(async move { Ok(opening.await? as _) })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (members, grants) = (Arc::clone(&self.members), Arc::clone(&self.grants));
        Box::pin(async move {
            current_runtime()?;
            let limit = members.config().settings.connect_timeout;
            let requests = Requests { session: Arc::new(members.connect().await?), grants };
            let opening = pin!(Listener::open(requests.clone(), events));
            let listener = each_trip_within(limit, opening).await.unwrap_or_else(|| {
                let text = format!("etcd did not confirm a watch within {limit:?}");
                Err(StoreError::unavailable(text))
            })?;
            let listener = tokio::spawn(listener.run()).abort_handle();
            Ok(Arc::new(EtcdChannel::new(requests, Some(listener))) as Arc<dyn Channel>)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.channels.tell_losses_to(events);
    }
}
