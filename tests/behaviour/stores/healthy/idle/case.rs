//! One case of the sweep of idle clients, and the steps that run it.

use std::thread;
use std::time::Duration;

use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use futures_util::future::join_all;
use testkit::{eventually, unique_key};
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::clients::{Call, IdleClient, Place};
use crate::common::{LONG, ms};
use crate::stores::healthy::calls::Kind;
use crate::stores::healthy::tally::{Fault, Tally};

/// Running servers, and what happens to them while their clients are idle.
pub(super) struct Case {
    title: String,
    /// The store's URL, or one for each node of a quorum.
    urls: Vec<String>,
    change: Box<Change>,
    settings: fn(LockClientBuilder) -> LockClientBuilder,
    /// The start of each key.
    prefix: String,
    /// The option `retry_errors` of the idle clients' calls.
    retry_errors: Option<Duration>,
    /// The [lag](Call::lag) of those calls.
    lag: Option<Duration>,
}

/// Owns the servers, and changes them. It may block, and runs in the context of the test's runtime. Its
/// argument has each idle client make a call, which must fail.
type Change = dyn Fn(&dyn Fn()) + Send + Sync;

type Clients = [(Kind, IdleClient)];

impl Case {
    pub(super) fn new(
        title: impl Into<String>,
        url: String,
        change: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        Self::with_failed_calls(title, url, move |_| change())
    }

    pub(super) fn with_failed_calls(
        title: impl Into<String>,
        url: String,
        change: impl Fn(&dyn Fn()) + Send + Sync + 'static,
    ) -> Self {
        let (title, change, prefix) = (title.into(), Box::new(change), "idle".to_owned());
        Self {
            title,
            urls: vec![url],
            change,
            settings: |builder| builder,
            prefix,
            retry_errors: None,
            lag: None,
        }
    }

    /// The same servers, with locks in Redisson's format.
    pub(super) fn redisson(self) -> Self {
        Self { urls: self.urls.iter().map(|url| format!("redisson+{url}")).collect(), ..self }
    }

    /// Adds nodes, which form a quorum together with the first URL.
    pub(super) fn in_quorum_with(mut self, urls: impl IntoIterator<Item = String>) -> Self {
        self.urls.extend(urls);
        self
    }

    /// Uses timeouts that a busy machine does not exceed.
    pub(super) fn patient(self) -> Self {
        self.with(|builder| builder.connect_timeout(LONG).response_timeout(LONG))
    }

    pub(super) fn with(self, settings: fn(LockClientBuilder) -> LockClientBuilder) -> Self {
        Self { settings, ..self }
    }

    /// Puts all keys into the hash slot of `key`.
    pub(super) fn in_slot_of(self, key: &str) -> Self {
        Self { prefix: format!("{{{key}}}"), ..self }
    }

    /// Marks an exception that the rustdoc of `try_acquire` names. The case then checks its remedy.
    pub(super) fn needs_retry_errors(self) -> Self {
        Self { retry_errors: Some(ms(10_000)), ..self }
    }

    pub(super) fn lagging(self) -> Self {
        Self { title: format!("{}, and the runtime lags", self.title), lag: Some(ms(40)), ..self }
    }

    fn builder(&self) -> LockClientBuilder {
        (self.settings)(match &self.urls[..] {
            [url] => LockClient::builder().url(url),
            nodes => LockClient::builder().quorum(nodes.to_vec()),
        })
    }

    fn call(&self, kind: Kind) -> Call {
        Call { kind, key: unique_key(&self.prefix), retry_errors: None, lag: None }
    }

    /// A call that only prepares the case. Servers that have just started can be slower than the default
    /// timeouts, above all on a cold JVM.
    fn setup_call(&self, kind: Kind) -> Call {
        Call { retry_errors: Some(LONG), ..self.call(kind) }
    }

    /// Waits until a new client can take a lock. Returns the kinds of lock that the store supports.
    async fn wait_until_healthy(&self) -> Vec<Kind> {
        eventually(&format!("a new client is served: {}", self.title), LONG, async || {
            let client = self.builder().build().unwrap();
            client.migrate().await.is_ok() && self.call(Kind::Exclusive).make(client).await.is_ok()
        })
        .await;
        let has_groups =
            self.setup_call(Kind::Read).make(self.builder().build().unwrap()).await.is_ok();
        if has_groups { Kind::ALL } else { Kind::EXCLUSIVE }.to_vec()
    }

    /// Starts clients for each kind of lock in each place, which have all made one call.
    async fn start_clients(&self) -> Vec<(Kind, IdleClient)> {
        let mut clients = Vec::new();
        for kind in self.wait_until_healthy().await.into_iter().cycle().take(CLIENTS_PER_PLACE) {
            for place in Place::ALL {
                let first = self.setup_call(kind);
                clients.push((kind, IdleClient::start(place, self.builder(), first).await));
            }
        }
        clients
    }

    /// Applies the change on a thread that may block.
    fn change(&self, clients: &Clients, runtime: &Handle) {
        let _context = runtime.enter();
        (self.change)(&|| {
            for (kind, idle) in clients {
                runtime.block_on(idle.make(self.call(*kind))).unwrap_err();
            }
        });
    }

    /// Makes one call with each of `clients`, concurrently, and the same with as many new clients.
    async fn compare(&self, clients: &Clients) -> Tally {
        let tally = Tally::default();
        let compare = async |(kind, idle): &(Kind, IdleClient)| {
            let (of_idle, of_new) = tokio::join!(
                idle.make(Call {
                    retry_errors: self.retry_errors,
                    lag: self.lag,
                    ..self.call(*kind)
                }),
                self.call(*kind).make(self.builder().build().unwrap()),
            );
            if of_new.is_ok() {
                tally.count_call();
                if let Err(error) = of_idle {
                    tally.add(Fault::FailedCall, format!("{kind:?}, {:?}: {error}", idle.place()));
                }
            }
        };
        join_all(clients.iter().map(compare)).await;
        assert!(2 * tally.calls() > clients.len(), "{}: new clients fail too", self.title);
        tally
    }
}

/// Runs `cases`, prints a row for each, and fails if an idle client's call has failed beside a new
/// client's success.
pub(super) async fn sweep(cases: impl IntoIterator<Item = Case>) {
    let cases: Vec<_> = cases.into_iter().collect();
    let mut clients = Vec::new();
    for case in &cases {
        clients.push(case.start_clients().await);
    }

    sleep(IDLE).await;
    let runtime = &Handle::current();
    thread::scope(|scope| {
        for (case, clients) in cases.iter().zip(&clients) {
            scope.spawn(move || case.change(clients, runtime));
        }
    });
    join_all(cases.iter().map(Case::wait_until_healthy)).await;

    let mut faulty = Vec::new();
    for (case, clients) in cases.iter().zip(clients) {
        let tally = case.compare(&clients).await;
        let row = format!("{}: {tally}", case.title);
        println!("{row}");
        if !tally.faults().is_empty() {
            faulty.push(row);
        }
    }
    assert!(faulty.is_empty(), "{} of {} cases: {faulty:#?}", faulty.len(), cases.len());
}

/// Longer than a client watches a cluster after its start, which is about 9 seconds.
const IDLE: Duration = ms(12_000);

/// Few enough for PostgreSQL's default limit of 100 connections, together with the new clients.
const CLIENTS_PER_PLACE: usize = 6;
