//! Test helpers that read etcd directly, and tests that need private settings.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::thread;
use std::time::Duration;

use hyper::Uri;
use tokio::io::duplex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tonic::Request;

use super::config::EtcdConfig;
use super::members::Members;
use super::queue::rewrite;
use super::requests::Requests;
use super::rpc::messages::{PutRequest, RangeRequest, RangeResponse};
use super::session::Session;
use super::status::is_broken;
use super::wire::Wire;
use crate::backend::contract::{LEASE, lock};
use crate::backend::toolkit::settings::ConnectionSettings;
use crate::backend::{Renewal, StoreResult};

/// Reads the keys in etcd, bypassing the clients under test.
pub(crate) struct Probe {
    members: Members,
    session: std::sync::Mutex<Option<Arc<Session>>>,
    runtime: Option<Runtime>,
}

/// The entry of a holder or waiter.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) key: String,
    pub(crate) owner: String,
    pub(crate) created: i64,
}

impl Probe {
    pub(crate) fn at(url: &str) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let members = Members::new(patient(url));
        Self { members, session: Default::default(), runtime: Some(runtime) }
    }

    pub(crate) fn try_entries(&self) -> StoreResult<Vec<Written>> {
        // Use another thread: the caller may be an async task, where `block_on` panics.
        thread::scope(|scope| {
            scope.spawn(|| self.runtime().block_on(self.entries())).join().unwrap()
        })
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().unwrap()
    }

    async fn entries(&self) -> StoreResult<Vec<Written>> {
        let open = self.session.lock().unwrap().clone();
        let session = match open {
            Some(session) => session,
            None => Arc::new(self.members.connect().await?),
        };
        *self.session.lock().unwrap() = Some(Arc::clone(&session));
        let names = &self.members.config().names;
        let range = names.entries_under("");
        let request = RangeRequest { key: range.first, range_end: range.end, ..Default::default() };
        let found = session.range(request).await?.kvs.into_iter();
        // Skip the announcement key, which belongs to no lock.
        let entries = found.filter_map(|entry| {
            let key = names.lock_of(&entry.key)?;
            let owner = String::from_utf8(entry.value).unwrap();
            Some(Written { key, owner, created: entry.create_revision })
        });
        Ok(entries.collect())
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        // A plain drop waits for the runtime's threads, which is not allowed in an async task.
        self.runtime.take().unwrap().shutdown_background();
    }
}

/// The settings of `url`, with timeouts that are longer than the busiest machine needs.
pub(crate) fn patient(url: &str) -> EtcdConfig {
    let timeout = Duration::from_secs(30);
    let settings = ConnectionSettings::with_timeouts(timeout);
    EtcdConfig { settings, ..EtcdConfig::from_url(url).unwrap() }
}

/// etcd hangs up at the fourth ping on a connection without a stream.
#[tokio::test]
async fn an_idle_connection_stays_open() {
    let config = patient(&testkit::Etcd::shared().url());
    let config = EtcdConfig { ping_every: Duration::from_millis(200), ..config };
    let session = Members::new(config).connect().await.unwrap();

    let closed = tokio::time::timeout(Duration::from_secs(3), session.closed().wait()).await;

    assert!(closed.is_err());
    session.check_login().await.unwrap();
}

/// Only a broken connection gets the advice about TLS and client certificates. A server that lacks
/// one hangs up so soon that the end may come before the first request.
#[tokio::test]
async fn a_connection_that_ends_before_a_request_counts_as_broken() {
    let ((ours, theirs), (ended, has_ended)) = (duplex(1024), oneshot::channel());
    let (origin, config) = (Uri::from_static("http://etcd"), patient("etcd://etcd"));
    let wire = Wire::open(ours, origin, &config, || ended.send(()).unwrap()).await.unwrap();
    drop(theirs);
    has_ended.await.unwrap();

    let sent = wire.send::<_, RangeResponse>("/", Request::new(RangeRequest::default())).await;

    assert!(is_broken(&sent.unwrap_err()));
}

/// A release reads the queue a second time while an entry may be moving to another lease.
#[tokio::test]
async fn a_move_stays_in_doubt_when_its_renewal_is_dropped() {
    let url = format!("{}/dropped-move", testkit::Etcd::shared().url());
    let session = Arc::new(Members::new(patient(&url)).connect().await.unwrap());
    let requests = Requests { session, grants: Arc::default() };
    let ours = lock("k", "ours");
    requests.acquire(&ours, LEASE / 3).await.unwrap();

    let has_begun = requests.grants.watch_moves();
    let longer = [Renewal::new(ours, LEASE)];
    let mut renewing = Box::pin(requests.renew(&longer));
    poll_fn(|context| {
        assert!(renewing.as_mut().poll(context).is_pending());
        if has_begun() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    drop(renewing);

    let may_have_moved = requests.grants.watch_moves();
    assert!(may_have_moved());
    assert!(requests.grants.lease_of(&longer[0].lock).unwrap().runs_out);
}

/// A keep-alive changes no revision, and a new leader restarts the lease that a move was to replace.
/// So a move that arrives late could cut what a renewal has promised meanwhile.
#[tokio::test]
async fn a_renewal_stops_the_late_move_of_a_lease_that_runs_out() {
    let url = format!("{}/late-move", testkit::Etcd::shared().url());
    let session = Arc::new(Members::new(patient(&url)).connect().await.unwrap());
    let requests = Requests { session, grants: Arc::default() };
    let ours = lock("k", "ours");
    requests.acquire(&ours, LEASE).await.unwrap();
    requests.renew(&[Renewal::new(ours.clone(), LEASE / 10)]).await.unwrap();
    for wanted in [LEASE / 2, LEASE] {
        let seen = requests.first("k").await.unwrap().unwrap();
        let (lease, _) = requests.create_lease(LEASE / 10).await.unwrap();
        let late =
            rewrite(&seen, PutRequest { lease, ignore_value: true, ..PutRequest::default() });

        let renewed = requests.renew(&[Renewal::new(ours.clone(), wanted)]).await.unwrap();

        assert!(renewed[0].is_renewed());
        assert!(!requests.session.txn(late).await.unwrap().succeeded, "{wanted:?}");
    }
}

/// As after an `attach`. A full etcd refuses every write.
#[tokio::test]
async fn a_lease_that_is_not_known_is_renewed_without_a_write() {
    let url = format!("{}/unknown-lease", testkit::Etcd::shared().url());
    let session = Arc::new(Members::new(patient(&url)).connect().await.unwrap());
    let requests = Requests { session, grants: Arc::default() };
    let ours = lock("k", "ours");
    requests.acquire(&ours, LEASE).await.unwrap();
    let written = async || requests.first("k").await.unwrap().unwrap().written;
    let before = written().await;
    requests.grants.forget(&ours);

    let renewed = requests.renew(&[Renewal::new(ours.clone(), LEASE)]).await.unwrap();

    assert!(renewed[0].is_renewed());
    assert_eq!(written().await, before);
    assert_eq!(requests.grants.lease_of(&ours).unwrap().seconds, requests.grants.seconds(LEASE));
}
