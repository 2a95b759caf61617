//! Tracks the nodes of this client, and removes abandoned nodes.
//!
//! A node lives as long as the session, and so as long as the process. Only this client can clean
//! up a node whose owner is gone, for example after a cancelled acquire or a release without a
//! connection. So each node has a deadline, which its owner extends by renewing or contending.
//! After the deadline, the node is [removed](Session::remove_abandoned).

use std::sync::{Arc, Weak};

use tokio::time::Instant;

use super::error::is_connection_error;
use super::nodes::{Node, NodeState};
use super::session::Session;
use super::watch::watch;
use crate::backend::{Lock, StoreError, StoreResult};

/// A guard for a request that creates or removes a node. If it is dropped without `done`, the
/// session cleans up in the background.
pub(super) struct CleanupGuard<'a> {
    session: &'a Arc<Session>,
    lock: &'a Lock,
    is_done: bool,
}

impl Session {
    /// The new deadline for a node whose owner has just made a request. A holder relies on its node
    /// for less time (`ZookeeperConfig::hold`), and renews far more often.
    pub(super) fn lasts_until(&self) -> Instant {
        Instant::now() + self.config.session
    }

    /// Records that the owner's node is about to be created.
    pub(super) fn begin_create<'a>(
        self: &'a Arc<Self>,
        lock: &'a Lock,
    ) -> StoreResult<CleanupGuard<'a>> {
        let mut nodes = self.nodes();
        if nodes.get(lock).is_some_and(|node| node.state == NodeState::Removing) {
            return Err(given_up(lock));
        }
        nodes.check_room(lock)?;
        let state = NodeState::Creating { until: self.lasts_until() };
        nodes.insert(lock, Node { path: None, state, token: None });
        Ok(CleanupGuard { session: self, lock, is_done: false })
    }

    /// Records the node at `path` as the node of `lock`, and starts watching it if it is new.
    pub(super) fn keep(
        self: &Arc<Self>,
        lock: &Lock,
        path: &str,
        state: NodeState,
        token: Option<u64>,
    ) -> StoreResult<()> {
        let mut nodes = self.nodes();
        match nodes.get_mut(lock) {
            Some(node) if node.state == NodeState::Removing => return Err(given_up(lock)),
            Some(node) if node.path.as_deref() == Some(path) => {
                node.state = state;
                return Ok(());
            }
            _ => {}
        }
        let path: Arc<str> = path.into();
        nodes.insert(lock, Node { path: Some(Arc::clone(&path)), state, token });
        drop(nodes);
        self.home.spawn(watch(Arc::downgrade(self), lock.clone(), path));
        Ok(())
    }

    /// Records that the owner's node is about to be removed. Returns the node's path if it is known
    /// to hold the lock.
    pub(super) fn begin_remove<'a>(
        self: &'a Arc<Self>,
        lock: &'a Lock,
    ) -> (Option<Arc<str>>, CleanupGuard<'a>) {
        let ends = Node { path: None, state: NodeState::Removing, token: None };
        let known = self.nodes().insert(lock, ends);
        let held = known.filter(|node| matches!(node.state, NodeState::Holding { .. }));
        (held.and_then(|node| node.path), CleanupGuard { session: self, lock, is_done: false })
    }

    /// Returns the path of the owner's node if it is known to hold the lock.
    pub(super) fn held(&self, lock: &Lock) -> Option<Arc<str>> {
        let nodes = self.nodes();
        nodes.get(lock).filter(|node| matches!(node.state, NodeState::Holding { .. }))?.path.clone()
    }

    /// Returns the state of the node at `path`, or `None` if it is unknown or was given up.
    pub(super) fn node_state(&self, lock: &Lock, path: &str) -> Option<NodeState> {
        let nodes = self.nodes();
        Some(nodes.get(lock).filter(|node| node.path.as_deref() == Some(path))?.state)
    }

    /// Forgets a deleted node. Returns `false` if it was already forgotten.
    pub(super) fn forget(&self, lock: &Lock, path: &str) -> bool {
        let mut nodes = self.nodes();
        let is_known = nodes.get(lock).is_some_and(|node| node.path.as_deref() == Some(path));
        if is_known {
            nodes.remove(lock);
        }
        is_known
    }

    /// Marks the owner's node as given up if its deadline has passed. Returns whether it did.
    pub(super) fn expire_if_due(&self, lock: &Lock) -> bool {
        let mut nodes = self.nodes();
        let Some(node) = nodes.get_mut(lock) else { return false };
        let is_over = node.state.until().is_some_and(|until| until <= Instant::now());
        if is_over {
            *node = Node { path: None, state: NodeState::Removing, token: None };
        }
        is_over
    }

    /// Removes all nodes of an owner that has given up. Retries while the session is open.
    pub(super) async fn remove_abandoned(session: Weak<Self>, lock: Lock) {
        while let Some(here) = session.upgrade().filter(|session| session.is_open()) {
            match here.remove(&lock).await {
                // Retry at once: the request itself waits for the reconnect.
                Err(error) if is_connection_error(&error) => {}
                // After any other error, the node stays until the session ends.
                Ok(()) | Err(_) => {
                    here.nodes().remove(&lock);
                    return;
                }
            }
        }
    }
}

impl CleanupGuard<'_> {
    /// Disarms the guard after the servers' reply: the node is now either recorded or absent.
    pub(super) fn done(mut self) {
        self.is_done = true;
        let mut nodes = self.session.nodes();
        if nodes.get(self.lock).is_some_and(|node| node.path.is_none()) {
            nodes.remove(self.lock);
        }
    }
}

impl Drop for CleanupGuard<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            self.session.home.spawn(clean_up(Arc::downgrade(self.session), self.lock.clone()));
        }
    }
}

/// Removes any node that an unfinished request left, unless its owner retries and finds it in time.
async fn clean_up(session: Weak<Session>, lock: Lock) {
    loop {
        let Some(here) = session.upgrade() else { return };
        let state = here.nodes().get(&lock).map(|node| node.state);
        drop(here);
        match state {
            Some(NodeState::Creating { until }) if until > Instant::now() => {
                tokio::time::sleep_until(until).await;
            }
            Some(NodeState::Creating { .. } | NodeState::Removing) => break,
            Some(NodeState::Waiting { .. } | NodeState::Holding { .. }) | None => return,
        }
    }
    if let Some(here) = session.upgrade() {
        here.expire_if_due(&lock);
    }
    Session::remove_abandoned(session, lock).await;
}

fn given_up(lock: &Lock) -> StoreError {
    StoreError::transient(format!(
        "the request for {:?} was cancelled, and its node is being removed",
        lock.key
    ))
}
