//! Admin requests: inspecting and listing locks, and replacing their owners.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use zookeeper_client::{CreateMode, Error, MultiWriteError};

use super::place::{self, Place};
use super::session::Session;
use crate::backend::{Holder, ListPage, Lock, Occupancy, Replaced, StoreResult};

impl Session {
    /// Returns the holder and at most `most` waiters.
    pub(super) async fn look(&self, key: &str, most: usize) -> StoreResult<Occupancy> {
        let queue = self.queue(key).await?;
        let Some((head, waiting)) = queue.split_first() else { return Ok(Occupancy::default()) };
        Ok(Occupancy {
            holders: vec![self.holder(head)],
            waiting: waiting.iter().take(most).map(Place::owner).collect(),
            waiting_total: waiting.len(),
        })
    }

    /// Lists one page of the held locks, ordered by the hashes of their keys.
    pub(super) async fn list(&self, prefix: &str, from: &str) -> StoreResult<ListPage> {
        let mut nodes = match self.client.list_children(&self.config.root).await {
            Ok(nodes) => nodes,
            Err(Error::NoNode) => Vec::new(),
            Err(error) => return Err(self.failed(&error)),
        };
        let from = from.parse().unwrap_or(0);
        nodes.retain(|node| position(node).is_some_and(|position| position >= from));
        nodes.sort_unstable();
        // The next page starts at the first omitted node, and includes all nodes at that position.
        let next = nodes.get(PAGE).and_then(|node| position(node));
        let locks = join_all(nodes.iter().take(PAGE).map(|node| self.list_one(node, prefix))).await;
        let locks = locks.into_iter().filter_map(Result::transpose).collect::<StoreResult<_>>()?;
        Ok(ListPage { locks, next: next.map(|position| position.to_string().into()) })
    }

    async fn list_one(
        &self,
        node: &str,
        prefix: &str,
    ) -> StoreResult<Option<(Arc<str>, Vec<Holder>)>> {
        let directory = format!("{}/{node}", self.config.root);
        let read = self.client.get_data(&directory);
        let listed = self.client.list_children(&directory);
        let (key, nodes) = match (read.await, listed.await) {
            (Ok((key, _)), Ok(nodes)) => (key, nodes),
            (Err(Error::NoNode), _) | (_, Err(Error::NoNode)) => return Ok(None),
            (Err(error), _) | (_, Err(error)) => return Err(self.failed(&error)),
        };
        let key = String::from_utf8(key).ok().filter(|key| key.starts_with(prefix));
        let head = place::queue(nodes).into_iter().next();
        Ok(key.zip(head).map(|(key, head)| (key.into(), vec![self.holder(&head)])))
    }

    /// Atomically replaces the holder's node with a node of this client. The new node has the same
    /// sequence number, so the waiters stay behind it.
    pub(super) async fn replace(
        self: &Arc<Self>,
        former: Option<&str>,
        lock: &Lock,
    ) -> StoreResult<Replaced> {
        let entering = self.begin_create(lock)?;
        let replaced = self.replace_holder(former, lock).await?;
        entering.done();
        Ok(replaced)
    }

    async fn replace_holder(
        self: &Arc<Self>,
        former: Option<&str>,
        lock: &Lock,
    ) -> StoreResult<Replaced> {
        loop {
            let queue = self.queue(&lock.key).await?;
            let Some(head) = queue.first() else { return Ok(Replaced::Gone) };
            let holder = head.owner();
            if holder == lock.owner {
                self.record_hold(lock, &self.path(&lock.key, head), None)?;
                return Ok(Replaced::Done { remaining: Duration::MAX });
            }
            if former.is_some_and(|former| *former != *holder) {
                return Ok(Replaced::HeldBy(holder));
            }
            let number = &head.name[head.name.rfind('#').map_or(0, |at| at + 1)..];
            let prefix = place::prefix(&lock.owner);
            let path = format!("{}/{prefix}{number}", self.directory(&lock.key));
            let node = CreateMode::Ephemeral.with_acls(self.config.acls());
            let mut writer = self.client.new_multi_writer();
            let written = writer
                .add_delete(&self.path(&lock.key, head), None)
                .and_then(|()| writer.add_create(&path, b"", &node));
            written.map_err(|error| self.failed(&error))?;
            match writer.commit().await {
                Ok(_) => {
                    self.record_hold(lock, &path, None)?;
                    return Ok(Replaced::Done { remaining: self.config.session });
                }
                // The holder has just released. Retry, since the next waiter may hold the lock now.
                Err(MultiWriteError::OperationFailed { source: Error::NoNode, .. }) => {}
                Err(error) => return Err(self.failed(&error.into())),
            }
        }
    }
}

/// The list cursor for a key's node: the first half of its name, as a number.
fn position(node: &str) -> Option<u64> {
    u64::from_str_radix(node.get(..16)?, 16).ok()
}

/// The number of keys that `list` reads per page.
const PAGE: usize = 500;
