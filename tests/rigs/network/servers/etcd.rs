//! Three members of etcd, with its default timeouts.

use std::rc::Rc;

use serde_json::Value;

use super::{Store, addresses};
use crate::clock::{found, until};
use crate::hosts::{Host, Network};

pub(crate) struct Etcd([Rc<Host>; 3]);

impl Store for Etcd {
    fn start(network: &Network) -> Self {
        let hosts = network.hosts("etcd");
        let members = hosts.each_ref().map(|host| format!("{}={}", host.name, url(host, 2380)));
        for host in &hosts {
            let (clients, peers) = (&url(host, 2379), &url(host, 2380));
            let mut command = host.command("etcd");
            command.args(["--name", &host.name, "--initial-cluster", &members.join(",")]);
            command.args(["--listen-client-urls", clients, "--advertise-client-urls", clients]);
            command.args(["--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers]);
            host.start("etcd", &mut command);
        }
        until("all members of etcd answer", || hosts.iter().all(|host| status(host).is_some()));
        Self(hosts)
    }

    fn url(&self) -> String {
        format!("etcd://{}", addresses(self.0.iter().map(Rc::as_ref)))
    }

    fn primary(&self) -> &Host {
        let leads = |status: Value| status["leader"] == status["header"]["member_id"];
        let hosts = || self.0.iter().map(Rc::as_ref);
        found("etcd has a leader", || hosts().find(|host| status(host).is_some_and(leads)))
    }
}

/// `None` while the member does not answer.
fn status(host: &Host) -> Option<Value> {
    let arguments = ["endpoint", "status", "--write-out=json", "--endpoints", &url(host, 2379)];
    let output = host.command("etcdctl").args(arguments).output().unwrap();
    let parse = || serde_json::from_slice::<Value>(&output.stdout).unwrap()[0]["Status"].take();
    output.status.success().then(parse)
}

fn url(host: &Host, port: u16) -> String {
    format!("http://{}:{port}", host.address)
}
