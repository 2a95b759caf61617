//! An ensemble of three ZooKeeper servers.

use std::path::Path;
use std::rc::Rc;

use super::{Store, addresses};
use crate::clock::{found, until};
use crate::hosts::{Host, Network};

pub(crate) struct Zookeeper([Rc<Host>; 3]);

impl Zookeeper {
    /// Starts servers that notice a silent peer after `sync_limit` ticks of 2 seconds.
    pub(crate) fn with_sync_limit(network: &Network, sync_limit: u32) -> Self {
        assert!(Path::new(JAR).exists(), "{JAR} is missing: `.ci/run network` installs it");
        let hosts = network.hosts("zookeeper");
        let mut settings = format!(
            "clientPort=2181\nadmin.enableServer=false\n\
             tickTime=2000\ninitLimit=10\nsyncLimit={sync_limit}\n"
        );
        for (id, host) in (1..).zip(&hosts) {
            settings += &format!("server.{id}={}:2888:3888\n", host.address);
            host.write("myid", &format!("{id}\n"));
        }
        for host in &hosts {
            let settings = format!("{settings}dataDir={}\n", host.folder.display());
            let mut command = host.command("java");
            // These flags save CPU, and leave no file in /tmp when the server is killed.
            command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]);
            command.args(["-cp", &format!("{JAR}:{LOGGER}")]);
            command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
            host.start("zookeeper", command.arg(host.write("zoo.cfg", &settings)));
        }
        for host in &hosts {
            until("ZooKeeper is in service", || Self::mode(host).is_some());
        }
        Self(hosts)
    }

    pub(crate) fn leader_last(&self) -> [&Host; 3] {
        let (mut hosts, leader) = (self.0.each_ref().map(Rc::as_ref), self.primary());
        hosts.sort_by_key(|host| host.address == leader.address);
        hosts
    }

    /// `leader` or `follower`, as the server believes. `None` while it is not in service.
    pub(crate) fn mode(host: &Host) -> Option<String> {
        // With a timeout, since a server may never answer a command that arrives during its start.
        let script = "exec 3<>/dev/tcp/127.0.0.1/2181 && echo srvr >&3 && timeout 5 cat <&3";
        let output = host.command("bash").args(["-c", script]).output().unwrap();
        let answer = String::from_utf8_lossy(&output.stdout);
        answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }
}

impl Store for Zookeeper {
    /// With the timeouts of ZooKeeper's `zoo_sample.cfg`.
    fn start(network: &Network) -> Self {
        Self::with_sync_limit(network, 5)
    }

    fn url(&self) -> String {
        format!("zookeeper://{}", addresses(self.0.iter().map(Rc::as_ref)))
    }

    fn primary(&self) -> &Host {
        let leads = |host: &&Host| Self::mode(host).is_some_and(|mode| mode == "leader");
        found("ZooKeeper has a leader", || self.0.iter().map(Rc::as_ref).find(leads))
    }
}

/// The path in Debian's package.
const JAR: &str = "/usr/share/java/zookeeper.jar";
/// Without it, a server logs nothing.
const LOGGER: &str = "/usr/share/java/slf4j-simple.jar";
