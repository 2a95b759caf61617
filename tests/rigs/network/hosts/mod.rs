//! Hosts in network namespaces, which a bridge connects to each other and to nothing else.
//!
//! The bridge has a namespace of its own, and each link is created inside the namespaces that it
//! joins. So the machine gets no interface, route or rule, and all networks can use the same
//! addresses.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{self, Command};
use std::rc::Rc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fs, panic};

use self::cleanup::Cleanup;
pub(crate) use self::fault::{Fault, Healed};
pub(crate) use self::host::Host;
use self::namespace::Namespace;

mod cleanup;
mod fault;
mod host;
mod namespace;

/// A bridge and its hosts. Dropping it ends their processes, and removes them and their files.
pub(crate) struct Network {
    bridge: Namespace,
    folder: PathBuf,
    hosts: RefCell<Vec<Rc<Host>>>,
    cleanup: Cleanup,
}

impl Network {
    pub(crate) fn new() -> Self {
        // Relaxed: the numbers only have to differ.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("distlock-{}-{}", process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let folder = testkit::server_folder().keep();
        let cleanup = Cleanup::start(&folder);
        let bridge = Namespace::create(name, &cleanup);
        bridge.ip("link add br0 up type bridge");
        let network = Self { bridge, folder, hosts: RefCell::default(), cleanup };
        fs::create_dir(network.logs()).unwrap();
        network
    }

    /// Adds a host. The first has the address 10.77.0.1, the second 10.77.0.2, and so on.
    pub(crate) fn host(&self, name: &str) -> Rc<Host> {
        let number = u8::try_from(self.hosts.borrow().len() + 1).expect("few hosts");
        let address = Ipv4Addr::new(10, 77, 0, number);
        let namespace = Namespace::create(format!("{}-{name}", self.bridge), &self.cleanup);
        let link = format!("port{number} up master br0 type veth peer eth0 netns {namespace}");
        self.bridge.ip(&format!("link add {link}"));
        namespace.ip(&format!("address add {address}/24 dev eth0"));
        namespace.ip("link set eth0 up");
        namespace.ip("link set lo up");
        let host = Rc::new(Host::new(name, address, namespace, &self.folder, self.logs()));
        self.hosts.borrow_mut().push(Rc::clone(&host));
        host
    }

    /// Adds several hosts, whose names are `prefix` and their index.
    pub(crate) fn hosts<const N: usize>(&self, prefix: &str) -> [Rc<Host>; N] {
        std::array::from_fn(|index| self.host(&format!("{prefix}{index}")))
    }

    /// Cuts `hosts` off from all others. They still reach each other.
    pub(crate) fn isolate(&self, hosts: &[&Host]) -> Fault {
        self.drop_between(&address_set(hosts), &format!("!= {}", address_set(hosts)))
    }

    /// Cuts `these` off from `those`. Other hosts still reach both sides.
    pub(crate) fn cut(&self, these: &[&Host], those: &[&Host]) -> Fault {
        self.drop_between(&address_set(these), &address_set(those))
    }

    /// Drops the packets that match an expression of nftables, such as `tcp dport 6379`.
    pub(crate) fn drop_packets(&self, matching: &str) -> Fault {
        Fault::dropping(&self.bridge, &[matching])
    }

    /// The folder with the output of all processes.
    pub(crate) fn logs(&self) -> PathBuf {
        self.folder.join("logs")
    }

    fn drop_between(&self, these: &str, those: &str) -> Fault {
        let direction = |from, to| format!("ip saddr {from} ip daddr {to}");
        Fault::dropping(&self.bridge, &[&direction(these, those), &direction(those, these)])
    }
}

/// Says what this machine lacks for making hosts, before every scenario would fail for that reason.
pub(crate) fn check_machine() -> Result<(), String> {
    if !cfg!(target_os = "linux") || !rustix::process::geteuid().is_root() {
        return Err("this check creates network namespaces, so run it as root on Linux".to_owned());
    }
    for (program, package) in [("ip", "iproute2"), ("ss", "iproute2"), ("nft", "nftables")] {
        if let Err(error) = Command::new(program).arg("-V").output() {
            return Err(format!("cannot run {program} ({error}): install the package {package}"));
        }
    }
    let trial = panic::catch_unwind(|| {
        let network = Network::new();
        drop(network.isolate(&[&network.host("trial")]));
    });
    trial.map_err(|_| {
        "cannot create a host, for the reason above. A container must run with --privileged, and \
         the kernel needs veth, bridges, and nftables for bridges"
            .to_owned()
    })
}

/// The addresses of `hosts`, as a set of nftables.
pub(crate) fn address_set(hosts: &[&Host]) -> String {
    let addresses: Vec<_> = hosts.iter().map(|host| host.address.to_string()).collect();
    format!("{{ {} }}", addresses.join(", "))
}
