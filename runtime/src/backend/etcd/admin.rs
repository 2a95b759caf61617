//! Admin requests: inspecting and listing locks, and replacing their owners.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::queue::{Entry, Queue, rewrite};
use super::requests::Requests;
use super::rpc::messages::request_op::Request;
use super::rpc::messages::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::backend::{
    Holder, ListPage, Lock, Occupancy, Renewal, Replaced, StoreError, StoreErrorKind, StoreResult,
    contender_of,
};
use crate::util::instance::is_owner;

impl Requests {
    pub(super) async fn look(&self, key: &str, most: usize) -> StoreResult<Occupancy> {
        loop {
            let Queue(entries) = self.queue(key).await?;
            let Some((first, waiting)) = entries.split_first() else {
                return Ok(Occupancy::default());
            };
            let Some(remaining) = self.remaining(first).await? else { continue };
            let mut holders = vec![Holder { owner: Arc::clone(&first.owner), remaining }];
            holders.truncate(most);
            return Ok(Occupancy {
                holders,
                waiting: waiting.iter().take(most).map(|it| Arc::clone(&it.owner)).collect(),
                waiting_total: waiting.len(),
            });
        }
    }

    /// Lists one page of the locks under `prefix`, starting after the key in `from`.
    pub(super) async fn list(&self, prefix: &str, from: Arc<str>) -> StoreResult<ListPage> {
        let names = &self.session.config().names;
        let range = names.entries_under(prefix);
        let first = if from.is_empty() { range.first } else { names.entries(&from).end };
        let request = RangeRequest {
            key: first,
            range_end: range.end,
            limit: PAGE,
            ..RangeRequest::default()
        };
        let response = self.session.range(request).await?;
        let keys = response.kvs.iter().filter_map(|entry| names.lock_of(&entry.key));
        let mut keys: Vec<Arc<str>> = keys.map(Arc::from).collect();
        keys.dedup();
        // If the page ends within a lock's entries, the next page skips the rest of them.
        let last = keys.last().filter(|_| response.more).cloned();
        let holders = join_all(keys.iter().map(|key| self.inspect(key))).await;
        let mut locks = Vec::new();
        for (key, holder) in keys.into_iter().zip(holders) {
            let ours = holder?.filter(|holder| is_owner(contender_of(&holder.owner)));
            locks.extend(ours.map(|holder| (key, vec![holder])));
        }
        Ok(ListPage { locks, next: last })
    }

    /// Gives the holder's entry to `lock.owner`. The entry stays at the head of the queue.
    pub(super) async fn replace(
        &self,
        former: Option<&str>,
        lock: &Lock,
        lease: Duration,
    ) -> StoreResult<Replaced> {
        loop {
            let Some(first) = self.first(&lock.key).await? else { return Ok(Replaced::Gone) };
            if first.owner == lock.owner {
                // An earlier send of this request already replaced the owner.
                let renewal = Renewal::new(lock.clone(), lease);
                self.renew(&[renewal]).await?;
                return Ok(Replaced::Done { remaining: Duration::MAX });
            }
            if former.is_some_and(|former| *former != *first.owner) {
                return Ok(Replaced::HeldBy(first.owner));
            }
            if first.is_foreign {
                let text = format!("the lock is held by {}", first.owner);
                return Err(StoreError::new(StoreErrorKind::Foreign, text));
            }
            let Some(remaining) = self.remaining(&first).await? else { continue };
            if self.rename(&first, lock, lease).await? {
                return Ok(Replaced::Done { remaining });
            }
        }
    }

    async fn rename(&self, first: &Entry, lock: &Lock, lease: Duration) -> StoreResult<bool> {
        let (lease, _) = self.create_lease(lease).await?;
        let put =
            PutRequest { value: lock.owner.as_bytes().into(), lease, ..PutRequest::default() };
        let is_done = self.session.txn(rewrite(first, put)).await?.succeeded;
        self.revoke_in_background(if is_done { first.lease } else { lease });
        Ok(is_done)
    }

    /// Tells all clients that a lock has another owner.
    pub(super) async fn announce(&self, key: &str) -> StoreResult<()> {
        // Watchers only need to see the write, so the shortest lease is enough.
        let (lease, _) = self.create_lease(Duration::ZERO).await?;
        let name = self.session.config().names.announcement();
        let put = PutRequest { key: name, value: key.into(), lease, ..PutRequest::default() };
        let put = RequestOp { request: Some(Request::RequestPut(put)) };
        let request = TxnRequest { success: vec![put], ..TxnRequest::default() };
        self.session.txn(request).await.map(drop)
    }
}

/// The number of entries that `list` reads per page.
const PAGE: i64 = 200;
