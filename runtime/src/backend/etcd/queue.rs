//! The holder and the waiters of a lock: the entries under its key, in creation order.
//!
//! The first entry holds the lock, so deleting it implicitly grants the lock to the next entry.

use std::sync::Arc;

use super::names::{KeyRange, Names};
use super::rpc::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use super::rpc::messages::range_request::{SortOrder, SortTarget};
use super::rpc::messages::request_op::Request;
use super::rpc::messages::response_op::Response;
use super::rpc::messages::{
    Compare, KeyValue, PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseOp, TxnRequest,
};
use crate::util::instance::OF_ANOTHER_PROGRAM;

/// The entries of a lock, holder first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue(pub(super) Vec<Entry>);

/// An owner that has a lock or waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The etcd key. It stays the same when the owner is replaced.
    pub(super) name: Vec<u8>,
    /// Of a foreign entry, a description for messages. Its value may be a secret.
    pub(super) owner: Arc<str>,
    /// Whether another program has written it, or a client whose prefix is nested in ours. It holds
    /// the lock like any other entry: to pass one of our own over would make two holders.
    pub(super) is_foreign: bool,
    /// The id of the entry's lease, or zero if it has none.
    pub(super) lease: i64,
    /// The revision of the last write.
    pub(super) written: i64,
    /// The revision at which the entry was read. Earlier history may have been compacted.
    pub(super) seen: i64,
}

/// When a transaction adds an owner's entry.
#[derive(Clone, Copy)]
pub(super) enum EnterIf {
    Empty,
    NotQueued,
}

impl Queue {
    /// Builds a request for the `most` oldest entries, or for all if `most` is zero.
    pub(super) fn request(range: KeyRange, most: i64) -> RangeRequest {
        RangeRequest {
            key: range.first,
            range_end: range.end,
            limit: most,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
        }
    }

    pub(super) fn of(response: RangeResponse, names: &Names) -> Self {
        let seen = response.header.unwrap_or_default().revision;
        Self(response.kvs.into_iter().map(|found| Entry::of(found, seen, names)).collect())
    }

    /// Reads the queue from the response to a read within a transaction.
    pub(super) fn of_operation(operation: ResponseOp, names: &Names) -> Self {
        match operation.response {
            Some(Response::ResponseRange(range)) => Self::of(range, names),
            _ => Self::default(),
        }
    }

    pub(super) fn first(&self) -> Option<&Entry> {
        self.0.first()
    }

    pub(super) fn place_of(&self, owner: &str) -> Option<usize> {
        self.0.iter().position(|entry| *entry.owner == *owner)
    }
}

impl Entry {
    fn of(found: KeyValue, seen: i64, names: &Names) -> Self {
        let is_foreign = is_foreign(&found, names);
        let owner = if is_foreign {
            let name = String::from_utf8_lossy(&found.key);
            format!("the etcd key {name} {OF_ANOTHER_PROGRAM}").into()
        } else {
            String::from_utf8_lossy(&found.value).into()
        };
        let (lease, written) = (found.lease, found.mod_revision);
        Self { name: found.key, owner, is_foreign, lease, written, seen }
    }
}

/// An entry of ours is named after its value, until its owner is replaced.
fn is_foreign(found: &KeyValue, names: &Names) -> bool {
    match names.first_owner(&found.key).strip_suffix(&*found.value) {
        Some([]) => false,
        // `<key>/<owner>` under a nested prefix.
        Some([.., b'/']) => true,
        _ => found.version == 1 || found.lease == 0,
    }
}

/// Builds a transaction that adds the owner's entry under `condition`, then reads the queue.
pub(super) fn enter(
    names: &Names,
    key: &str,
    owner: &str,
    lease: i64,
    condition: EnterIf,
) -> TxnRequest {
    let (name, range) = (names.entry(key, owner), names.entries(key));
    let (first, end) = match condition {
        EnterIf::Empty => (range.first.clone(), range.end.clone()),
        EnterIf::NotQueued => (name.clone(), Vec::new()),
    };
    let absent = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: first,
        range_end: end,
        target_union: Some(TargetUnion::CreateRevision(0)),
    };
    let put = PutRequest { key: name, value: owner.into(), lease, ..PutRequest::default() };
    let look = op(Request::RequestRange(Queue::request(range, 0)));
    TxnRequest {
        compare: vec![absent],
        success: vec![op(Request::RequestPut(put)), look.clone()],
        failure: vec![look],
    }
}

/// Builds a transaction that applies `change` unless the entry has changed since it was read.
pub(super) fn rewrite(seen: &Entry, change: PutRequest) -> TxnRequest {
    let unchanged = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: seen.name.clone(),
        range_end: Vec::new(),
        target_union: Some(TargetUnion::ModRevision(seen.written)),
    };
    let put = PutRequest { key: seen.name.clone(), ..change };
    TxnRequest {
        compare: vec![unchanged],
        success: vec![op(Request::RequestPut(put))],
        failure: Vec::new(),
    }
}

/// Builds a transaction that reads several locks at once.
pub(super) fn look_at(requests: Vec<RangeRequest>) -> TxnRequest {
    let looks = requests.into_iter().map(|request| op(Request::RequestRange(request)));
    TxnRequest { success: looks.collect(), ..TxnRequest::default() }
}

/// Builds a transaction that writes nothing, but needs the same permissions and majority as a lock.
pub(super) fn check_writing(names: &Names) -> TxnRequest {
    let never = Compare {
        result: CompareResult::Less.into(),
        target: CompareTarget::Create.into(),
        key: names.announcement(),
        range_end: Vec::new(),
        target_union: Some(TargetUnion::CreateRevision(0)),
    };
    let put = PutRequest { key: names.announcement(), ..PutRequest::default() };
    TxnRequest {
        compare: vec![never],
        success: vec![op(Request::RequestPut(put))],
        failure: Vec::new(),
    }
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}
