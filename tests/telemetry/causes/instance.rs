//! A process that holds a lock in every way, and reports the warning and the error for each loss.

use std::convert::Infallible;
use std::fs::{self, File};
use std::future::pending;
use std::io::Write;
use std::time::Duration;

use axum::body::Body;
use distlock::layer::LockLayer;
use distlock::{LockClient, LockError, LockKey, distributed_lock};
use http::{Request, Response};
use tempfile::NamedTempFile;
use testkit::{Orders, Process, eventually, patient};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::sleep;
use tower::{Layer, ServiceExt, service_fn};

use super::Cause;
use super::servers::Account;
use crate::log;

pub(super) const LEASE: Duration = Duration::from_secs(6);

/// The keys within the account's namespace. The last has a long lease, so that its release finds its loss.
pub(super) const KEYS: [&str; 6] = ["attribute", "layer", "guard", "leader", "job", "release"];

pub(super) struct Instance {
    process: Process,
    /// The child adds a line for each of its steps.
    journal: NamedTempFile,
}

/// What an operator and the program learn of one lost lock.
pub(super) struct Report {
    pub(super) warning: String,
    /// `None` where the program gets no error.
    pub(super) error: Option<String>,
}

impl Instance {
    /// Returns once the process holds all its locks.
    pub(super) async fn start(account: &Account, cause: Cause) -> Self {
        let journal = NamedTempFile::new().unwrap();
        let orders = [
            ("url", account.url()),
            ("namespace", account.name.clone()),
            ("journal", journal.path().display().to_string()),
            ("cause", format!("{cause:?}")),
        ];
        let this = Self { process: Process::start("causes::instance::child", &orders), journal };
        this.wait_for("holding").await;
        this
    }

    pub(super) async fn wait_for_failed_renewals(&self) {
        self.wait_for("failing").await;
    }

    pub(super) async fn pause_beyond_lease(&self, before_resuming: impl FnOnce()) {
        self.process.pause();
        sleep(LEASE).await;
        before_resuming();
        self.process.resume();
    }

    pub(super) async fn reports(self) -> Vec<Report> {
        let journal = self.wait_for("done").await;
        let report = |line: &str| {
            let (warning, error) = line.split_once('\t')?;
            let error = Some(error.to_owned()).filter(|error| !error.is_empty());
            Some(Report { warning: warning.to_owned(), error })
        };
        journal.lines().filter_map(report).collect()
    }

    async fn wait_for(&self, step: &str) -> String {
        let read = || fs::read_to_string(self.journal.path()).unwrap();
        eventually(step, LONG, async || read().lines().any(|line| line == step)).await;
        read()
    }
}

/// The `main` of the child process. In a normal test run it returns immediately.
#[tokio::test]
async fn child() {
    let Some(orders) = Orders::given() else { return };
    drop(log::warnings());
    let journal = File::options().append(true).open(orders.text("journal")).unwrap();
    let note = |line: &str| (&journal).write_all(format!("{line}\n").as_bytes()).unwrap();
    let (url, namespace, cause) =
        (orders.text("url"), orders.text("namespace"), orders.text("cause"));
    // Only the causes that are about timeouts have the default ones, which a busy machine can exceed.
    let builder = match &*cause {
        "Silent" | "Slow" => LockClient::builder().url(&url),
        _ => patient(&url),
    };
    let locks = builder.namespace(&namespace).lease(LEASE).wait(LONG).connect().await.unwrap();
    let key = |name: &'static str| LockKey::literal(name);

    let mut names = vec!["attribute", "layer", "guard", "leader"];
    let attribute = tokio::spawn(attribute(locks.clone()));
    let handler = service_fn(|_| pending::<Result<Response<Body>, Infallible>>());
    let route = LockLayer::new(&locks, "layer").layer(handler);
    tokio::spawn(route.oneshot(Request::new(Body::empty())));
    let guard = locks.lock(key("guard")).acquire().await.unwrap();
    // A job or a leader that has its lock still asks the store before its work, and may let go again.
    let (has_begun, mut begun) = unbounded_channel();
    let work = move || {
        has_begun.send(()).unwrap();
        pending::<()>()
    };
    let lead = work.clone();
    tokio::spawn(locks.leader(key("leader")).run(move |_| lead()));
    begun.recv().await;
    // Redisson's format has no jobs.
    if !url.starts_with("redisson+") {
        names.push("job");
        let job = locks.job(key("job")).every(Duration::from_secs(1)).max_hold(2 * LONG);
        tokio::spawn(job.run(move |_| work()));
        begun.recv().await;
    }
    let is_held = |name| {
        let stored = format!("{namespace}:{name}");
        locks.held().holders().iter().any(|hold| hold.key() == stored)
    };
    eventually("all hold", LONG, async || names.iter().all(is_held)).await;
    let mut kept = None;
    if matches!(&*cause, "Deleted" | "TakenOver") {
        kept = Some(locks.lock(key("release")).lease(100 * LONG).strict().acquire().await.unwrap());
    }
    note("holding");

    if cause == "PausedInOutage" {
        let failing = || locks.stats().locks.iter().filter(|it| it.failed_renewals > 0).count();
        eventually("renewals fail", LONG, async || failing() >= names.len()).await;
        note("failing");
    }
    let report = async |name: &str, error: Option<LockError>| {
        let about_key = || log::about(&format!(" distlock.key={namespace}:{name} "));
        let warning = || about_key().into_iter().find(|line| line.contains(" lost"));
        eventually(name, LONG, async || warning().is_some()).await;
        let error = error.map(|error| error.to_string()).unwrap_or_default();
        note(&format!("{}\t{error}", warning().unwrap()));
    };
    report("attribute", attribute.await.unwrap().err()).await;
    guard.lost().await;
    report("guard", guard.check().err()).await;
    for name in names.iter().filter(|name| !["attribute", "guard"].contains(name)) {
        report(name, None).await;
    }
    if let Some(kept) = kept {
        report("release", Some(kept.release().await.unwrap_err())).await;
    }
    note("done");
}

#[distributed_lock(key = "attribute", client = locks)]
async fn attribute(locks: LockClient) -> Result<(), LockError> {
    pending().await
}

const LONG: Duration = Duration::from_mins(1);
