//! Another instance of a service: this program once more, in a process of its own.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use distlock::{LockClient, LockKey};
use tempfile::TempDir;
use testkit::{Orders, Process};
use tokio::time::sleep;

use crate::clock::now_ns;

/// A running instance, killed on drop.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) process: Process,
    report: PathBuf,
    _folder: TempDir,
}

/// An instance's role in a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    /// Holds the lock until it is lost.
    Keeper,
    /// Acquires the lock in a loop, and holds it for a millisecond each time.
    Customer,
}

/// When an instance had the lock, in nanoseconds of the clock that all processes share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Section {
    pub(crate) begun_ns: u64,
    pub(crate) ended_ns: Option<u64>,
}

impl Instance {
    pub(crate) fn start(role: Role, url: &str, key: &str) -> Self {
        let folder = TempDir::new().expect("a temporary folder");
        let report = folder.path().join("report");
        let program = std::env::current_exe().expect("this program has a path");
        let orders = [
            ("role", format!("{role:?}")),
            ("url", url.to_owned()),
            ("key", key.to_owned()),
            ("report", report.display().to_string()),
        ];
        Self { process: Process::start_program(&program, &orders), report, _folder: folder }
    }

    /// The sections that the instance has reported so far.
    pub(crate) fn sections(&self) -> Vec<Section> {
        let report = fs::read_to_string(&self.report).unwrap_or_default();
        // The last line may be incomplete.
        let whole = report.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let times: Vec<_> = whole.lines().map(|it| it.parse().expect("a time")).collect();
        let sections = times.chunks(2);
        sections
            .map(|times| Section { begun_ns: times[0], ended_ns: times.get(1).copied() })
            .collect()
    }
}

/// The `main` of an instance.
pub(crate) fn run(orders: &Orders) {
    let mut report = File::create(orders.text("report")).expect("the folder is there");
    let mut note_time = || writeln!(report, "{}", now_ns()).expect("the disk has room");
    let is_keeper = orders.text("role") == format!("{:?}", Role::Keeper);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = LockClient::connect(&orders.text("url")).await.expect("the store runs");
        loop {
            let key = LockKey::literal(orders.text("key"));
            let guard = client.lock(key).wait(PATIENT).acquire().await.expect("it is passed on");
            note_time();
            if is_keeper {
                guard.lost().await;
                note_time();
                std::process::exit(0);
            }
            sleep(Duration::from_millis(1)).await;
            note_time();
            guard.release().await.expect("the store runs");
        }
    });
}

const PATIENT: Duration = Duration::from_mins(1);
