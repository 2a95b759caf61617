//! Explains TLS errors on a Redis connection.

use std::error::Error;
use std::io;
use std::sync::Arc;

use redis::RedisError;

use crate::backend::{StoreError, tls};

/// Converts a TLS error from the server at `address`. Returns `None` for other errors.
pub(crate) fn explain(error: &RedisError, address: &str) -> Option<StoreError> {
    let source = error.source()?;
    let source = match source.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        Some(shared) => shared.downcast_ref::<io::Error>(),
        None => source.downcast_ref::<io::Error>(),
    };
    tls::explain(source?, &format!("redis at {address}"))
}
