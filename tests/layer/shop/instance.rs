//! The gRPC server of `examples/recipes/`, in a process of its own.

use std::env;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use testkit::{RedisServer, eventually, free_port};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::TOKEN;

mod printed {
    use crate::shop::proto;

    include!("../../../examples/recipes/grpc_server.rs");

    /// Does nothing, unless a test has started this program as the server.
    #[test]
    fn child() {
        if env::var_os(super::IS_SERVER).is_some() {
            main().unwrap();
        }
    }
}

pub(crate) struct Instance {
    pub(crate) address: SocketAddr,
    process: Child,
    pub(crate) redis: RedisServer,
    output: NamedTempFile,
}

impl Instance {
    pub(crate) async fn start() -> Self {
        let (redis, output) = (RedisServer::start(), NamedTempFile::new().unwrap());
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let process = Command::new(env::current_exe().unwrap())
            .args(["--exact", "shop::instance::printed::child", "--nocapture"])
            .envs([(IS_SERVER, "1"), ("TOKEN", TOKEN)])
            .env("LOCKS_URL", redis.url())
            .env("ADDRESS", address.to_string())
            .stdout(File::create(&output).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let listens = async || TcpStream::connect(address).await.is_ok();
        eventually("the server listens", PATIENCE, listens).await;
        Self { address, process, redis, output }
    }

    /// How often the server has printed `text`.
    pub(crate) fn printed(&self, text: &str) -> usize {
        fs::read_to_string(&self.output).unwrap().matches(text).count()
    }

    pub(crate) fn is_locked(&self, key: &str) -> bool {
        self.redis.run(&["EXISTS", key])
    }

    pub(crate) fn terminate(&self) {
        let id = self.process.id().unwrap().try_into().unwrap();
        kill_process(Pid::from_raw(id).unwrap(), Signal::TERM).unwrap();
    }

    /// Waits for the exit, and returns whether `main` succeeded.
    pub(crate) async fn exit(&mut self) -> bool {
        tokio::time::timeout(PATIENCE, self.process.wait()).await.unwrap().unwrap().success()
    }
}

/// Longer than anything takes on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

const IS_SERVER: &str = "DISTLOCK_TEST_IS_GRPC_SERVER";
