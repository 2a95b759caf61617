//! A cluster as the lock sees it: requests in, answers out, also while a slot is moving to another node.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::admin;
use super::connection_set::ConnectionSet;
use super::nodes::Nodes;
use super::renew;
use super::replicas;
use super::router::{ClusterRouter, Trouble};
use super::send_order::Turn;
use crate::backend::redis::channel::not_listening;
use crate::backend::redis::command::fence::FenceKey;
use crate::backend::redis::command::reply;
use crate::backend::redis::command::request::Request;
use crate::backend::redis::command::role::Role;
use crate::backend::redis::command::slot::slot;
use crate::backend::redis::connection::Connection;
use crate::backend::{
    Acquired, AdminChannel, BoxFuture, Channel, Contended, Drawn, Freed, Holder, ListPage,
    ListPosition, Lock, NodeChannel, Occupancy, PrimaryChannel, Released, Renewal, Renewed,
    Replaced, StoreResult,
};
use crate::util::instance::limit_of;
use crate::util::timeout::within;

#[derive(Clone, Debug)]
pub(super) struct ClusterChannel(pub(super) ClusterRouter);

impl ClusterChannel {
    pub(super) fn new(nodes: Arc<Nodes>, connections: Arc<ConnectionSet>) -> Self {
        Self(ClusterRouter { nodes, connections })
    }
}

impl ClusterRouter {
    /// Takes a free lock by one key alone.
    async fn acquire(
        &self,
        lock: &Lock,
        lease: Duration,
        turn: Turn<'_>,
    ) -> Result<Acquired, Trouble> {
        let slot = slot(lock.key.as_bytes());
        if limit_of(&lock.owner).is_some() {
            let request = Request::enter(lock, lease, None, self.claim());
            let (reply, address) = self.request(slot, &request, turn).await?;
            return Ok(reply::entered(reply, lock, &address)?);
        }
        let request = Request::acquire(lock, lease, self.server(slot)?.acquire_mode());
        let (reply, address) = self.request(slot, &request, turn).await?;
        Ok(reply::acquired(reply, &address)?)
    }

    async fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> Result<Contended, Trouble> {
        let slot = slot(lock.key.as_bytes());
        let turn = self.nodes.order.turn(&lock.owner, Role::Takes).late();
        let subscription = self.subscribe(slot, None).await?;
        let channel = subscription.as_ref().map_or("", |subscription| &subscription.channel);
        let is_alone = limit_of(&lock.owner).is_none();
        let request = if is_alone {
            Request::contend(lock, lease, keep, channel)
        } else {
            Request::enter(lock, lease, Some((keep, channel)), self.claim())
        };
        match self.request(slot, &request, turn).await {
            Ok((reply, node)) => {
                let is_heard = subscription.is_none_or(|it| it.hears(&node));
                Ok(match reply::contended(reply, &node)? {
                    // Messages would go to another node than the subscription. The next try mends that.
                    Contended::Queued { holder, remaining, .. } if !is_heard => {
                        Contended::Held { holder, remaining }
                    }
                    contended => contended,
                })
            }
            // Who holds the lock with others needs all of its keys at one node.
            Err(Trouble::Split(_)) if is_alone => {
                self.in_time(self.contend_alone(lock, lease, turn)).await
            }
            Err(trouble) => Err(trouble),
        }
    }

    /// Contends without a place in the queue. While the slot is moving to another node, no script can use the
    /// lock and its queue, unless both have arrived there.
    async fn contend_alone(
        &self,
        lock: &Lock,
        lease: Duration,
        turn: Turn<'_>,
    ) -> Result<Contended, Trouble> {
        let holder = match self.acquire(lock, lease, turn).await? {
            Acquired::Granted => return Ok(Contended::Granted),
            Acquired::HeldBy(owner) if owner == lock.owner => return Ok(Contended::Mine),
            Acquired::HeldBy(owner) => owner,
        };
        match self.inspect(&lock.key).await? {
            // The hold ended in between.
            None => Ok(Contended::Held { holder, remaining: Duration::ZERO }),
            Some(Holder { owner, remaining }) => Ok(Contended::Held { holder: owner, remaining }),
        }
    }

    async fn draw(&self, lock: &Lock, take: Option<Duration>) -> Result<Drawn, Trouble> {
        let request = Request::draw(lock, FenceKey::in_slot_of(&lock.key), take);
        let turn = self.nodes.order.turn(&lock.owner, request.role);
        match self.request(slot(lock.key.as_bytes()), &request, turn).await {
            Ok((reply, address)) => Ok(reply::drawn(reply, &address)?),
            Err(Trouble::Split(_)) => {
                let turn = turn.late();
                self.in_time(self.draw_alone(lock, take, turn)).await
            }
            Err(trouble) => Err(trouble),
        }
    }

    /// Draws in steps, while no script can use the lock and its counter. If the lock is ours after the draw, it
    /// was ours at the draw, since an owner takes a lock only once.
    async fn draw_alone(
        &self,
        lock: &Lock,
        take: Option<Duration>,
        turn: Turn<'_>,
    ) -> Result<Drawn, Trouble> {
        if let Some(lease) = take
            && let Acquired::HeldBy(owner) = self.acquire(lock, lease, turn).await?
            && owner != lock.owner
        {
            return Ok(Drawn::HeldBy(owner));
        }
        let slot = slot(lock.key.as_bytes());
        let request = Request::draw_alone(FenceKey::Slot(slot));
        let (reply, address) = self.request(slot, &request, turn).await?;
        let drawn = Drawn::Token(reply::drawn_alone(&reply, &address)?);
        Ok(match self.inspect(&lock.key).await? {
            None => Drawn::Gone,
            Some(holder) if holder.owner == lock.owner => drawn,
            Some(holder) => Drawn::HeldBy(holder.owner),
        })
    }

    async fn release(&self, lock: &Lock, claim: Duration) -> Result<Freed, Trouble> {
        let slot = slot(lock.key.as_bytes());
        let request = Request::release(std::slice::from_ref(lock), claim);
        let mut turn = self.nodes.order.turn(&lock.owner, request.role);
        if limit_of(&lock.owner).is_some() {
            if let Some(released) = self.leave(lock, turn).await? {
                return Ok(Freed { released, is_awaited: false });
            }
            turn = turn.late();
        }
        match self.request(slot, &request, turn).await {
            Ok((reply, address)) => {
                let freed = reply::released_one(&reply, &address)?;
                if freed.released == Released::Taken && freed.is_awaited {
                    // Who waited to hold the lock alone has left the queue: those behind it may come in beside
                    // others. If this is not answered, they find out when they look again.
                    drop(Box::pin(self.leave(lock, turn.late())).await);
                }
                Ok(freed)
            }
            Err(Trouble::Split(_)) => {
                let turn = turn.late();
                let request = Request::release_alone(lock);
                let (reply, address) = self.request(slot, &request, turn).await?;
                let freed = reply::released_one(&reply, &address)?;
                if freed.released == Released::Freed {
                    self.wake(&lock.key, claim).await;
                }
                Ok(freed)
            }
            Err(trouble) => Err(trouble),
        }
    }

    /// Takes an owner out of those who hold the lock together. `None` if it is to release the lock as its only
    /// holder.
    async fn leave(&self, lock: &Lock, turn: Turn<'_>) -> Result<Option<Released>, Trouble> {
        let request = Request::leave(lock, self.claim());
        let (reply, address) = self.request(slot(lock.key.as_bytes()), &request, turn).await?;
        Ok(reply::left(&reply, &address)?)
    }

    /// Tells the next contender that the lock is free, if the whole queue is at one node. Otherwise the
    /// contender finds out by its timer, as it does if the message is lost.
    async fn wake(&self, key: &str, claim: Duration) {
        let request = Request::wake(key, claim);
        let turn = self.nodes.order.turn("", request.role).late();
        let asked = self.request(slot(key.as_bytes()), &request, turn);
        drop(within(WAKE_WITHIN, pin!(asked)).await);
    }

    async fn inspect(&self, key: &Arc<str>) -> Result<Option<Holder>, Trouble> {
        let (slot, request) = (slot(key.as_bytes()), Request::inspect(key));
        let turn = self.nodes.order.turn("", request.role);
        let (reply, address) = match self.request(slot, &request, turn).await {
            Err(Trouble::Split(_)) => {
                self.request(slot, &Request::inspect_alone(key), turn.late()).await?
            }
            answer => answer?,
        };
        Ok(reply::holder(reply, &address)?)
    }
}

impl ClusterChannel {
    /// The connection to the node that serves `key`, if there is one.
    fn connection_of(&self, key: &str) -> Option<&Arc<Connection>> {
        let connections = &self.0.connections;
        connections.primary(connections.topology().owner(slot(key.as_bytes()))?)
    }

    /// Has a request for `key` written at its first poll.
    pub(super) fn at_once<T: 'static>(
        &self,
        key: &str,
        request: BoxFuture<StoreResult<T>>,
    ) -> BoxFuture<StoreResult<T>> {
        match self.connection_of(key) {
            Some(connection) => Box::pin(connection.at_once(request)),
            None => request,
        }
    }
}

impl Channel for ClusterChannel {
    fn is_open(&self) -> bool {
        self.0.connections.is_open()
    }

    fn answers_within(&self) -> Duration {
        // A request in three steps, while its slot is moving.
        3 * self.0.limit() + WAKE_WITHIN
    }

    fn retire(&self, key: &str) {
        if let Some(connection) = self.connection_of(key) {
            connection.close_if_silent();
        }
        self.0.nodes.discovery.refresh(None);
    }

    fn shard(&self, key: &str) -> usize {
        self.0.connections.topology().owner(slot(key.as_bytes())).unwrap_or(usize::MAX)
    }

    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>> {
        let (router, lock) = (self.0.clone(), lock.clone());
        Box::pin(async move {
            let turn = router.nodes.order.turn(&lock.owner, Role::Takes);
            Ok(router.acquire(&lock, lease, turn).await?)
        })
    }

    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>> {
        if self.0.nodes.subscriptions.is_none() {
            return Box::pin(async { Err(not_listening()) });
        }
        let (router, lock) = (self.0.clone(), lock.clone());
        Box::pin(async move { Ok(router.contend(&lock, lease, keep).await?) })
    }

    fn draw(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Drawn>> {
        let (router, lock) = (self.0.clone(), lock.clone());
        Box::pin(async move { Ok(router.draw(&lock, take).await?) })
    }

    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>> {
        let (router, batch) = (self.0.clone(), batch.to_vec());
        Box::pin(async move { renew::renew(&router, &batch).await })
    }

    fn release(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        let (router, lock) = (self.0.clone(), lock.clone());
        Box::pin(async move { Ok(router.release(&lock, claim).await?.released) })
    }

    fn release_in_order(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        self.at_once(&lock.key, self.release(lock, claim))
    }

    fn wake(&self, key: &Arc<str>, claim: Duration) -> BoxFuture<StoreResult<bool>> {
        let (router, request) = (self.0.clone(), Request::wake(key, claim));
        let slot = slot(key.as_bytes());
        Box::pin(async move {
            let turn = router.nodes.order.turn("", request.role);
            let (reply, address) = router.request(slot, &request, turn).await?;
            reply::woken(reply, &address)
        })
    }

    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
        let (router, key) = (self.0.clone(), Arc::clone(key));
        Box::pin(async move { Ok(router.inspect(&key).await?) })
    }

    fn delivers_events(&self) -> bool {
        self.0.nodes.can_subscribe()
    }

    fn into_node(self: Arc<Self>) -> Option<Arc<dyn NodeChannel>> {
        Some(self)
    }

    fn into_primary(self: Arc<Self>) -> Option<Arc<dyn PrimaryChannel>> {
        Some(self)
    }

    fn into_admin(self: Arc<Self>) -> Option<Arc<dyn AdminChannel>> {
        Some(self)
    }
}

impl AdminChannel for ClusterChannel {
    fn look(&self, key: &Arc<str>, most: usize) -> BoxFuture<StoreResult<Occupancy>> {
        let (router, key) = (self.0.clone(), Arc::clone(key));
        Box::pin(async move { Ok(admin::look(&router, &key, most).await?) })
    }

    fn list(&self, prefix: &Arc<str>, from: ListPosition) -> BoxFuture<StoreResult<ListPage>> {
        let (router, prefix) = (self.0.clone(), Arc::clone(prefix));
        Box::pin(async move { Ok(admin::list(&router, &prefix, from).await?) })
    }

    fn replace(
        &self,
        former: Option<&Arc<str>>,
        lock: &Lock,
        lease: Duration,
    ) -> BoxFuture<StoreResult<Replaced>> {
        let (router, former, lock) = (self.0.clone(), former.cloned(), lock.clone());
        Box::pin(async move { Ok(admin::replace(&router, former.as_deref(), &lock, lease).await?) })
    }

    fn announce(&self, key: &Arc<str>) -> BoxFuture<StoreResult<()>> {
        let (router, key) = (self.0.clone(), Arc::clone(key));
        Box::pin(async move { Ok(admin::announce(&router, &key).await?) })
    }
}

impl NodeChannel for ClusterChannel {
    fn free(&self, lock: &Lock) -> BoxFuture<StoreResult<Freed>> {
        let (router, lock) = (self.0.clone(), lock.clone());
        Box::pin(async move { Ok(router.release(&lock, Duration::ZERO).await?) })
    }

    fn free_in_order(&self, lock: &Lock) -> BoxFuture<StoreResult<Freed>> {
        self.at_once(&lock.key, self.free(lock))
    }

    fn raise(&self, lock: &Lock, token: u64) -> BoxFuture<StoreResult<Drawn>> {
        let (router, request) =
            (self.0.clone(), Request::raise(lock, FenceKey::in_slot_of(&lock.key), token));
        let slot = slot(lock.key.as_bytes());
        Box::pin(async move {
            let turn = router.nodes.order.turn("", request.role);
            let (reply, address) = router.request(slot, &request, turn).await?;
            reply::drawn(reply, &address)
        })
    }
}

impl PrimaryChannel for ClusterChannel {
    fn renew_on_replicas(
        &self,
        batch: &[Renewal],
        replicas: u32,
        within: Duration,
    ) -> BoxFuture<StoreResult<(Vec<Renewed>, u32)>> {
        let (router, batch) = (self.0.clone(), batch.to_vec());
        Box::pin(async move {
            if batch.is_empty() {
                replicas::try_to_wait(&router).await?;
                return Ok((Vec::new(), 0));
            }
            let steps = replicas::renew_on_replicas(&router, &batch, replicas, within);
            Ok(router.in_time(steps).await?)
        })
    }
}

/// How much longer a release may take to tell the next contender.
const WAKE_WITHIN: Duration = Duration::from_millis(100);
