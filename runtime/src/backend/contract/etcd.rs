//! An etcd server that the tests of this process share, each with locks of its own.

use std::env;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use super::{Ability, TestStore, at_exit};
use crate::backend::Backend;
use crate::backend::etcd::tests::Probe;
use crate::backend::etcd::{EtcdBackend, EtcdConfig};

/// A running server, killed on drop.
pub(crate) struct EtcdServer {
    process: Child,
    url: String,
    folder: PathBuf,
}

/// A test's own part of the shared server.
pub(crate) struct Visit {
    url: String,
    probe: Probe,
}

impl EtcdServer {
    pub(crate) fn start() -> Self {
        // Retry, since another process may take a free port before the server binds it.
        for _ in 0..10 {
            if let Some(server) = Self::try_start() {
                return server;
            }
        }
        panic!("etcd did not start on any of ten free ports");
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    fn try_start() -> Option<Self> {
        let sockets = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [client, peer] = sockets.map(|socket| socket.local_addr().unwrap());
        let name = format!("distlock-etcd-{}-{}", std::process::id(), client.port());
        // Keep the data in memory if possible, since etcd syncs every write to disk.
        let in_memory = Path::new("/dev/shm");
        let folder =
            if in_memory.is_dir() { in_memory.to_owned() } else { env::temp_dir() }.join(name);
        let (clients, peers) = (format!("http://{client}"), format!("http://{peer}"));
        let process = Command::new("etcd")
            .arg("--data-dir")
            .arg(&folder)
            .args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers])
            .args(["--initial-cluster", &format!("default={peers}")])
            // A single node can elect itself without delay.
            .args(["--heartbeat-interval", "10", "--election-timeout", "100"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| {
                panic!(
                    "cannot start etcd ({error}): these tests need it on the PATH; install it with \
                     `apt-get install etcd-server` or `brew install etcd`"
                )
            });
        let mut server = Self { process, url: format!("etcd://{client}"), folder };
        let deadline = Instant::now() + Duration::from_secs(30);
        let probe = Probe::at(&server.url);
        while Instant::now() < deadline {
            if server.process.try_wait().unwrap().is_some() {
                return None;
            }
            if probe.try_entries().is_ok() {
                return Some(server);
            }
            thread::sleep(Duration::from_millis(20));
        }
        None
    }
}

impl Drop for EtcdServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

impl Visit {
    pub(crate) fn begin() -> Self {
        static SHARED: LazyLock<EtcdServer> = LazyLock::new(|| {
            let server = EtcdServer::start();
            at_exit::stop(&server.process, "KILL", &server.folder);
            server
        });
        static VISITS: AtomicU32 = AtomicU32::new(0);
        let url = format!("{}/visit/{}", SHARED.url(), VISITS.fetch_add(1, Relaxed));
        let probe = Probe::at(&url);
        Self { url, probe }
    }
}

impl TestStore for Visit {
    fn abilities(&self) -> &'static [Ability] {
        &[Ability::Admin, Ability::Leases, Ability::Messages, Ability::Queue]
    }

    fn backend(&self) -> Arc<dyn Backend> {
        // Use long timeouts, so that slow replies on a busy machine do not fail tests.
        let patience = Duration::from_secs(30);
        let config = EtcdConfig::from_url(&self.url).unwrap();
        Arc::new(EtcdBackend::new(config.with_timeouts(patience, patience)))
    }

    fn get(&self, key: &str) -> Option<String> {
        let entries = self.probe.try_entries().unwrap().into_iter();
        let mut ours: Vec<_> = entries.filter(|entry| entry.key == key).collect();
        ours.sort_by_key(|entry| entry.created);
        ours.into_iter().next().map(|entry| entry.owner)
    }

    fn is_empty(&self) -> bool {
        self.probe.try_entries().unwrap().is_empty()
    }

    fn short(&self) -> Duration {
        Duration::from_secs(2)
    }
}
