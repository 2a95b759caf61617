//! Credentials that a callback supplies for each new connection.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use crate::backend::BoxFuture;

/// User and password for a store; see
/// [`LockClientBuilder::credentials`](crate::settings::LockClientBuilder::credentials).
#[derive(Clone)]
pub struct Credentials {
    pub(crate) username: Option<String>,
    pub(crate) password: String,
}

impl Credentials {
    /// A user and its password.
    pub fn new(username: impl Into<String>, password: impl Into<String>) -> Self {
        Self { username: Some(username.into()), password: password.into() }
    }

    /// A password alone: on Redis for the user `default`, on other stores for the user in the URL.
    pub fn password(password: impl Into<String>) -> Self {
        Self { username: None, password: password.into() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

/// Asks the user's code for credentials.
pub(crate) type AskCredentials =
    Arc<dyn Fn() -> BoxFuture<Result<Credentials, Box<dyn Error + Send + Sync>>> + Send + Sync>;
