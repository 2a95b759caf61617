//! Stores of several servers that keep their locks when one is killed, paused or cut off.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{array, fs, thread};

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Etcd, PostgresServer, ZookeeperServer, free_port, postgres_query};
use tokio::runtime::{Builder, Runtime};

use crate::crew::Result;
use crate::fault::{Fault, Kind};
use crate::peers::Peers;

#[derive(Debug)]
pub(crate) struct Replicated {
    servers: Servers,
    peers: Peers,
    /// The processes that are paused.
    paused: RefCell<Vec<u32>>,
}

#[derive(Debug)]
enum Servers {
    Etcd(Etcd, Runtime),
    Zookeeper([ZookeeperServer; 3]),
    Postgres(RefCell<Pair>),
}

/// A primary and its synchronous standby.
#[derive(Debug)]
struct Pair {
    /// `None` while it is killed.
    servers: [Option<PostgresServer>; 2],
    ports: [u16; 2],
    /// The ports at which each is reached by the other.
    links: [u16; 2],
    primary: usize,
}

impl Replicated {
    /// `None` if the store of this name is not one of these.
    pub(crate) fn start(name: &str) -> Result<Option<Self>> {
        let peers = Peers::default();
        let servers = match name {
            "etcd-cluster" => {
                let runtime = Builder::new_current_thread().enable_all().build()?;
                Servers::Etcd(runtime.block_on(start_etcd(&peers)), runtime)
            }
            "zookeeper-ensemble" => Servers::Zookeeper(start_zookeeper(&peers)),
            "postgres-standby" => Servers::Postgres(Pair::start(&peers).into()),
            _ => return Ok(None),
        };
        Ok(Some(Self { servers, peers, paused: RefCell::default() }))
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        match &self.servers {
            Servers::Etcd(etcd, _) => (0..3).map(|at| etcd.address(at)).collect(),
            Servers::Zookeeper(servers) => {
                servers.iter().map(|it| it.address().parse().expect("an address")).collect()
            }
            Servers::Postgres(pair) => {
                pair.borrow().ports.map(|port| (Ipv4Addr::LOCALHOST, port).into()).into()
            }
        }
    }

    /// The URL for a client that reaches the servers at these addresses.
    pub(crate) fn url_by(&self, addresses: &[SocketAddr]) -> String {
        let hosts = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        match self.servers {
            Servers::Etcd(..) => format!("etcd://{hosts}"),
            Servers::Zookeeper(_) => format!("zookeeper://{hosts}/locks"),
            Servers::Postgres(_) => format!("postgres://postgres@{hosts}/postgres"),
        }
    }

    pub(crate) fn begin(&self, fault: &Fault) -> Result<()> {
        let at = self.victim(fault);
        match (fault.kind, &self.servers) {
            (Kind::KillServer, Servers::Etcd(etcd, _)) => etcd.kill(at),
            (Kind::KillServer, Servers::Zookeeper(servers)) => servers[at].kill(),
            (Kind::KillServer, Servers::Postgres(pair)) => pair.borrow_mut().kill(at)?,
            (Kind::Pause, Servers::Etcd(etcd, _)) => self.pause(etcd.process_id(at))?,
            (Kind::Pause, Servers::Zookeeper(servers)) => self.pause(servers[at].process_id())?,
            (Kind::Pause, Servers::Postgres(pair)) => {
                let first = pair.borrow().server(at).process_id();
                self.pause(first)?;
                // Once the first is stopped, its children stay the same, if only as zombies.
                let children = fs::read_to_string(format!("/proc/{first}/task/{first}/children"))?;
                for child in children.split_whitespace() {
                    self.pause(child.parse()?)?;
                }
            }
            (Kind::CutOffServer, _) => self.peers.cut_off(Some(at)),
            (kind, _) => unreachable!("the profile has no {kind:?}"),
        }
        Ok(())
    }

    pub(crate) fn end(&self, fault: &Fault) -> Result<()> {
        let at = self.victim(fault);
        match (fault.kind, &self.servers) {
            (Kind::KillServer, Servers::Etcd(etcd, runtime)) => runtime.block_on(etcd.restart(at)),
            (Kind::KillServer, Servers::Zookeeper(servers)) => servers[at].restart(),
            (Kind::KillServer, Servers::Postgres(pair)) => pair.borrow_mut().start_standby(at),
            (Kind::Pause, _) => self.resume()?,
            _ => self.peers.cut_off(None),
        }
        // Elections can leave a store without a leader for seconds. That time is the fault's, and not a part
        // of the clients' recovery.
        match &self.servers {
            Servers::Etcd(etcd, runtime) => runtime.block_on(etcd.answers(at)),
            Servers::Zookeeper(servers) => wait_until_all_serve(servers)?,
            Servers::Postgres(_) => {}
        }
        Ok(())
    }

    fn victim(&self, fault: &Fault) -> usize {
        fault.form % self.addresses().len()
    }

    fn pause(&self, process: u32) -> Result<()> {
        signal(process, Signal::STOP)?;
        self.paused.borrow_mut().push(process);
        Ok(())
    }

    /// Children first, before their parent can reap them.
    fn resume(&self) -> Result<()> {
        self.paused.take().into_iter().rev().try_for_each(|it| signal(it, Signal::CONT))
    }
}

impl Drop for Replicated {
    fn drop(&mut self) {
        // A paused PostgreSQL would never stop.
        let _ = self.resume();
    }
}

impl Pair {
    fn start(peers: &Peers) -> Self {
        let ports = [free_port(), free_port()];
        let links = array::from_fn(|at| peers.link(at, ports[at], move |_| Some(1 - at)));
        let port = format!("port={}", ports[0]);
        let primary = PostgresServer::start_with(&[&POSTGRES[..], &[&port]].concat(), &[]);
        let mut pair = Self { servers: [Some(primary), None], ports, links, primary: 0 };
        pair.start_standby(1);
        pair
    }

    /// If it is the primary, the standby is promoted. That confirms nothing until it has a standby, too.
    fn kill(&mut self, at: usize) -> Result<()> {
        // The immediate shutdown, in which nothing more is written or sent.
        signal(self.server(at).process_id(), Signal::QUIT)?;
        self.servers[at] = None;
        if at == self.primary {
            self.primary = 1 - at;
            let url = self.server(self.primary).url_at(self.ports[self.primary], "postgres");
            postgres_query(&url, "SELECT pg_promote()");
        }
        Ok(())
    }

    fn start_standby(&mut self, at: usize) {
        let primary = format!("host=127.0.0.1 port={}", self.links[self.primary]);
        let port = format!("port={}", self.ports[at]);
        let settings = [&POSTGRES[..], &[&port]].concat();
        self.servers[at] = Some(PostgresServer::start_standby_of(&primary, &settings));
    }

    fn server(&self, at: usize) -> &PostgresServer {
        self.servers[at].as_ref().expect("faults of servers do not overlap")
    }
}

/// All members reach one by the same port, so a request's header has to tell its sender.
async fn start_etcd(peers: &Peers) -> Etcd {
    let headers = Arc::new(Mutex::new(Vec::new()));
    let link = |at, port| {
        let known = Arc::clone(&headers);
        let link = peers.link(at, port, move |request| {
            let request = String::from_utf8_lossy(request).to_lowercase();
            known.lock().expect("not poisoned").iter().position(|it: &String| request.contains(it))
        });
        headers.lock().expect("not poisoned").push(format!("x-peerurls: http://127.0.0.1:{link}"));
        link
    };
    Etcd::cluster_through(link).await
}

/// A server that is cut off still votes: the servers tell each other their true ports for elections.
fn start_zookeeper(peers: &Peers) -> [ZookeeperServer; 3] {
    let ports = [(); 3].map(|()| (free_port(), free_port()));
    let settings = array::from_fn(|from| {
        let lines = ports.iter().enumerate().map(|(to, &(own, election))| {
            let port = if to == from { own } else { peers.link(to, own, move |_| Some(from)) };
            format!("server.{}=127.0.0.1:{port}:{election}\n", to + 1)
        });
        // In ticks of half a second: shorter than most faults.
        format!("initLimit=6\nsyncLimit=3\n{}", lines.collect::<String>())
    });
    ZookeeperServer::start_together(&settings, &[])
}

fn wait_until_all_serve(servers: &[ZookeeperServer; 3]) -> Result<()> {
    let deadline = Instant::now() + Duration::from_mins(2);
    loop {
        // A server that gives no answer does not serve.
        let reports = servers.each_ref().map(|server| server.ask("mntr").unwrap_or_default());
        let count =
            |line| reports.iter().flat_map(|it| it.lines()).filter(|it| *it == line).count();
        // A server that was paused still reports its former role, so both sides must agree.
        if count("zk_server_state\tfollower") == 2 && count("zk_synced_followers\t2") == 1 {
            return Ok(());
        } else if Instant::now() > deadline {
            return Err("ZooKeeper has no leader with two followers after two minutes".into());
        }
        thread::sleep(Duration::from_millis(100));
    }
}

fn signal(process: u32, signal: Signal) -> Result<()> {
    let process = Pid::from_raw(process.try_into()?).ok_or("no process has the id 0")?;
    Ok(kill_process(process, signal)?)
}

const POSTGRES: [&str; 3] = [
    "listen_addresses=127.0.0.1",
    "synchronous_standby_names=standby",
    "wal_retrieve_retry_interval=200ms",
];
