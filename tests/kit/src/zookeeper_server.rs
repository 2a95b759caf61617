//! A ZooKeeper server for tests.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::machine::server_command;
use super::port::free_port;
use super::{at_exit, storage};

/// A running server, killed on drop.
#[derive(Debug)]
pub struct ZookeeperServer {
    process: Mutex<Child>,
    port: u16,
    directory: PathBuf,
    options: Vec<String>,
}

impl ZookeeperServer {
    /// The server that the tests of this process share. It runs until the process ends.
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<ZookeeperServer> = LazyLock::new(|| {
            let server = ZookeeperServer::start();
            at_exit::stop(&server.process(), "KILL", &server.directory);
            server
        });
        &SHARED
    }

    pub fn start() -> Self {
        Self::start_with("", &[])
    }

    /// Starts a server with further lines for `zoo.cfg`, and further options for Java.
    pub fn start_with(settings: &str, options: &[&str]) -> Self {
        let [server] = Self::start_together(&[settings.to_owned()], options);
        server
    }

    /// Starts an ensemble of three servers.
    pub fn start_three() -> [Self; 3] {
        Self::start_three_with("initLimit=60\nsyncLimit=20\n")
    }

    /// Starts an ensemble with the timeouts of ZooKeeper's `zoo_sample.cfg`.
    pub fn start_three_with_default_timeouts() -> [Self; 3] {
        // The last line with a name counts, and -1 stands for the default.
        Self::start_three_with("tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxSessionTimeout=-1\n")
    }

    fn start_three_with(timeouts: &str) -> [Self; 3] {
        let mut settings = timeouts.to_owned();
        for number in 1..=3 {
            settings += &format!("server.{number}=127.0.0.1:{}:{}\n", free_port(), free_port());
        }
        Self::start_together(&std::array::from_fn(|_| settings.clone()), &[])
    }

    /// Starts a server for each of `settings`. Their numbers begin with 1.
    pub fn start_together<const N: usize>(settings: &[String; N], options: &[&str]) -> [Self; N] {
        let servers =
            std::array::from_fn(|at| Self::launch(free_port(), &settings[at], options, at + 1));
        assert!(servers.iter().all(Self::is_ready), "ZooKeeper did not start");
        servers
    }

    fn launch(port: u16, settings: &str, options: &[&str], number: usize) -> Self {
        crate::needs("zookeeper", cfg!(feature = "zookeeper"));
        assert!(
            Path::new(JAR).exists(),
            "{JAR} is missing: these tests need ZooKeeper; install it with `apt-get install zookeeper`"
        );
        let name = format!("distlock-zookeeper-{}-{port}", std::process::id());
        let directory = storage::parent().join(name);
        fs::create_dir_all(&directory).unwrap();
        let configuration = format!(
            "dataDir={0}\nclientPort={port}\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\ntickTime=500\n\
             maxSessionTimeout=300000\nadmin.enableServer=false\n4lw.commands.whitelist=*\n{settings}",
            directory.display()
        );
        fs::write(directory.join("zoo.cfg"), configuration).unwrap();
        fs::write(directory.join("myid"), number.to_string()).unwrap();
        let options: Vec<_> = options.iter().map(ToString::to_string).collect();
        Self { process: Mutex::new(launch(&directory, &options)), port, directory, options }
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn process_id(&self) -> u32 {
        self.process().id()
    }

    /// Kills the server, and restarts it from its data on disk.
    pub fn restart(&self) {
        self.kill();
        *self.process() = launch(&self.directory, &self.options);
        assert!(self.is_ready(), "ZooKeeper did not start again");
    }

    pub fn kill(&self) {
        let mut process = self.process();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// The paths of all nodes that belong to a session.
    pub fn ephemeral_nodes(&self) -> Vec<String> {
        let answer = self.ask("dump").unwrap();
        let (_, nodes) = answer.split_once("Sessions with Ephemerals").unwrap();
        // Entries that are not paths are connections.
        let nodes = nodes.lines().filter_map(|line| line.strip_prefix('\t'));
        nodes.filter(|node| node.starts_with('/')).map(str::to_owned).collect()
    }

    /// A figure from the command `mntr`.
    pub fn metric(&self, name: &str) -> u64 {
        let answer = self.ask("mntr").unwrap();
        let value = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
        value.expect("the figure").parse().unwrap()
    }

    /// Whether this server is the ensemble's leader.
    pub fn is_leader(&self) -> bool {
        self.ask("srvr").is_ok_and(|answer| answer.contains("Mode: leader"))
    }

    /// Sends a four-letter command.
    pub fn ask(&self, command: &str) -> io::Result<String> {
        self.ask_within(Duration::from_secs(20), command)
    }

    fn ask_within(&self, limit: Duration, command: &str) -> io::Result<String> {
        let mut connection = TcpStream::connect(self.address())?;
        connection.set_read_timeout(Some(limit))?;
        connection.write_all(command.as_bytes())?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer)?;
        Ok(answer)
    }

    /// Waits until the server is ready. False on timeout, or if it exits because its port is taken.
    fn is_ready(&self) -> bool {
        let ours = format!("dataDir={}", self.directory.display());
        let deadline = Instant::now() + Duration::from_mins(2);
        // Use a short timeout: a server may never answer a command that arrives during startup.
        let ask = |command| self.ask_within(Duration::from_secs(2), command);
        while Instant::now() < deadline {
            let is_ours = ask("conf").is_ok_and(|answer| answer.contains(&ours));
            if is_ours && ask("srvr").is_ok_and(|answer| answer.contains("Mode:")) {
                return true;
            }
            if self.process().try_wait().unwrap().is_some() {
                return false;
            }
            thread::sleep(Duration::from_millis(20));
        }
        false
    }

    fn process(&self) -> MutexGuard<'_, Child> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ZookeeperServer {
    fn drop(&mut self) {
        let mut process = self.process();
        let _ = process.kill();
        let _ = process.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn launch(directory: &Path, options: &[String]) -> Child {
    let log = fs::File::create(directory.join("log")).unwrap();
    server_command("java")
        // These flags make the JVM start faster and use less CPU.
        .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-Xmx256m"])
        // Remove unused container nodes every 100 ms instead of every minute.
        .args(["-Dznode.container.checkIntervalMs=100", "-cp", &format!("{JAR}:{FOR_TLS}")])
        .args(options)
        .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
        .arg(directory.join("zoo.cfg"))
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .stdin(Stdio::null())
        .spawn()
        .unwrap_or_else(|error| panic!("cannot start java ({error}): install default-jre-headless"))
}

/// The path in Debian's package.
const JAR: &str = "/usr/share/java/zookeeper.jar";

/// Debian installs these with it, but leaves them out of its class path.
const FOR_TLS: &str = "/usr/share/java/netty-codec.jar:/usr/share/java/netty-resolver.jar";
