//! The redis-server that all contestants share, and its statistics.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use testkit::{RedisServer, storage};

/// A server on a free port, killed on drop.
#[derive(Debug)]
pub(crate) struct Server {
    server: RedisServer,
    questions: BufReader<TcpStream>,
}

impl Server {
    /// With `DISTLOCK_SERVERS_IN`, the server has the settings that `deploying.md` recommends. Of
    /// those, `noeviction` is Redis's default.
    pub(crate) fn start() -> Self {
        let server =
            if storage::is_durable() { RedisServer::durable() } else { RedisServer::start() };
        let stream = TcpStream::connect(server.address()).expect("the server runs");
        stream.set_nodelay(true).expect("a socket of ours");
        Self { server, questions: BufReader::new(stream) }
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}/", self.port())
    }

    pub(crate) fn port(&self) -> u16 {
        self.server.port()
    }

    /// CPU time of the server so far, in nanoseconds.
    pub(crate) fn cpu_ns(&mut self) -> f64 {
        let info = self.ask("INFO cpu");
        1e9 * (field(&info, "used_cpu_user:") + field(&info, "used_cpu_sys:"))
    }

    /// How many connections there are, without those of the harness.
    pub(crate) fn connections(&mut self) -> f64 {
        field(&self.ask("INFO clients"), "connected_clients:") - 1.0
    }

    /// Resets the slow log and the latency statistics.
    pub(crate) fn watch_calls(&mut self) {
        self.ask("CONFIG SET slowlog-log-slower-than 1000");
        self.ask("SLOWLOG RESET");
        self.ask("CONFIG RESETSTAT");
    }

    /// How many calls took more than a millisecond; the log keeps 128. This is wall time, so a call
    /// during which the server was preempted counts too.
    pub(crate) fn slow_calls(&mut self) -> f64 {
        self.ask("SLOWLOG LEN").trim_start_matches(':').parse().unwrap_or(f64::NAN)
    }

    /// A percentile (`"p50"`, `"p99"`) of script latency, in microseconds.
    pub(crate) fn script_us(&mut self, percentile: &str) -> f64 {
        let info = self.ask("INFO latencystats");
        let line = info.lines().find_map(|line| line.strip_prefix(SCRIPTS));
        let parts = line.into_iter().flat_map(|line| line.split(','));
        let mut values = parts.filter_map(|part| part.split_once('='));
        let value = values.find_map(|(name, value)| (name == percentile).then_some(value));
        value.and_then(|value| value.trim().parse().ok()).unwrap_or(f64::NAN)
    }

    /// How often the server was preempted.
    pub(crate) fn preemptions(&self) -> f64 {
        let path = format!("/proc/{}/status", self.server.process_id());
        let status = std::fs::read_to_string(path).unwrap_or_default();
        field(&status, "nonvoluntary_ctxt_switches:")
    }

    pub(crate) fn forget_everything(&mut self) {
        self.ask("FLUSHALL");
    }

    /// Makes the monitor see `text`.
    pub(crate) fn echo(&mut self, text: &str) {
        self.ask(&format!("ECHO {text}"));
    }

    /// Sends one inline command and reads its reply: a status, or a text.
    pub(crate) fn ask(&mut self, command: &str) -> String {
        let line = format!("{command}\r\n");
        self.questions.get_mut().write_all(line.as_bytes()).expect("the server runs");
        let mut first = String::new();
        self.questions.read_line(&mut first).expect("the server answers");
        let Some(length) = first.strip_prefix('$') else {
            return first.trim_end().to_owned();
        };
        let length: usize = length.trim_end().parse().expect("a bulk reply has a length");
        let mut text = vec![0; length + 2];
        self.questions.read_exact(&mut text).expect("the server answers");
        String::from_utf8_lossy(&text).into_owned()
    }
}

fn field(info: &str, name: &str) -> f64 {
    let value = info.lines().find_map(|line| line.strip_prefix(name));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(f64::NAN)
}

const SCRIPTS: &str = "latency_percentiles_usec_evalsha:";
