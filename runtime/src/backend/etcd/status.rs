//! Classifies and explains the errors of etcd.

use tonic::{Code, Status};

use crate::backend::{StoreError, StoreErrorKind};

/// Whether signing in again would help. etcd forgets tokens after a few minutes and on restart, and
/// authentication may have been enabled since the client connected.
pub(super) fn is_login_lapsed(status: &Status) -> bool {
    let reasons = ["invalid auth token", "revision of auth store is old", "user name is empty"];
    status.code() == Code::Unauthenticated
        || reasons.iter().any(|reason| status.message().contains(reason))
}

/// Whether the lease that was named has ended.
pub(super) fn is_lease_gone(status: &Status) -> bool {
    status.code() == Code::NotFound && status.message().contains("lease")
}

/// The error of a request at the member `address`, for locks under `prefix`.
pub(super) fn explain(status: &Status, address: &str, prefix: &str) -> StoreError {
    let message = status.message().trim_start_matches("etcdserver: ");
    let (kind, text) = match status.code() {
        Code::PermissionDenied => (
            StoreErrorKind::Refused,
            format!(
                "the user may not read and write the locks in etcd at {address}: etcdctl role grant-permission \
                 <role> readwrite --prefix=true {prefix}"
            ),
        ),
        Code::InvalidArgument if message.contains("user name is empty") => (
            StoreErrorKind::Refused,
            format!("etcd at {address} asks for a login: write etcd://user:password@host/"),
        ),
        Code::InvalidArgument if message.contains("authentication failed") => (
            StoreErrorKind::Refused,
            format!("etcd at {address} rejected the user name or password"),
        ),
        Code::Unimplemented => (
            StoreErrorKind::Refused,
            format!(
                "etcd at {address} does not know this request ({message}): 3.4 or newer is needed"
            ),
        ),
        Code::InvalidArgument | Code::FailedPrecondition => {
            (StoreErrorKind::Refused, format!("etcd at {address} refuses a request: {message}"))
        }
        Code::ResourceExhausted => (
            StoreErrorKind::Unavailable,
            format!("etcd at {address} is out of resources ({message}): compact and defragment it"),
        ),
        _ => (
            StoreErrorKind::Unavailable,
            format!("etcd at {address} failed to handle a request: {message}"),
        ),
    };
    StoreError::new(kind, text)
}
