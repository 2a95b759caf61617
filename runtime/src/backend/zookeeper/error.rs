//! Classifies and explains the errors of ZooKeeper.

use zookeeper_client::Error;

use super::config::ZookeeperConfig;
use crate::backend::{StoreError, StoreErrorKind};

/// The error for a request that the servers did not carry out, or may not have.
pub(super) fn of_request(error: &Error, config: &ZookeeperConfig) -> StoreError {
    let (kind, help) = match error {
        Error::NoAuth => (
            StoreErrorKind::Refused,
            ": the nodes there belong to another user, or this one lacks a right: all clients need the same user, with \
             the rights to create, read, write and delete",
        ),
        Error::AuthFailed | Error::InvalidAcl => {
            (StoreErrorKind::Refused, ": check the user and password of the zookeeper: URL")
        }
        Error::Unimplemented => (StoreErrorKind::Refused, ": ZooKeeper 3.5.3 or newer is needed"),
        Error::QuotaExceeded => (StoreErrorKind::Refused, ": raise the quota of this path"),
        _ => (StoreErrorKind::Unavailable, ""),
    };
    StoreError::new(kind, format!("{config:?} answered: {error}{help}"))
}

pub(super) fn unavailable(text: String) -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, text)
}

pub(super) fn refused(text: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Refused, text.into())
}

/// Whether the connection failed, during this request or a concurrent one. The ZooKeeper client
/// reconnects by itself.
pub(super) fn is_connection_error(error: &Error) -> bool {
    matches!(error, Error::ConnectionLoss | Error::Custom(_) | Error::UnexpectedError(_))
}
