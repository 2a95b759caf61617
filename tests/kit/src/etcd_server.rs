//! Real etcd servers for tests, single or clustered. Tests inspect their contents through etcd's
//! JSON gateway, bypassing the library.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::at_exit;
use super::eventually::eventually;
use super::folder::server_folder;
use super::machine::{remove_variables, server_command};
use super::port::free_port;
use super::process::freeze;

/// A running etcd cluster; dropping it stops its members.
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Member>,
    /// `name=URL` for each member.
    peers: Vec<String>,
    /// What all members are started with.
    arguments: Vec<String>,
    folder: TempDir,
}

#[derive(Debug)]
struct Member {
    port: u16,
    arguments: Vec<String>,
    log: PathBuf,
    child: Mutex<Option<Child>>,
}

/// The etcd entry of a lock's holder or of a waiter.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its key in etcd.
    pub name: String,
    pub owner: String,
    pub lease: String,
    created: u64,
}

impl Etcd {
    /// Starts one server with further arguments.
    pub async fn start(arguments: &[&str]) -> Self {
        // A single member has no peers to wait for, so its election can be short.
        let fast = ["--heartbeat-interval", "10", "--election-timeout", "100"];
        Self::with_members(1, None, &[&fast, arguments].concat(), directly).await
    }

    /// Starts one server that also accepts TLS, on the returned port.
    pub async fn with_tls(arguments: &[&str]) -> (Self, u16) {
        let port = free_port();
        (Self::with_members(1, Some(port), arguments, directly).await, port)
    }

    /// Starts a cluster of three with etcd's default timeouts.
    pub async fn cluster() -> Self {
        Self::cluster_through(directly).await
    }

    /// Like `cluster`. `link` gets a member and its port for peers, and returns the port at which the
    /// others reach it.
    pub async fn cluster_through(link: impl FnMut(usize, u16) -> u16) -> Self {
        Self::with_members(3, None, &[], link).await
    }

    async fn with_members(
        count: usize,
        tls: Option<u16>,
        more: &[&str],
        mut link: impl FnMut(usize, u16) -> u16,
    ) -> Self {
        crate::needs("etcd", cfg!(feature = "etcd"));
        let folder = server_folder();
        let ports: Vec<_> = (0..count).map(|_| (free_port(), free_port())).collect();
        let peers = ports
            .iter()
            .enumerate()
            .map(|(at, (_, peer))| format!("m{at}={}", url(link(at, *peer))));
        let mut etcd = Self {
            members: Vec::new(),
            peers: peers.collect(),
            arguments: more.iter().map(ToString::to_string).collect(),
            folder,
        };
        for (port, peer) in ports {
            etcd.launch(port, peer, tls, "new");
        }
        for at in 0..count {
            etcd.answers(at).await;
        }
        etcd
    }

    fn launch(&mut self, port: u16, peer: u16, tls: Option<u16>, cluster_state: &str) {
        let name = format!("m{}", self.members.len());
        let (_, advertised) = self.peers[self.members.len()].split_once('=').expect("name=URL");
        let tls = tls.map(|port| format!(",https://{}:{port}", Ipv4Addr::LOCALHOST));
        let log = self.folder.path().join(format!("{name}.log"));
        let arguments = [
            ("--data-dir", self.folder.path().join(&name).display().to_string()),
            ("--name", name),
            ("--listen-client-urls", url(port) + &tls.unwrap_or_default()),
            ("--advertise-client-urls", url(port)),
            ("--listen-peer-urls", url(peer)),
            ("--initial-advertise-peer-urls", advertised.to_owned()),
            ("--initial-cluster", self.peers.join(",")),
            ("--initial-cluster-state", cluster_state.to_owned()),
        ];
        let arguments = arguments.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
        let arguments = arguments.chain(self.arguments.iter().cloned()).collect();
        let member = Member { port, arguments, log, child: Mutex::default() };
        member.start();
        self.members.push(member);
    }

    /// Adds a learner, a member that copies the data and has no vote. Returns its address.
    pub async fn add_learner(&mut self) -> SocketAddr {
        // A new cluster serves before it has agreed on its version, and a member that joins then exits.
        let has_version = async || {
            let versions = self.exchange(0, "GET /version HTTP/1.0\r\n\r\n").await;
            versions
                .is_some_and(|it| field(&it, "etcdcluster").is_some_and(|it| it != "not_decided"))
        };
        eventually("the cluster has a version", PATIENCE, has_version).await;
        let (at, peer) = (self.members.len(), free_port());
        let member = format!(r#"{{"peerURLs":["{}"],"isLearner":true}}"#, url(peer));
        self.request("cluster/member/add", &member).await;
        self.peers.push(format!("m{at}={}", url(peer)));
        self.launch(free_port(), peer, None, "existing");
        let answers = async || {
            self.members[at].assert_runs();
            self.post(at, "maintenance/status", "{}").await.is_some()
        };
        eventually("the learner answers", PATIENCE, answers).await;
        self.address(at)
    }

    /// Takes the majority from a single server, by adding a member that never starts.
    pub async fn lose_majority(&self) {
        let member = format!(r#"{{"peerURLs":["{}"]}}"#, url(free_port()));
        self.request("cluster/member/add", &member).await;
    }

    /// The server that the tests of this process share. It runs until the process ends.
    pub fn shared() -> Arc<Self> {
        static SHARED: LazyLock<Arc<Etcd>> = LazyLock::new(|| {
            // On a thread of its own, since a test may already run in a runtime.
            let starting = std::thread::spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.expect("a runtime").block_on(Etcd::start(&[]))
            });
            let server = starting.join().expect("etcd starts");
            at_exit::stop(
                server.members[0].child().as_ref().expect("it runs"),
                "KILL",
                server.folder.path(),
            );
            Arc::new(server)
        });
        Arc::clone(&SHARED)
    }

    /// The URL for a client, with all members.
    pub fn url(&self) -> String {
        let members: Vec<_> = self.members.iter().map(|it| it.address().to_string()).collect();
        format!("etcd://{}", members.join(","))
    }

    pub fn address(&self, member: usize) -> SocketAddr {
        self.members[member].address()
    }

    pub fn process_id(&self, member: usize) -> u32 {
        self.members[member].child().as_ref().expect("it runs").id()
    }

    /// Freezes a member (SIGSTOP): connections stay open and are accepted, nothing is answered.
    pub fn pause(&self, member: usize) {
        freeze(self.members[member].child().as_ref().expect("it runs"));
    }

    /// Ends a member at once (SIGKILL).
    pub fn kill(&self, member: usize) {
        self.members[member].kill();
    }

    /// Ends a member, if it runs, and starts it again with its data.
    pub async fn restart(&self, member: usize) {
        self.begin_restart(member);
        self.answers(member).await;
    }

    /// Like `restart`, but does not wait for the member. With authentication, only a user can tell
    /// that it serves.
    pub fn begin_restart(&self, member: usize) {
        self.members[member].kill();
        self.members[member].start();
    }

    /// The member that leads.
    pub async fn leader(&self) -> usize {
        for at in 0..self.members.len() {
            let status = self.post(at, "maintenance/status", "{}").await;
            if status.as_deref().is_some_and(|it| field(it, "leader") == field(it, "member_id")) {
                return at;
            }
        }
        panic!("no member leads");
    }

    /// Waits until `member` serves a read, which requires a leader.
    pub async fn answers(&self, member: usize) {
        let start = Instant::now();
        while self.post(member, "kv/range", r#"{"key":"AA=="}"#).await.is_none() {
            assert!(
                start.elapsed() < PATIENCE,
                "etcd does not answer: see {}",
                self.members[member].log.display()
            );
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// The entries of the lock `key`: first the holder's, then the waiters'.
    pub async fn entries(&self, key: &str) -> Vec<Entry> {
        let first = format!("distlock/{}/", utf8_percent_encode(key, SPECIAL));
        let mut end = first.clone().into_bytes();
        *end.last_mut().expect("a slash") += 1;
        let range = format!(r#"{{"key":"{}","range_end":"{}"}}"#, coded(&first), coded(end));
        let answer = self.request("kv/range", &range).await;
        let found = answer.split(r#"{"key":"#).skip(1).map(|found| {
            let found = format!(r#"{{"key":{found}"#);
            let text = |name| {
                let bytes = BASE64_STANDARD.decode(field(&found, name).unwrap_or_default());
                String::from_utf8(bytes.expect("base64")).expect("a text")
            };
            Entry {
                name: text("key"),
                owner: text("value"),
                lease: field(&found, "lease").unwrap_or_default().to_owned(),
                created: field(&found, "create_revision")
                    .expect("a number")
                    .parse()
                    .expect("a number"),
            }
        });
        let mut entries: Vec<_> = found.collect();
        entries.sort_by_key(|entry| entry.created);
        entries
    }

    /// The remaining time of a lease, in whole seconds.
    pub async fn time_to_live(&self, lease: &str) -> Option<Duration> {
        let answer = self.request("lease/timetolive", &format!(r#"{{"ID":"{lease}"}}"#)).await;
        // etcd omits a field that is zero.
        let seconds = field(&answer, "TTL").unwrap_or("0");
        seconds.parse().ok().map(Duration::from_secs)
    }

    /// Writes `value` under the etcd key `name`, with a lease of `seconds`.
    pub async fn put(&self, name: &str, value: &str, seconds: u64) {
        let granted = self.request("lease/grant", &format!(r#"{{"TTL":{seconds}}}"#)).await;
        let lease = field(&granted, "ID").expect("a lease");
        let (name, value) = (coded(name), coded(value));
        let put = format!(r#"{{"key":"{name}","value":"{value}","lease":"{lease}"}}"#);
        self.request("kv/put", &put).await;
    }

    /// Writes `value` under the etcd key `name`, without a lease.
    pub async fn put_for_good(&self, name: &str, value: &str) {
        let put = format!(r#"{{"key":"{}","value":"{}"}}"#, coded(name), coded(value));
        self.request("kv/put", &put).await;
    }

    /// Writes until the first member has reached its quota, which should be small.
    pub async fn fill(&self) {
        let put = format!(r#"{{"key":"AQ==","value":"{}"}}"#, coded([0; 50_000]));
        eventually("etcd is full", PATIENCE, async || {
            self.post(0, "kv/put", &put).await.is_none()
                && self.request("maintenance/alarm", "{}").await.contains("NOSPACE")
        })
        .await;
    }

    /// The value of a metric of the first member.
    pub async fn metric(&self, name: &str) -> f64 {
        let metrics = self.exchange(0, "GET /metrics HTTP/1.0\r\n\r\n").await.expect("metrics");
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect("the metric").parse().expect("a number")
    }

    /// Sends a request to the first member in the name of `user`.
    pub async fn request_as(&self, user: &str, password: &str, path: &str, body: &str) {
        let login = format!(r#"{{"name":"{user}","password":"{password}"}}"#);
        let answer = self.request("auth/authenticate", &login).await;
        let header = format!("Authorization: {}\r\n", field(&answer, "token").expect("a token"));
        self.exchange(0, &post(path, &header, body)).await.expect("the request succeeds");
    }

    pub async fn delete(&self, name: &str) {
        self.request("kv/deleterange", &format!(r#"{{"key":"{}"}}"#, coded(name))).await;
    }

    /// Compacts the history up to the current revision.
    pub async fn forget_history(&self) {
        let answer = self.request("kv/range", r#"{"key":"AA=="}"#).await;
        let revision = field(&answer, "revision").expect("a number");
        self.request("kv/compaction", &format!(r#"{{"revision":"{revision}"}}"#)).await;
    }

    /// Sends a request to each member in turn, and retries until it succeeds.
    pub async fn request(&self, path: &str, body: &str) -> String {
        let start = Instant::now();
        loop {
            for at in 0..self.members.len() {
                if let Some(answer) = self.post(at, path, body).await {
                    return answer;
                }
            }
            assert!(start.elapsed() < PATIENCE, "no answer to {path} {body}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn post(&self, member: usize, path: &str, body: &str) -> Option<String> {
        self.exchange(member, &post(path, "", body)).await
    }

    /// Sends a request to `member` and returns the reply's body, or `None` on a timeout or error.
    async fn exchange(&self, member: usize, request: &str) -> Option<String> {
        let asking = async {
            let mut stream = TcpStream::connect(self.address(member)).await.ok()?;
            stream.write_all(request.as_bytes()).await.ok()?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.ok()?;
            let (head, body) = answer.split_once("\r\n\r\n")?;
            head.lines().next()?.contains(" 200 ").then(|| body.to_owned())
        };
        timeout(Duration::from_secs(5), asking).await.ok()?
    }
}

impl Member {
    fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    fn start(&self) {
        let log = std::fs::File::create(&self.log).expect("a file in our own folder");
        let mut command = server_command("etcd");
        // etcd would take settings from these, and exits if one repeats an argument.
        remove_variables(&mut command, "ETCD_");
        command.args(&self.arguments).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().unwrap_or_else(|error| {
            panic!("cannot start etcd ({error}): install it, or run ./tests/run, which does")
        });
        *self.child() = Some(child);
    }

    /// Shows the log of a member that has exited, since its folder goes with the test.
    fn assert_runs(&self) {
        let status =
            self.child().as_mut().expect("it was started").try_wait().expect("our own child");
        if let Some(status) = status {
            panic!(
                "etcd has ended, {status}: {}",
                std::fs::read_to_string(&self.log).unwrap_or_default()
            );
        }
    }

    fn kill(&self) {
        if let Some(mut child) = self.child().take() {
            child.kill().expect("our own child");
            child.wait().expect("our own child");
        }
    }

    fn child(&self) -> std::sync::MutexGuard<'_, Option<Child>> {
        self.child.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

fn directly(_member: usize, port: u16) -> u16 {
    port
}

fn url(port: u16) -> String {
    format!("http://{}:{port}", Ipv4Addr::LOCALHOST)
}

fn post(path: &str, headers: &str, body: &str) -> String {
    format!("POST /v3/{path} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

/// The value of a field, in JSON as etcd writes it.
fn field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = json.split_once(&format!(r#""{name}":""#))?;
    rest.split('"').next()
}

pub fn coded(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

const PATIENCE: Duration = Duration::from_mins(1);

const SPECIAL: &AsciiSet = &CONTROLS.add(b'%').add(b'/');
