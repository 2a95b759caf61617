//! Authenticating, once for all connections of a client.
//!
//! etcd's password check is slow on purpose: it takes 100 ms of CPU time, and longer under load. So
//! the connections to all members share one token until it expires. An authentication also continues after
//! its caller is gone, so that the next attempt can use the token.

use std::sync::Arc;

use tokio::sync;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Status};

use super::config::EtcdConfig;
use super::rpc::messages::{AuthenticateRequest, AuthenticateResponse};
use super::status::{explain, explained};
use super::wire::Wire;
use crate::util::mutex::Mutex;

/// The auth token that etcd returns for a login.
pub(super) type Token = MetadataValue<Ascii>;

/// The current auth token of a client.
#[derive(Debug, Default)]
pub(super) struct LoggedIn {
    token: Mutex<Option<Token>>,
    /// Held during an authentication, so that only one runs at a time.
    authenticating: Arc<sync::Mutex<()>>,
}

impl LoggedIn {
    pub(super) fn token(&self) -> Option<Token> {
        self.token.lock().clone()
    }

    /// Authenticates over `wire` to the member at `address`, unless another caller has already replaced
    /// the token `lapsed`.
    pub(super) async fn renew(
        self: &Arc<Self>,
        config: &Arc<EtcdConfig>,
        address: &str,
        lapsed: Option<&Token>,
        wire: &Wire,
    ) -> Result<(), Status> {
        let authenticating = Arc::clone(&self.authenticating).lock_owned().await;
        if self.token.lock().as_ref() != lapsed {
            return Ok(());
        }
        // The members share their users, and so one pause.
        let turn = config
            .authenticator
            .begin("etcd", config.settings.connect_timeout)
            .await
            .map_err(explained)?;
        let mut request = AuthenticateRequest::default();
        if let Some(login) = config.login.clone() {
            (request.name, request.password) = (login.user, login.password.unwrap_or_default());
        }
        if let Some(given) = turn.credentials.clone() {
            (request.name, request.password) =
                (given.username.unwrap_or(request.name), given.password);
        }
        let (this, wire) = (Arc::clone(self), wire.clone());
        let (config, address) = (Arc::clone(config), address.to_owned());
        let task = tokio::spawn(async move {
            let _authenticating = authenticating;
            let token = authenticate(&wire, request).await;
            let token = token.map_err(|status| explain(&status, &address, config.names.prefix()));
            turn.end(token).map(|token| *this.token.lock() = token).map_err(explained)
        });
        task.await
            .unwrap_or_else(|_| Err(Status::unavailable("the runtime shut down during login")))
    }
}

async fn authenticate(wire: &Wire, request: AuthenticateRequest) -> Result<Option<Token>, Status> {
    let path = "/etcdserverpb.Auth/Authenticate";
    let response = wire.send::<_, AuthenticateResponse>(path, Request::new(request)).await;
    match response {
        // Continue without a token, like etcd's own clients, so that authentication can be enabled
        // while clients run.
        Err(status) if status.message().contains("authentication is not enabled") => Ok(None),
        response => {
            let token = response?.token.parse();
            token.map(Some).map_err(|_| Status::internal("its auth token is not valid text"))
        }
    }
}
