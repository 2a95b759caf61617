//! A redis-server for a single test.

use std::env;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use redis::{FromRedisValue, RedisResult};

use super::{Ability, CLAIM, TestStore};
use crate::backend::Backend;
use crate::backend::redis::{RedisBackend, RedisConfig, config_from_url};

/// A running server, killed on drop.
pub(crate) struct RedisServer {
    process: Mutex<Child>,
    port: u16,
    directory: PathBuf,
}

impl RedisServer {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    pub(crate) fn start_with(settings: &[&str]) -> Self {
        // Retry, since another process may take a free port before the server binds it.
        for _ in 0..10 {
            if let Some(server) = Self::try_start(settings) {
                return server;
            }
        }
        panic!("redis-server did not start on any of ten free ports");
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://{}", self.address())
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn config(&self) -> RedisConfig {
        patient(config_from_url(&self.url()).unwrap())
    }

    pub(crate) fn backend(&self) -> RedisBackend {
        RedisBackend::new(self.config())
    }

    /// Runs a command as the server's administrator.
    pub(crate) fn run<T: FromRedisValue>(&self, words: &[&str]) -> T {
        self.try_run(words).unwrap()
    }

    /// Suspends the process: connections stay open, but get no replies. Waits until it has stopped,
    /// which can take a while on a busy machine.
    pub(crate) fn freeze(&self) {
        self.signal("-STOP");
        while !self.state().starts_with('T') {
            thread::sleep(Duration::from_millis(1));
        }
    }

    pub(crate) fn thaw(&self) {
        self.signal("-CONT");
    }

    /// The port.
    #[cfg(feature = "cluster")]
    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    fn try_start(settings: &[&str]) -> Option<Self> {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        Self::try_start_on(port, settings)
    }

    /// `None` if the port was taken meanwhile.
    pub(crate) fn try_start_on(port: u16, settings: &[&str]) -> Option<Self> {
        let directory = folder(&format!("distlock-{}-{port}", std::process::id()));
        let process = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""])
            .arg("--dir")
            .arg(&directory)
            .args(settings)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| {
                panic!(
                    "cannot start redis-server ({error}): these tests need it on the PATH; install \
                     it with `apt-get install redis-server` or `brew install redis`"
                )
            });
        let server = Self { process: Mutex::new(process), port, directory };
        let deadline = Instant::now() + Duration::from_secs(30);
        while Instant::now() < deadline {
            // Check the process id, since another server may have taken the port.
            if server.try_run::<String>(&["INFO", "server"]).is_ok_and(|info| {
                info.contains(&format!("process_id:{}\r", server.process.lock().unwrap().id()))
            }) {
                return Some(server);
            }
            if server.process.lock().unwrap().try_wait().unwrap().is_some() {
                return None;
            }
            thread::sleep(Duration::from_millis(5));
        }
        None
    }

    pub(crate) fn try_run<T: FromRedisValue>(&self, words: &[&str]) -> RedisResult<T> {
        let client = redis::Client::open(self.url())?;
        let mut connection = client.get_connection_with_timeout(Duration::from_secs(5))?;
        let mut command = redis::cmd(words[0]);
        command.arg(&words[1..]).query(&mut connection)
    }

    fn signal(&self, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.id()]).status().unwrap().success());
    }

    /// The process state, as `ps` prints it.
    fn state(&self) -> String {
        let shown = Command::new("ps").args(["-o", "state=", "-p", &self.id()]).output().unwrap();
        assert!(shown.status.success(), "the server is gone");
        String::from_utf8(shown.stdout).unwrap()
    }

    fn id(&self) -> String {
        self.process.lock().unwrap().id().to_string()
    }
}

impl TestStore for RedisServer {
    fn abilities(&self) -> &'static [Ability] {
        &[
            Ability::Admin,
            Ability::Claims,
            Ability::ForeignValues,
            Ability::Groups,
            Ability::Leases,
            Ability::Messages,
            Ability::Node,
            Ability::Queue,
        ]
    }

    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(RedisBackend::new(RedisConfig { claim: CLAIM, ..self.config() }))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.run(&["GET", key])
    }

    fn is_empty(&self) -> bool {
        self.run::<Vec<String>>(&["KEYS", "*"]).is_empty()
    }

    fn listeners(&self) -> Option<usize> {
        // Do not count the channel that all clients share.
        let channels: Vec<String> = self.run(&["PUBSUB", "CHANNELS"]);
        Some(channels.iter().filter(|name| *name != "distlock:all").count())
    }

    fn put(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let ttl_ms = ttl.map(|ttl| ttl.as_millis().to_string());
        let mut words = vec!["SET", key, value];
        words.extend(ttl_ms.iter().flat_map(|ttl_ms| ["PX", ttl_ms]));
        self.run::<()>(&words);
    }

    fn put_other_type(&self, key: &str) {
        self.run::<()>(&["DEL", key]);
        self.run::<()>(&["RPUSH", key, "x"]);
    }

    fn remove(&self, key: &str) {
        self.run::<()>(&["DEL", key]);
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        let mut process = self.process.lock().unwrap();
        let _ = process.kill();
        let _ = process.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Gives `config` timeouts that outlast a stall of a busy machine.
pub(crate) fn patient(config: RedisConfig) -> RedisConfig {
    let timeout = Duration::from_secs(5);
    config.with_timeouts(timeout, timeout)
}

/// Creates the data folder, in memory if possible. A cluster node saves its configuration before it
/// replies, which can take seconds on a busy disk.
fn folder(name: &str) -> PathBuf {
    let in_memory = Path::new("/dev/shm").join(name);
    if fs::create_dir(&in_memory).is_ok() {
        return in_memory;
    }
    let on_disk = env::temp_dir().join(name);
    fs::create_dir_all(&on_disk).unwrap();
    on_disk
}
