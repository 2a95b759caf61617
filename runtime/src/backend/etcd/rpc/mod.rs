//! The gRPC messages of etcd, generated from `messages.proto`.

#[allow(
    clippy::all,
    dead_code,
    missing_docs,
    unnameable_types,
    unreachable_pub,
    reason = "generated"
)]
pub(super) mod messages;
