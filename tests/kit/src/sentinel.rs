//! A service under real sentinels: a master, two replicas, three sentinels.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use redis::{FromRedisValue, RedisResult};

use super::port::free_port;
use super::query::query;
use super::redis_server::{Data, RedisServer};
use super::replication::wait_for_replication;

/// The servers and sentinels of one service. All stop on drop.
///
/// All methods block, some for seconds, and need no async runtime.
#[derive(Debug)]
pub struct SentinelSetup {
    servers: Vec<RedisServer>,
    sentinels: Vec<RedisServer>,
    options: SentinelOptions,
}

/// Settings for a `SentinelSetup`.
#[derive(Clone, Debug)]
pub struct SentinelOptions {
    /// How long the master may be silent before a sentinel considers it down.
    ///
    /// Keep it well above one second. After a failover, a sentinel may take that long to connect to the new
    /// master. With a shorter limit, it then replaces that healthy master too, and two masters grant locks.
    pub down_after: Duration,
    /// Extra arguments for every server and sentinel, for example for TLS.
    pub arguments: Vec<String>,
    /// The password of the servers and the password of the sentinels, if any.
    pub passwords: Option<(String, String)>,
}

impl Default for SentinelOptions {
    fn default() -> Self {
        Self { down_after: Duration::from_secs(2), arguments: Vec::new(), passwords: None }
    }
}

impl SentinelSetup {
    pub const SERVICE: &str = "orders";

    pub fn start() -> Self {
        Self::with(SentinelOptions::default())
    }

    /// Starts the service, and waits until the sentinels know each other and the replicas receive
    /// writes.
    pub fn with(options: SentinelOptions) -> Self {
        let mut arguments = vec!["--repl-diskless-sync-delay", "0"];
        arguments.extend(options.arguments.iter().map(String::as_str));
        if let Some((servers, _)) = &options.passwords {
            arguments.extend(["--requirepass", servers, "--masterauth", servers]);
        }
        let servers: Vec<_> =
            (0..SERVERS).map(|_| RedisServer::with_arguments(&arguments)).collect();
        let mut setup = Self { servers, sentinels: Vec::new(), options };
        for replica in 1..SERVERS {
            setup.follow(replica, 0);
        }
        setup.wait_for_replicas(0);
        let password = setup.options.passwords.as_ref().map(|(servers, _)| servers.as_str());
        for replica in &setup.servers[1..] {
            wait_for_replication(&setup.servers[0], replica, password);
        }
        let ports: Vec<_> = (0..SENTINELS).map(|_| free_port()).collect();
        let arguments: Vec<_> = setup.options.arguments.iter().map(String::as_str).collect();
        let start = |index: usize| {
            RedisServer::sentinel(
                ports[index],
                &configuration(&setup, index, &ports, 0),
                &arguments,
            )
        };
        setup.sentinels = (0..SENTINELS).map(start).collect();
        setup.wait_until_whole();
        setup
    }

    /// For a setup in a static, which is never dropped.
    pub fn stop_at_exit(&self) {
        self.servers.iter().chain(&self.sentinels).for_each(RedisServer::stop_at_exit);
    }

    /// The URL for a client.
    pub fn url(&self) -> String {
        match &self.options.passwords {
            None => self.url_for(Self::SERVICE),
            Some((servers, sentinels)) => format!(
                "redis-sentinel://:{servers}@{}/{}?sentinel_password={sentinels}",
                self.hosts(),
                Self::SERVICE
            ),
        }
    }

    /// The URL for a client of `service`, without passwords.
    pub fn url_for(&self, service: &str) -> String {
        format!("redis-sentinel://{}/{service}", self.hosts())
    }

    /// The addresses of the sentinels, comma-separated as in a URL.
    pub fn hosts(&self) -> String {
        let hosts = self.sentinels.iter().map(|sentinel| format!("127.0.0.1:{}", sentinel.port()));
        hosts.collect::<Vec<_>>().join(",")
    }

    /// The master, as the sentinels that run see it; `None` if they disagree, as they do for a moment
    /// in a failover.
    pub fn master(&self) -> Option<&RedisServer> {
        let answers: Vec<Option<(String, u16)>> = self
            .sentinels
            .iter()
            .filter(|sentinel| sentinel.runs())
            .filter_map(|sentinel| {
                let asked = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::SERVICE];
                self.run(sentinel.port(), false, &asked).ok()
            })
            .collect();
        let (_, port) = answers.first()?.clone()?;
        let agree = answers.iter().all(|answer| answer.as_ref().is_some_and(|(_, p)| *p == port));
        self.servers.iter().find(|server| agree && server.port() == port)
    }

    /// Waits until all sentinels that run name one master, other than `former` if that is given.
    pub fn wait_for_master(&self, former: Option<u16>) -> &RedisServer {
        let start = Instant::now();
        loop {
            if let Some(master) = self.master().filter(|master| Some(master.port()) != former) {
                return master;
            }
            assert!(start.elapsed() < LIMIT, "the sentinels name no new master within {LIMIT:?}");
            thread::sleep(POLL_EVERY);
        }
    }

    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }

    pub fn sentinels(&self) -> &[RedisServer] {
        &self.sentinels
    }

    /// Kills the master. Returns its port; the failover begins when the sentinels have noticed.
    pub fn kill_master(&self) -> u16 {
        let master = self.wait_for_master(None);
        master.kill();
        master.port()
    }

    /// Freezes the master: its connections stay, and nothing is answered. Returns its port.
    pub fn pause_master(&self) -> u16 {
        let master = self.wait_for_master(None);
        master.pause();
        master.port()
    }

    /// Has the sentinels replace the master, which goes on as a replica. Returns its port.
    pub fn order_failover(&self) -> u16 {
        let former = self.wait_for_master(None).port();
        let start = Instant::now();
        loop {
            let port =
                self.sentinels.iter().find(|sentinel| sentinel.runs()).map(RedisServer::port);
            let asked = ["SENTINEL", "FAILOVER", Self::SERVICE];
            match self.run::<String>(port.expect("a sentinel runs"), false, &asked) {
                Ok(_) => return former,
                // The previous failover is still running, or no replica is eligible yet.
                Err(error) => assert!(start.elapsed() < LIMIT, "no failover: {error}"),
            }
            thread::sleep(POLL_EVERY);
        }
    }

    /// Restarts killed servers as replicas of the current master, and waits until all are ready for
    /// the next failover.
    pub fn heal(&self) {
        let master = self.wait_for_master(None).port();
        let master = self.index_of(master);
        for (index, server) in self.servers.iter().enumerate() {
            if self.run::<String>(server.port(), true, &["PING"]).is_err() {
                server.restart(Data::Lost);
                self.follow(index, master);
            }
        }
        self.wait_for_replicas(master);
        self.wait_until_whole();
    }

    /// Ends a sentinel.
    pub fn kill_sentinel(&self, index: usize) {
        self.sentinels[index].kill();
    }

    /// Freezes a sentinel (SIGSTOP): it accepts connections and answers nothing.
    pub fn pause_sentinel(&self, index: usize) {
        self.sentinels[index].pause();
    }

    pub fn resume_sentinel(&self, index: usize) {
        self.sentinels[index].resume();
    }

    /// Kills each sentinel, and starts it again from its configuration file.
    pub fn restart_sentinels(&self) {
        for sentinel in &self.sentinels {
            sentinel.restart(Data::Kept);
        }
    }

    /// Kills all sentinels, makes the server at `master` the master of the others, and starts the sentinels
    /// again without their state: they count their epochs from zero.
    pub fn recreate_sentinels(&self, master: usize) {
        self.sentinels.iter().for_each(RedisServer::kill);
        self.run_at::<()>(&self.servers[master], &["REPLICAOF", "NO", "ONE"]);
        (0..SERVERS).filter(|it| *it != master).for_each(|replica| self.follow(replica, master));
        self.wait_for_replicas(master);
        let ports: Vec<_> = self.sentinels.iter().map(RedisServer::port).collect();
        for (index, sentinel) in self.sentinels.iter().enumerate() {
            sentinel.recreate_sentinel(&configuration(self, index, &ports, master));
        }
        self.wait_until_whole();
    }

    /// Runs a command at a server as its administrator.
    pub fn run_at<T: FromRedisValue>(&self, server: &RedisServer, words: &[&str]) -> T {
        self.run(server.port(), true, words).unwrap()
    }

    /// Runs a command at each sentinel that runs, as its administrator.
    pub fn run_at_sentinels<T: FromRedisValue>(&self, words: &[&str]) -> Vec<T> {
        let running = self.sentinels.iter().filter(|sentinel| sentinel.runs());
        running.map(|sentinel| self.run(sentinel.port(), false, words).unwrap()).collect()
    }

    fn index_of(&self, port: u16) -> usize {
        self.servers.iter().position(|server| server.port() == port).expect("one of ours")
    }

    fn follow(&self, replica: usize, master: usize) {
        let port = self.servers[master].port().to_string();
        self.run_at::<()>(&self.servers[replica], &["REPLICAOF", "127.0.0.1", &port]);
    }

    /// Waits until all other servers are in sync with `master`.
    fn wait_for_replicas(&self, master: usize) {
        let start = Instant::now();
        let online = || {
            let info: String = self.run_at(&self.servers[master], &["INFO", "replication"]);
            info.matches("state=online").count()
        };
        while online() < SERVERS - 1 {
            assert!(start.elapsed() < LIMIT, "no replicas within {LIMIT:?}");
            thread::sleep(POLL_EVERY);
        }
    }

    /// Waits until every sentinel that runs could lead a failover.
    fn wait_until_whole(&self) {
        let start = Instant::now();
        let is_ready = |sentinel: &RedisServer| {
            let quorum = ["SENTINEL", "CKQUORUM", Self::SERVICE];
            let quorum = self.run::<String>(sentinel.port(), false, &quorum).is_ok();
            let replicas = ["SENTINEL", "REPLICAS", Self::SERVICE];
            let replicas: Vec<HashMap<String, String>> =
                self.run(sentinel.port(), false, &replicas).unwrap_or_default();
            let ready = replicas.iter().filter(|replica| {
                replica["flags"] == "slave" && replica["master-link-status"] == "ok"
            });
            quorum && ready.count() == SERVERS - 1
        };
        while !self.sentinels.iter().filter(|sentinel| sentinel.runs()).all(is_ready) {
            assert!(start.elapsed() < LIMIT, "the sentinels are not ready within {LIMIT:?}");
            thread::sleep(POLL_EVERY);
        }
    }

    fn run<T: FromRedisValue>(&self, port: u16, is_server: bool, words: &[&str]) -> RedisResult<T> {
        let passwords = self.options.passwords.as_ref();
        let password =
            passwords.map(|(servers, sentinels)| if is_server { servers } else { sentinels });
        let address = (Ipv4Addr::LOCALHOST, port).into();
        let reply = query(address, password.map(String::as_str), words, Duration::from_secs(2))?;
        Ok(redis::from_redis_value(reply)?)
    }
}

/// The text of a sentinel's config file. It lists the replicas and the other sentinels, because
/// discovery would take seconds.
fn configuration(setup: &SentinelSetup, index: usize, ports: &[u16], master: usize) -> String {
    let service = SentinelSetup::SERVICE;
    let id = |index: usize| format!("{:040x}", index + 1);
    let mut lines = vec![
        format!("sentinel myid {}", id(index)),
        format!("sentinel monitor {service} 127.0.0.1 {} 2", setup.servers[master].port()),
        format!(
            "sentinel down-after-milliseconds {service} {}",
            setup.options.down_after.as_millis()
        ),
        format!("sentinel failover-timeout {service} 3000"),
    ];
    let replicas = (0..SERVERS).filter(|it| *it != master).map(|it| setup.servers[it].port());
    lines.extend(replicas.map(|port| format!("sentinel known-replica {service} 127.0.0.1 {port}")));
    lines.extend(ports.iter().enumerate().filter(|(other, _)| *other != index).map(
        |(other, port)| format!("sentinel known-sentinel {service} 127.0.0.1 {port} {}", id(other)),
    ));
    if let Some((servers, sentinels)) = &setup.options.passwords {
        lines.push(format!("sentinel auth-pass {service} {servers}"));
        lines.push(format!("requirepass {sentinels}"));
    }
    lines.join("\n") + "\n"
}

const SERVERS: usize = 3;
const SENTINELS: usize = 3;
const POLL_EVERY: Duration = Duration::from_millis(10);
const LIMIT: Duration = Duration::from_secs(30);
