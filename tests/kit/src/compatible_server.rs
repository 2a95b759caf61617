//! Real products that speak Redis's protocol. `tests/install-server` provides them.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

use redis::FromRedisValue;
use tempfile::TempDir;

use super::cargo::repository;
use super::folder::server_folder;
use super::machine::server_command;
use super::port::free_port;
use super::query::query;
use super::redis_server::RedisServer;

/// A server or proxy on a free port. Dropping it stops it.
#[derive(Debug)]
pub struct CompatibleServer {
    port: u16,
    child: Child,
    /// The servers behind a proxy.
    shards: Vec<RedisServer>,
    _folder: TempDir,
}

impl CompatibleServer {
    /// Kvrocks with its default settings.
    pub fn kvrocks() -> Self {
        static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| installed("kvrocks").join("kvrocks"));
        let (port, folder) = (free_port(), server_folder());
        let mut command = server_command(&*PROGRAM);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"]);
        Self::start(command.arg(folder.path()), port, Vec::new(), folder)
    }

    /// twemproxy in front of two servers.
    pub fn twemproxy() -> Self {
        Self::twemproxy_with_connections(1)
    }

    /// twemproxy with `count` connections to each of two servers.
    pub fn twemproxy_with_connections(count: u8) -> Self {
        static PROGRAM: LazyLock<PathBuf> =
            LazyLock::new(|| installed("twemproxy").join("nutcracker"));
        let (port, folder) = (free_port(), server_folder());
        let shards = vec![RedisServer::start(), RedisServer::start()];
        let settings = format!(
            "locks:\n  listen: 127.0.0.1:{port}\n  redis: true\n  hash: murmur\n  \
             server_connections: {count}\n  servers:\n    - {}:1 first\n    - {}:1 second\n",
            shards[0].address(),
            shards[1].address()
        );
        let file = folder.path().join("nutcracker.yml");
        fs::write(&file, settings).expect("our own folder");
        let mut command = server_command(&*PROGRAM);
        // Debian's build would log to a folder that only its installation creates.
        command.arg("-o").arg(folder.path().join("output.log"));
        // Without `-a`, its statistics would listen on every address.
        command.args(["-a", "127.0.0.1", "-s", &free_port().to_string(), "-c"]);
        Self::start(command.arg(file), port, shards, folder)
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}/", self.port)
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The servers behind a proxy.
    pub fn shards(&self) -> &[RedisServer] {
        &self.shards
    }

    /// Runs a command, on a new connection.
    #[track_caller]
    pub fn run<T: FromRedisValue>(&self, words: &[&str]) -> T {
        let reply = query(self.address(), None, words, START_LIMIT)
            .and_then(|reply| Ok(redis::from_redis_value(reply.extract_error()?)?));
        reply.unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    pub fn keys(&self) -> Vec<String> {
        if self.shards.is_empty() {
            return self.run(&["KEYS", "*"]);
        }
        self.shards.iter().flat_map(|shard| shard.run::<Vec<String>>(&["KEYS", "*"])).collect()
    }

    fn start(command: &mut Command, port: u16, shards: Vec<RedisServer>, folder: TempDir) -> Self {
        let log = folder.path().join("output.log");
        let output = fs::File::create(&log).expect("our own folder");
        command.stdin(Stdio::null()).stderr(output.try_clone().expect("a file")).stdout(output);
        let child = command.spawn().expect("the program is installed");
        let mut server = Self { port, child, shards, _folder: folder };
        let start = Instant::now();
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            let runs = server.child.try_wait().expect("it is our child").is_none();
            let is_starting = runs && start.elapsed() < START_LIMIT;
            assert!(is_starting, "{command:?} did not start: {:?}", fs::read_to_string(&log));
            thread::sleep(Duration::from_millis(5));
        }
        server.run::<()>(&["PING"]);
        server
    }
}

impl Drop for CompatibleServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The folder with the program of the server `name`.
fn installed(name: &str) -> PathBuf {
    let mut command = Command::new(repository().join("tests/install-server"));
    let output = command.arg(name).output().expect("the script starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Path::new(String::from_utf8_lossy(&output.stdout).trim()).to_owned()
}

const START_LIMIT: Duration = Duration::from_mins(1);
