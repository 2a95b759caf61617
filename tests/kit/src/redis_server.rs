//! A real redis-server of the test's own, that can be stopped, frozen and started again.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, LazyLock, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use redis::{AsyncConnectionConfig, FromRedisValue, RedisResult};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::at_exit;
use super::folder::server_folder;
use super::machine::server_command;
use super::port::{free_port, is_port_free};
use super::process::freeze;
use super::query::query;
use super::server_clock::ServerClock;

/// A redis-server on a free port, with its own data folder. Dropping it stops the server and
/// removes the folder.
///
/// All methods block for some milliseconds and need no async runtime.
#[derive(Debug)]
pub struct RedisServer {
    port: u16,
    arguments: Vec<String>,
    environment: Environment,
    folder: TempDir,
    child: Mutex<Option<Child>>,
}

/// Environment variables.
type Environment = Vec<(&'static str, PathBuf)>;

/// The effect of a restart on the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// The server reloads its data from disk: all of it, if [`RedisServer::durable`].
    Kept,
    /// The server starts empty.
    Lost,
}

impl RedisServer {
    /// Starts a server that writes nothing to disk.
    pub fn start() -> Self {
        Self::with_arguments(&[])
    }

    /// Starts a server that has every write on disk before it answers.
    pub fn durable() -> Self {
        Self::with_arguments(&["--appendonly", "yes", "--appendfsync", "always"])
    }

    /// Starts a server with further arguments, such as `["--requirepass", "secret"]`.
    pub fn with_arguments(arguments: &[&str]) -> Self {
        Self::start_with(arguments, Vec::new())
    }

    /// Starts a server that uses `clock`, also after a restart.
    pub fn with_clock(clock: &ServerClock, arguments: &[&str]) -> Self {
        Self::start_with(arguments, clock.environment())
    }

    fn start_with(arguments: &[&str], environment: Environment) -> Self {
        let folder = server_folder();
        let arguments: Vec<_> = arguments.iter().map(ToString::to_string).collect();
        for _ in 0..PORT_TRIES {
            let port = free_port();
            if let Some(child) = spawn(port, &arguments, &environment, folder.path()) {
                return Self {
                    port,
                    arguments,
                    environment,
                    folder,
                    child: Mutex::new(Some(child)),
                };
            }
        }
        panic!("no port for redis-server: {PORT_TRIES} were taken by others before it could bind");
    }

    /// The server that the tests of this process share: for tests that keep to keys of their own and
    /// neither disturb the server nor count its commands. It runs until the process ends.
    pub fn shared() -> Arc<Self> {
        static SHARED: LazyLock<Arc<RedisServer>> = LazyLock::new(|| {
            let server = RedisServer::start();
            server.stop_at_exit();
            Arc::new(server)
        });
        Arc::clone(&SHARED)
    }

    /// Starts a sentinel on `port`, with the text of its configuration file.
    pub fn sentinel(port: u16, configuration: &str, arguments: &[&str]) -> Self {
        let folder = server_folder();
        fs::write(folder.path().join(SENTINEL_FILE), configuration).expect("our own folder");
        let arguments: Vec<_> = arguments.iter().map(ToString::to_string).collect();
        let environment = Environment::new();
        let child = spawn(port, &arguments, &environment, folder.path()).expect("the port is free");
        Self { port, arguments, environment, folder, child: Mutex::new(Some(child)) }
    }

    /// Ends a sentinel, if it runs, and starts it again with this configuration instead of its own file.
    pub fn recreate_sentinel(&self, configuration: &str) {
        self.kill();
        fs::write(self.folder().join(SENTINEL_FILE), configuration).expect("our own folder");
        self.restart(Data::Kept);
    }

    /// For a server in a static, which is never dropped.
    pub fn stop_at_exit(&self) {
        at_exit::stop(self.child().as_ref().expect("the server runs"), "KILL", self.folder());
    }

    /// The URL for a client.
    pub fn url(&self) -> String {
        format!("redis://{}/", self.address())
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The folder with the server's files, such as its log.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Opens a connection for the test itself. Its timeouts are generous, since only the library's
    /// timing is under test.
    pub async fn connection(&self) -> redis::aio::MultiplexedConnection {
        let client = redis::Client::open(self.url()).expect("our own URL");
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(PATIENCE))
            .set_response_timeout(Some(PATIENCE));
        let connected = client.get_multiplexed_async_connection_with_config(&config).await;
        connected.expect("a connection to our own server")
    }

    /// Runs a command, on a new connection.
    #[track_caller]
    pub fn run<T: FromRedisValue>(&self, words: &[&str]) -> T {
        self.try_run(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    pub fn try_run<T: FromRedisValue>(&self, words: &[&str]) -> RedisResult<T> {
        let reply = query(self.address(), None, words, START_LIMIT)?;
        Ok(redis::from_redis_value(reply.extract_error()?)?)
    }

    pub fn process_id(&self) -> u32 {
        self.child().as_ref().expect("the server runs").id()
    }

    /// Freezes the server (SIGSTOP): connections stay open and are accepted, nothing is answered.
    pub fn pause(&self) {
        freeze(self.child().as_ref().expect("the server runs"));
    }

    /// Lets a frozen server run on.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Whether the server was started and has not been killed since.
    pub fn runs(&self) -> bool {
        self.child().is_some()
    }

    /// Ends the server at once (SIGKILL). Does nothing if it does not run.
    pub fn kill(&self) {
        let Some(mut child) = self.child().take() else { return };
        child.kill().expect("the server is our child");
        child.wait().expect("the server is our child");
        // Redis forks to write its data. A fork that has not run yet still listens.
        let start = Instant::now();
        while !is_port_free(self.port) {
            assert!(start.elapsed() < START_LIMIT, "port {} is still in use", self.port);
            thread::sleep(Duration::from_millis(2));
        }
    }

    /// Ends the server, if it runs, and starts it again on the same port.
    pub fn restart(&self, data: Data) {
        self.kill();
        if data == Data::Lost {
            for entry in fs::read_dir(self.folder()).expect("our own folder") {
                let path = entry.expect("our own folder").path();
                let removed =
                    if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
                removed.unwrap_or_else(|error| panic!("cannot remove {}: {error}", path.display()));
            }
        }
        let child = spawn(self.port, &self.arguments, &self.environment, self.folder())
            .unwrap_or_else(|| {
                panic!("port {} was taken by another process during the restart", self.port)
            });
        *self.child() = Some(child);
    }

    fn signal(&self, signal: Signal) {
        let child = self.child();
        let child = child.as_ref().expect("the server runs");
        kill_process(Pid::from_child(child), signal).expect("the server is our child");
    }

    fn child(&self) -> std::sync::MutexGuard<'_, Option<Child>> {
        // A test that panicked elsewhere must still end its server.
        self.child.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        if let Some(mut child) = self.child().take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Starts a server and waits until it answers. `None` if another process has the port.
fn spawn(
    port: u16,
    arguments: &[String],
    environment: &Environment,
    folder: &Path,
) -> Option<Child> {
    let log = folder.join("redis.log");
    // Remove the log of an earlier run in this folder: its lines would be mistaken for new ones.
    let _ = fs::remove_file(&log);
    let mut command = server_command("redis-server");
    let is_sentinel = folder.join(SENTINEL_FILE).exists();
    if is_sentinel {
        command.arg(folder.join(SENTINEL_FILE)).arg("--sentinel");
    }
    let ready = if is_sentinel { "+monitor" } else { "Ready to accept connections" };
    let mut child = command
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""])
        .args(["--appendonly", "no", "--daemonize", "no", "--loglevel", "notice"])
        .arg("--dir")
        .arg(folder)
        .arg("--logfile")
        .arg(&log)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap_or_else(|error| {
            panic!("cannot start redis-server ({error}): run ./tests/run, which installs it")
        });
    let start = Instant::now();
    loop {
        let log = fs::read_to_string(&log).unwrap_or_default();
        // Check the log too: a reply on the port could come from another process.
        if log.contains(ready) && answers(port) {
            return Some(child);
        }
        if let Some(status) = child.try_wait().expect("the server is our child") {
            if log.contains("Address already in use") {
                return None;
            }
            panic!(
                "redis-server ended at start, {status}; its arguments: {arguments:?}; its log:\n{log}"
            );
        }
        if start.elapsed() > START_LIMIT {
            let _ = child.kill();
            let _ = child.wait();
            panic!("redis-server was not ready within {START_LIMIT:?}; its log:\n{log}");
        }
        thread::sleep(Duration::from_millis(2));
    }
}

/// Whether `PING` gets a reply other than `-LOADING`. `-NOAUTH` counts.
fn answers(port: u16) -> bool {
    let ping = || -> io::Result<bool> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"PING\r\n")?;
        let mut answer = [0; 8];
        let length = stream.read(&mut answer)?;
        Ok(length > 0 && !answer.starts_with(b"-LOADING"))
    };
    ping().unwrap_or(false)
}

const SENTINEL_FILE: &str = "sentinel.conf";
const PORT_TRIES: usize = 50;
const START_LIMIT: Duration = Duration::from_secs(30);
const PATIENCE: Duration = Duration::from_secs(10);
