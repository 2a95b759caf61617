//! An authenticated connection to one member.

use std::fmt;
use std::sync::Arc;

use hyper::Uri;
use prost::Message;
use tokio::sync::watch;
use tokio_stream::{Stream, iter};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};

use super::config::EtcdConfig;
use super::login::{LoggedIn, Token};
use super::queue::check_writing;
use super::rpc::messages::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse, WatchRequest, WatchResponse,
};
use super::status::{explain, is_broken, is_full, is_lease_gone, is_login_lapsed};
use super::wire::Wire;
use crate::backend::toolkit::servers::Server;
use crate::backend::{StoreError, StoreErrorKind, StoreResult};
use crate::util::timeout::LastReply;

pub(super) struct Session {
    config: Arc<EtcdConfig>,
    address: String,
    wire: Wire,
    logged_in: Arc<LoggedIn>,
    closed: Closed,
    pub(super) last_reply: LastReply,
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
    /// Connects to `server` and authenticates. Fails unless that member reaches a majority.
    pub(super) async fn open(
        config: Arc<EtcdConfig>,
        server: Server,
        logged_in: Arc<LoggedIn>,
    ) -> StoreResult<Self> {
        let address = server.host.to_string();
        let origin = Uri::try_from(format!("http://{address}")).map_err(|error| {
            StoreError::permanent(format!("{address:?} is not a valid etcd address: {error}"))
        })?;
        let stream = config.servers.connect(&server).await?;
        let closed = Closed(Arc::new(watch::Sender::new(false)));
        let ended = closed.clone();
        let Ok(wire) = Wire::open(stream, origin, &config, move || ended.close()).await else {
            return Err(hung_up(&config, &server).await);
        };
        let session =
            Self { config, address, wire, logged_in, closed, last_reply: LastReply::default() };
        match session.greet().await {
            Ok(()) => Ok(session),
            Err(status) if is_broken(&status) => Err(hung_up(&session.config, &server).await),
            Err(status) => Err(session.explain(&status)),
        }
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
        self.request(RANGE, request).await
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> StoreResult<TxnResponse> {
        self.request(TXN, request).await
    }

    /// Creates a lease with a TTL of `seconds`.
    pub(super) async fn grant(&self, seconds: i64) -> StoreResult<LeaseGrantResponse> {
        let request = LeaseGrantRequest { ttl: seconds, id: 0 };
        self.request("/etcdserverpb.Lease/LeaseGrant", request).await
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
        let response: LeaseTimeToLiveResponse = self.request(path, request).await?;
        Ok((response.ttl, response.header.unwrap_or_default().raft_term))
    }

    /// Restarts each of `leases`, and returns one reply for each.
    pub(super) async fn keep_alive(
        &self,
        leases: Vec<i64>,
    ) -> StoreResult<Vec<LeaseKeepAliveResponse>> {
        let responses =
            self.authenticated(|token| self.send_keep_alives(leases.clone(), token)).await;
        responses.map_err(|status| self.failed(&status))
    }

    /// Opens a watch stream. etcd does not reply until `requests` has yielded its first request.
    pub(super) async fn watch(
        &self,
        requests: impl Stream<Item = WatchRequest> + Send + 'static,
    ) -> StoreResult<Streaming<WatchResponse>> {
        let mut request = signed(requests, self.logged_in.token());
        // A member that is cut off hears of no changes. With this, it ends the stream instead.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let begun = self.wire.stream("/etcdserverpb.Watch/Watch", request).await;
        begun.map_err(|status| self.failed(&status))
    }

    /// Authenticates again if the token has expired, which a watch stream does not tell reliably.
    pub(super) async fn check_login(&self) -> StoreResult<()> {
        self.range(self.small_read()).await.map(drop)
    }

    /// Converts `status` to an error, and closes the session if another member may do better, or
    /// if the request may still take effect.
    pub(super) fn failed(&self, status: &Status) -> StoreError {
        let error = self.explain(status);
        if error.kind == StoreErrorKind::Unavailable && !is_full(status) && !error.is_about_login {
            self.close();
        }
        error
    }

    async fn greet(&self) -> Result<(), Status> {
        if self.config.authenticates() && self.logged_in.token().is_none() {
            // All members share one authentication, so it must not hang at one that is silent or cut off.
            // A member that refuses this read has reached a majority for it, too.
            match self.wire.send::<_, RangeResponse>(RANGE, Request::new(self.small_read())).await {
                Err(status) if is_login_lapsed(&status) => {}
                Err(status) if status.code() != Code::PermissionDenied => return Err(status),
                _ => {}
            }
            self.authenticate(None).await?;
        }
        if !self.config.settings.is_read_only {
            match self.unary::<_, TxnResponse>(TXN, check_writing(&self.config.names)).await {
                Err(status) if is_full(&status) => {}
                outcome => return outcome.map(drop),
            }
        }
        self.unary::<_, RangeResponse>(RANGE, self.small_read()).await.map(drop)
    }

    fn small_read(&self) -> RangeRequest {
        RangeRequest { key: self.config.names.announcement(), ..RangeRequest::default() }
    }

    async fn send_keep_alives(
        &self,
        leases: Vec<i64>,
        token: Option<Token>,
    ) -> Result<Vec<LeaseKeepAliveResponse>, Status> {
        let count = leases.len();
        let requests: Vec<_> = leases.into_iter().map(|id| LeaseKeepAliveRequest { id }).collect();
        // Use a new stream: an older stream may be stuck waiting for a leader that is gone.
        let path = "/etcdserverpb.Lease/LeaseKeepAlive";
        let mut stream = self.wire.stream(path, signed(iter(requests), token)).await?;
        let mut responses = Vec::with_capacity(count);
        while responses.len() < count {
            let too_few = || Status::unavailable("it answered only some of the keep-alives");
            responses.push(stream.message().await?.ok_or_else(too_few)?);
        }
        Ok(responses)
    }

    async fn request<Q, A>(&self, path: &'static str, request: Q) -> StoreResult<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.unary(path, request).await.map_err(|status| self.failed(&status))
    }

    async fn unary<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.authenticated(|token| self.wire.send(path, signed(request.clone(), token))).await
    }

    /// Calls `send` with the token. If that has expired, authenticates and calls it once more.
    async fn authenticated<T, F>(&self, send: impl Fn(Option<Token>) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let token = self.logged_in.token();
        match send(token.clone()).await {
            Err(status) if self.config.authenticates() && is_login_lapsed(&status) => {}
            outcome => return outcome.inspect(|_| _ = self.last_reply.note()),
        }
        self.authenticate(token.as_ref()).await?;
        send(self.logged_in.token()).await
    }

    async fn authenticate(&self, lapsed: Option<&Token>) -> Result<(), Status> {
        self.logged_in.renew(&self.config, &self.address, lapsed, &self.wire).await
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

fn signed<T>(message: T, token: Option<Token>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    request
}

/// The error for a connection that broke before its first reply.
#[cfg_attr(not(feature = "rustls"), expect(clippy::unused_async))]
async fn hung_up(config: &EtcdConfig, server: &Server) -> StoreError {
    #[cfg(feature = "rustls")]
    if config.servers.is_encrypted()
        && let Ok(Some(refusal)) =
            tokio::time::timeout(config.settings.response_timeout / 2, tls_refusal(config, server))
                .await
    {
        return refusal;
    }
    let advice = if config.servers.is_encrypted() {
        "check that this is its client port"
    } else {
        "check that this is its client port, and write etcds:// if it needs TLS"
    };
    let text = format!("etcd at {} closed the connection without a reply: {advice}", server.host);
    StoreError::unavailable(text)
}

/// Connects once more and only reads, since HTTP/2 does not pass on why TLS has failed.
#[cfg(feature = "rustls")]
async fn tls_refusal(config: &EtcdConfig, server: &Server) -> Option<StoreError> {
    use tokio::io::AsyncReadExt;

    let mut stream = config.servers.connect(server).await.ok()?;
    config.servers.tls_refusal(server, &stream.read_u8().await.err()?)
}

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
