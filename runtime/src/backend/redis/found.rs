//! The server that an `Endpoint` resolved to for one connection attempt.

use std::sync::Arc;

use redis::ConnectionInfo;

#[derive(Clone, Debug)]
pub(crate) struct FoundServer {
    pub(crate) info: ConnectionInfo,
    /// The address for error messages. Contains no password.
    pub(crate) address: Arc<str>,
    /// The number of the latest failover, as the sentinels count them. Zero without sentinels.
    pub(crate) epoch: u64,
}
