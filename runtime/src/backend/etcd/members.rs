//! Chooses the cluster member to connect to.
//!
//! Any member will do if it can reach a majority. Each new connection starts with the next member
//! in rotation, and is used only after a request that needs a majority has succeeded on it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::sleep;

use super::config::EtcdConfig;
use super::login::LoggedIn;
use super::queue::never;
use super::rpc::messages::request_op::Request;
use super::rpc::messages::{PutRequest, RequestOp, TxnRequest};
use super::session::Session;
use crate::backend::{BoxFuture, StoreError, StoreErrorKind, StoreResult};
use crate::util::join::next;
use crate::util::timeout::each_trip_within;

#[derive(Debug)]
pub(super) struct Members {
    config: Arc<EtcdConfig>,
    /// A counter that selects the member to try first. Relaxed: any member will do.
    first: AtomicUsize,
    logged_in: Arc<LoggedIn>,
}

impl Members {
    pub(super) fn new(config: EtcdConfig) -> Self {
        Self { config: Arc::new(config), first: AtomicUsize::new(0), logged_in: Arc::default() }
    }

    pub(super) fn config(&self) -> &Arc<EtcdConfig> {
        &self.config
    }

    /// Connects to the first member that answers.
    pub(super) async fn connect(&self) -> StoreResult<Session> {
        let limit = self.config.connect_timeout;
        let connected = each_trip_within(limit, pin!(self.race())).await;
        connected.unwrap_or_else(|| {
            let members: Vec<_> = self.config.members.iter().map(ToString::to_string).collect();
            let text = format!("no answer from etcd at {} within {limit:?}", members.join(", "));
            Err(StoreError::new(StoreErrorKind::Unavailable, text))
        })
    }

    /// Tries the members in turn. The next attempt starts after a failure or after
    /// `NEXT_ATTEMPT_DELAY`, while earlier attempts keep running.
    async fn race(&self) -> StoreResult<Session> {
        let count = self.config.members.len();
        let first = self.first.fetch_add(1, Relaxed);
        let mut left = (0..count).map(|at| (first + at) % count);
        let mut attempts = Vec::new();
        let mut failure = None;
        loop {
            let is_last = left.next().map(|at| attempts.push(self.attempt(at))).is_none();
            let delay = async {
                if is_last {
                    std::future::pending::<()>().await;
                }
                sleep(NEXT_ATTEMPT_DELAY).await;
            };
            tokio::select! {
                done = next(&mut attempts) => match done {
                    Some(Ok(session)) => return Ok(session),
                    // The other members would refuse too.
                    Some(Err(error)) if error.kind == StoreErrorKind::Refused => return Err(error),
                    Some(Err(error)) => failure = Some(error),
                    None => {
                        let none = || StoreError::new(StoreErrorKind::Refused, "etcd has no members");
                        return Err(failure.unwrap_or_else(none));
                    }
                },
                () = delay => {}
            }
        }
    }

    fn attempt(&self, at: usize) -> BoxFuture<StoreResult<Session>> {
        let (config, logged_in) = (Arc::clone(&self.config), Arc::clone(&self.logged_in));
        Box::pin(async move {
            let session = Session::open(&config, &config.members[at], logged_in).await?;
            // This transaction writes nothing, but needs the same rights and majority as a lock.
            let name = config.names.announcement();
            let put = PutRequest { key: name.clone(), ..PutRequest::default() };
            let request = Some(Request::RequestPut(put));
            let check = TxnRequest {
                compare: vec![never(name)],
                success: vec![RequestOp { request }],
                failure: Vec::new(),
            };
            session.txn(check).await?;
            Ok(session)
        })
    }
}

/// How long to wait for a member before the next one is asked, too.
const NEXT_ATTEMPT_DELAY: Duration = Duration::from_millis(200);
