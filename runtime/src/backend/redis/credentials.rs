//! Credentials that a callback supplies for each new connection.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use redis::ConnectionInfo;

use crate::backend::{BoxFuture, StoreError, StoreResult};

/// User and password for a Redis server; see
/// [`LockClientBuilder::credentials`](crate::LockClientBuilder::credentials).
#[derive(Clone)]
pub struct Credentials {
    username: Option<String>,
    password: String,
}

impl Credentials {
    /// A user and its password.
    pub fn new(username: impl Into<String>, password: impl Into<String>) -> Self {
        Self { username: Some(username.into()), password: password.into() }
    }

    /// A password alone, for the user `default`.
    pub fn password(password: impl Into<String>) -> Self {
        Self { username: None, password: password.into() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

/// The error of the credentials callback.
pub(crate) type CallbackError = Box<dyn Error + Send + Sync>;

/// Asks the user's code for credentials.
#[derive(Clone)]
pub(crate) struct AskCredentials(Arc<dyn Fn() -> CredentialsFuture + Send + Sync>);

type CredentialsFuture = BoxFuture<Result<Credentials, CallbackError>>;

impl AskCredentials {
    pub(crate) fn new(ask: impl Fn() -> CredentialsFuture + Send + Sync + 'static) -> Self {
        Self(Arc::new(ask))
    }

    /// Replaces the credentials from the URL with fresh ones from the callback.
    pub(crate) async fn fill_in(&self, info: ConnectionInfo) -> StoreResult<ConnectionInfo> {
        let Credentials { username, password } = (self.0)().await.map_err(|error| {
            let text = format!("could not get the credentials for redis: {error}");
            StoreError::unavailable(text)
        })?;
        let settings = info.redis_settings().clone().set_password(password);
        let settings = settings.set_username(username.as_deref().unwrap_or("default"));
        Ok(info.set_redis_settings(settings))
    }
}

impl fmt::Debug for AskCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AskCredentials")
    }
}
