//! One host: its address, files, processes and sockets.

use std::cell::RefCell;
use std::collections::HashMap;
use std::env;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::fault::Fault;
use super::namespace::{Namespace, output_of};

pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    /// The working directory of its processes.
    pub(crate) folder: PathBuf,
    logs: PathBuf,
    namespace: Namespace,
    servers: RefCell<HashMap<&'static str, Child>>,
}

impl Host {
    pub(super) fn new(
        name: &str,
        address: Ipv4Addr,
        namespace: Namespace,
        parent: &Path,
        logs: PathBuf,
    ) -> Self {
        let (name, folder) = (name.to_owned(), parent.join(name));
        fs::create_dir(&folder).unwrap();
        // Another source of names, such as systemd-resolved, would ask the machine's resolver.
        namespace.replace_in_etc("nsswitch.conf", "hosts: files dns\n");
        namespace.replace_in_etc("host.conf", "multi on\n");
        let host = Self { name, address, folder, logs, namespace, servers: RefCell::default() };
        host.set_resolvers(&[Ipv4Addr::LOCALHOST]);
        host.set_names(&[]);
        host
    }

    pub(crate) fn set_resolvers(&self, addresses: &[Ipv4Addr]) {
        let lines = addresses.iter().map(|address| format!("nameserver {address}\n"));
        self.namespace.replace_in_etc("resolv.conf", &lines.collect::<String>());
    }

    /// Sets this host's `/etc/hosts`. A name may have several addresses.
    pub(crate) fn set_names(&self, names: &[(&str, Ipv4Addr)]) {
        let names = [("localhost", Ipv4Addr::LOCALHOST)].iter().chain(names);
        let lines = names.map(|(name, address)| format!("{address} {name}\n"));
        self.namespace.replace_in_etc("hosts", &lines.collect::<String>());
    }

    /// Writes a file into this host's folder, and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.folder.join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// The path for a log, which is kept if the scenario fails.
    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.logs.join(format!("{}.{name}", self.name))
    }

    /// A command that runs on this host.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        // `ip netns exec` would start anyway, and the scenario would wait for a server in vain.
        let (program, path) = (Path::new(&program), env::var_os("PATH").unwrap_or_default());
        let is_installed = env::split_paths(&path).any(|folder| folder.join(program).is_file());
        assert!(is_installed, "{} is missing: `.ci/run network` installs it", program.display());
        let mut command = self.namespace.command(program);
        command.current_dir(&self.folder);
        command
    }

    /// Starts a [`command`](Self::command) that runs until it is killed or the network ends.
    pub(crate) fn start(&self, server: &'static str, command: &mut Command) {
        let log = File::options().create(true).append(true).open(self.log(server)).unwrap();
        command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        let running = self.servers.borrow_mut().insert(server, command.spawn().unwrap());
        assert!(running.is_none(), "{server} already runs on {}", self.name);
    }

    pub(crate) fn kill(&self, server: &str) {
        let mut process = self.servers.borrow_mut().remove(server).expect("it was started");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Refuses the new connections that match an expression of nftables, as a closed port does.
    pub(crate) fn refuse(&self, matching: &str) -> Fault {
        Fault::refusing(&self.namespace, matching)
    }

    /// This host's TCP sockets to `peer` that are in `state`, such as `established`.
    pub(crate) fn sockets(&self, state: &str, peer: &Self) -> Vec<Socket> {
        let arguments = ["-Hnot", "state", state, "dst", &peer.address.to_string()];
        output_of(self.command("ss").args(arguments)).lines().map(Socket::parse).collect()
    }
}

/// A TCP socket, as `ss` lists it.
#[derive(Debug)]
pub(crate) struct Socket {
    /// The bytes that the peer has not acknowledged. A FIN counts as one.
    pub(crate) unacknowledged: usize,
    pub(crate) address: String,
    /// Its kind, the time left and the retries so far, as in `timer:(keepalive,1min14sec,1)`.
    pub(crate) timer: String,
}

impl Socket {
    fn parse(line: &str) -> Self {
        let columns: Vec<_> = line.split_whitespace().collect();
        let [_unread, unacknowledged, address, _peer, timer @ ..] = &columns[..] else {
            panic!("ss printed an unexpected line: {line}");
        };
        Self {
            unacknowledged: unacknowledged.parse().unwrap(),
            address: (*address).to_owned(),
            timer: timer.concat(),
        }
    }
}
