//! A running instance of an example service.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use testkit::RedisServer;

/// Killed when it is dropped.
pub(crate) struct Instance {
    pub(crate) child: Child,
    pub(crate) address: SocketAddr,
}

impl Instance {
    /// Starts the example with its stock in the file `stock`. Each sale takes `work`.
    pub(crate) fn start(example: &str, redis: &RedisServer, stock: &Path, work: Duration) -> Self {
        let mut example = testkit::example(example);
        example.env("STOCK_FILE", stock).env("WORK_MS", work.as_millis().to_string());
        Self::spawn(&mut example, redis)
    }

    /// Starts an example on a free port, and waits until it listens.
    pub(crate) fn spawn(example: &mut Command, redis: &RedisServer) -> Self {
        example.env("PORT", "0").env("REDIS_URL", redis.url());
        let mut child = example.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let address = lines
            .find_map(|line| line.split_once("listening on http://")?.1.parse().ok())
            .expect("the example says where it listens");
        // Keep draining stdout, or the service could no longer write to it.
        thread::spawn(move || lines.for_each(drop));
        Self { child, address }
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
