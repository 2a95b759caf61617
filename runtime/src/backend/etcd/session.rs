//! An authenticated connection to one member.

use std::fmt;
use std::sync::Arc;

use hyper::Uri;
use prost::Message;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_stream::Stream;
use tonic::{Request, Status, Streaming};

use super::config::{EtcdConfig, Member};
use super::login::{LoggedIn, Token};
use super::rpc::messages::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse, WatchRequest, WatchResponse,
};
use super::status::{explain, is_lease_gone, is_login_lapsed};
use super::wire::Wire;
use crate::backend::{StoreError, StoreErrorKind, StoreResult};

pub(super) struct Session {
    config: Arc<EtcdConfig>,
    address: String,
    wire: Wire,
    logged_in: Arc<LoggedIn>,
    closed: Closed,
}

/// A flag that marks a connection as unusable, because it has ended or because the outcome of a
/// request on it is unknown.
#[derive(Clone, Debug)]
pub(super) struct Closed(Arc<watch::Sender<bool>>);

impl Closed {
    fn close(&self) {
        self.0.send_replace(true);
    }

    /// Waits until the connection is closed.
    pub(super) async fn wait(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|closed| *closed).await;
    }
}

impl Session {
    /// Connects to `member` and signs in.
    pub(super) async fn open(
        config: &Arc<EtcdConfig>,
        member: &Member,
        logged_in: Arc<LoggedIn>,
    ) -> StoreResult<Self> {
        let address = member.to_string();
        let unavailable = |error: &dyn fmt::Display| {
            let text = format!("no connection to etcd at {address}: {error}");
            StoreError::new(StoreErrorKind::Unavailable, text)
        };
        let stream = TcpStream::connect((member.host.as_str(), member.port)).await;
        let stream = stream.map_err(|error| unavailable(&error))?;
        stream.set_nodelay(true).map_err(|error| unavailable(&error))?;
        let closed = Closed(Arc::new(watch::Sender::new(false)));
        let ended = closed.clone();
        let origin = Uri::try_from(format!("http://{address}")).map_err(|error| {
            let text = format!("{address:?} is not a valid etcd address: {error}");
            StoreError::new(StoreErrorKind::Refused, text)
        })?;
        let (limit, ended) = (config.response_timeout, move || ended.close());
        #[cfg(feature = "tls")]
        let wire = match &config.tls {
            Some(tls) => {
                let stream = tls.connect(&member.host, stream).await;
                let stream = stream.map_err(|error| tls_error(&error, &address))?;
                Wire::open(stream, origin, limit, ended).await
            }
            None => Wire::open(stream, origin, limit, ended).await,
        };
        #[cfg(not(feature = "tls"))]
        let wire = Wire::open(stream, origin, limit, ended).await;
        let wire = wire.map_err(|error| unavailable(&error))?;
        let session = Self { config: Arc::clone(config), address, wire, logged_in, closed };
        if session.logged_in.token().is_none() {
            session.sign_in(None).await.map_err(|status| session.explain(&status))?;
        }
        Ok(session)
    }

    pub(super) fn config(&self) -> &EtcdConfig {
        &self.config
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn is_open(&self) -> bool {
        !*self.closed.0.borrow()
    }

    /// Marks the session as closed, so that the channel starts no more requests on it.
    pub(super) fn close(&self) {
        self.closed.close();
    }

    pub(super) fn closed(&self) -> &Closed {
        &self.closed
    }

    pub(super) async fn range(&self, request: RangeRequest) -> StoreResult<RangeResponse> {
        self.ask("/etcdserverpb.KV/Range", request).await
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> StoreResult<TxnResponse> {
        self.ask("/etcdserverpb.KV/Txn", request).await
    }

    /// Creates a lease with a TTL of `seconds`.
    pub(super) async fn grant(&self, seconds: i64) -> StoreResult<LeaseGrantResponse> {
        let request = LeaseGrantRequest { ttl: seconds, id: 0 };
        self.ask("/etcdserverpb.Lease/LeaseGrant", request).await
    }

    /// Revokes a lease, which deletes its keys. Returns `false` if the lease had already ended.
    pub(super) async fn revoke(&self, lease: i64) -> StoreResult<bool> {
        let (path, request) = ("/etcdserverpb.Lease/LeaseRevoke", LeaseRevokeRequest { id: lease });
        match self.unary::<_, LeaseRevokeResponse>(path, request).await {
            Ok(_) => Ok(true),
            Err(status) if is_lease_gone(&status) => Ok(false),
            Err(status) => Err(self.failed(&status)),
        }
    }

    /// Returns the seconds left of a lease (negative if it has ended), and the reply's Raft term.
    pub(super) async fn time_to_live(&self, lease: i64) -> StoreResult<(i64, u64)> {
        let request = LeaseTimeToLiveRequest { id: lease };
        let path = "/etcdserverpb.Lease/LeaseTimeToLive";
        let answer: LeaseTimeToLiveResponse = self.ask(path, request).await?;
        Ok((answer.ttl, answer.header.unwrap_or_default().raft_term))
    }

    /// Opens a keep-alive stream, which restarts each lease in `requests`.
    pub(super) async fn keep_alive(
        &self,
        requests: impl Stream<Item = LeaseKeepAliveRequest> + Send + 'static,
    ) -> StoreResult<Streaming<LeaseKeepAliveResponse>> {
        let begun =
            self.wire.stream("/etcdserverpb.Lease/LeaseKeepAlive", self.signed(requests)).await;
        begun.map_err(|status| self.failed(&status))
    }

    /// Opens a watch stream. etcd does not reply until `requests` has yielded its first request.
    pub(super) async fn watch(
        &self,
        requests: impl Stream<Item = WatchRequest> + Send + 'static,
    ) -> StoreResult<Streaming<WatchResponse>> {
        let begun = self.wire.stream("/etcdserverpb.Watch/Watch", self.signed(requests)).await;
        begun.map_err(|status| self.failed(&status))
    }

    /// Signs in again in case the token has expired: etcd refuses streams without saying why.
    pub(super) async fn renew_login(&self) -> StoreResult<()> {
        let lapsed = self.logged_in.token();
        self.sign_in(lapsed.as_ref()).await.map_err(|status| self.failed(&status))
    }

    /// Converts `status` to an error, and closes the session if the request's outcome is unknown.
    pub(super) fn failed(&self, status: &Status) -> StoreError {
        let error = self.explain(status);
        if error.kind == StoreErrorKind::Unavailable {
            self.close();
        }
        error
    }

    async fn ask<Q, A>(&self, path: &'static str, request: Q) -> StoreResult<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.unary(path, request).await.map_err(|status| self.failed(&status))
    }

    /// Sends a request. If the token has expired, signs in and retries once.
    async fn unary<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let token = self.logged_in.token();
        match self.wire.send(path, signed(request.clone(), token.as_ref())).await {
            Err(status) if self.config.login.is_some() && is_login_lapsed(&status) => {
                self.sign_in(token.as_ref()).await?;
                let token = self.logged_in.token();
                self.wire.send(path, signed(request, token.as_ref())).await
            }
            outcome => outcome,
        }
    }

    async fn sign_in(&self, lapsed: Option<&Token>) -> Result<(), Status> {
        match &self.config.login {
            Some(login) => self.logged_in.renew(login, lapsed, &self.wire).await,
            None => Ok(()),
        }
    }

    fn signed<T>(&self, message: T) -> Request<T> {
        signed(message, self.logged_in.token().as_ref())
    }

    fn explain(&self, status: &Status) -> StoreError {
        explain(status, &self.address, self.config.names.prefix())
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("address", &self.address).finish_non_exhaustive()
    }
}

fn signed<T>(message: T, token: Option<&Token>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.clone());
    }
    request
}

/// The error for a failed TLS handshake with a member.
#[cfg(feature = "tls")]
fn tls_error(error: &std::io::Error, address: &str) -> StoreError {
    if let Some(explained) = crate::backend::tls::explain(error, &format!("etcd at {address}")) {
        return explained;
    }
    // Certificate errors are permanent; network errors are transient.
    let is_refused = error.get_ref().is_some();
    let kind = if is_refused { StoreErrorKind::Refused } else { StoreErrorKind::Unavailable };
    let text = format!(
        "no TLS with etcd at {address}: {error}: see the builder's tls_root_cert and tls_client_cert"
    );
    StoreError::new(kind, text)
}
