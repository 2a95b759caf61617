//! The store of a client and its connection settings, as the user configured them.

use std::time::Duration;

use crate::backend::memory::MemoryStore;
#[cfg(feature = "redis")]
use crate::backend::redis::{AskCredentials, LockFormat};
#[cfg(feature = "tls")]
use crate::backend::tls::Pem;

pub(super) enum Store {
    Memory(MemoryStore),
    Quorum(Vec<Self>),
    #[cfg(feature = "redis")]
    Redis(Box<redis::Client>),
    Url(String),
}

impl Store {
    /// Whether each key has one Redis master.
    #[cfg(feature = "redis")]
    pub(super) fn is_one_redis(&self) -> bool {
        match self {
            Self::Memory(_) | Self::Quorum(_) => false,
            Self::Redis(_) => true,
            Self::Url(url) => url.starts_with("redis") || url.starts_with("unix:"),
        }
    }
}

/// Settings that apply to every server of a store.
#[derive(Clone)]
pub(super) struct StoreSettings {
    pub(super) connect_timeout: Duration,
    pub(super) response_timeout: Duration,
    /// How long a waiter has to confirm a grant.
    pub(super) claim: Duration,
    pub(super) min_replicas: u32,
    #[cfg(feature = "tls")]
    pub(super) pem: Pem,
    #[cfg(feature = "redis")]
    pub(super) credentials: Option<AskCredentials>,
    #[cfg(feature = "redis")]
    pub(super) format: LockFormat,
    /// Whether messages in a cluster go by sharded channels where the servers have them.
    #[cfg(feature = "cluster")]
    pub(super) has_sharded_channels: bool,
}

impl Default for StoreSettings {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(1),
            response_timeout: Duration::from_secs(1),
            claim: Duration::from_millis(500),
            min_replicas: 0,
            #[cfg(feature = "tls")]
            pem: Pem::default(),
            #[cfg(feature = "redis")]
            credentials: None,
            #[cfg(feature = "redis")]
            format: LockFormat::default(),
            #[cfg(feature = "cluster")]
            has_sharded_channels: true,
        }
    }
}
