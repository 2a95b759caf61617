//! The changes of the other stores that have several servers, or a pooler.

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Etcd, PostgresServer, Proxy, ZookeeperServer, eventually_blocking};
use tokio::runtime::Handle;

use super::case::Case;
use super::changes::{DROPPED, Former, drop_connections, start};
use crate::common::LONG;

/// The second host stands for a standby that was promoted.
pub(super) fn of_two_postgres_hosts() -> [Case; 2] {
    Former::ALL.map(|former| {
        let (first, second) = (start("postgres"), start("postgres"));
        let front = Proxy::blind(first.addresses()[0]);
        // A standby grants nothing before its promotion.
        let standby = Proxy::blind(second.addresses()[0]);
        standby.refuse();
        let url = first.url_by(&[front.address(), standby.address()]);
        Case::new(format!("the first host is {former:?}"), url, move || {
            let _keep = (&first, &second);
            former.imitate(&front);
            standby.heal();
        })
    })
}

pub(super) fn of_pgbouncer() -> [Case; 2] {
    let url = |address| format!("postgres://postgres@{address}/postgres");
    let restarted = PostgresServer::start();
    let pooler = restarted.start_pooler_on_tcp();
    let restart = Case::new("a restart of the database", url(pooler), move || restarted.restart());

    let server = PostgresServer::start();
    let front = Proxy::blind(server.start_pooler_on_tcp());
    let dropped = Case::new(DROPPED, url(front.address()), move || {
        let _keep = &server;
        drop_connections(&front);
    });
    [restart, dropped]
}

/// The leader ends. It is the first host of the URL, or the one behind an address that moves.
pub(super) async fn of_an_etcd_cluster() -> Vec<Case> {
    let mut cases = Vec::new();
    for former in Former::ALL {
        let etcd = Etcd::cluster().await;
        let leader = etcd.leader().await;
        let hosts = [0, 1, 2].map(|next| etcd.address((leader + next) % 3).to_string());
        let title = format!("a failover, the former leader is {former:?}");
        cases.push(Case::new(title, format!("etcd://{}", hosts.join(",")), move || {
            match former {
                Former::Frozen => etcd.pause(leader),
                Former::Stopped => etcd.kill(leader),
            }
            for next in [1, 2] {
                Handle::current().block_on(etcd.answers((leader + next) % 3));
            }
        }));
    }

    let etcd = Etcd::cluster().await;
    let front = Proxy::blind(etcd.address(0));
    let url = format!("etcd://{}", front.address());
    cases.push(Case::new("the address has moved to another member", url, move || {
        drop_connections(&front);
        front.lead_to(etcd.address(1));
    }));
    cases
}

/// The same changes as for etcd.
pub(super) fn of_an_ensemble() -> impl Iterator<Item = Case> {
    let failovers = Former::ALL.map(|former| {
        let mut servers = ZookeeperServer::start_three_with_default_timeouts();
        servers.sort_by_key(|server| !server.is_leader());
        let hosts = servers.each_ref().map(ZookeeperServer::address).join(",");
        let title = format!("a failover, the former leader is {former:?}");
        Case::new(title, format!("zookeeper://{hosts}"), move || {
            let leader = Pid::from_raw(servers[0].process_id().try_into().unwrap()).unwrap();
            match former {
                Former::Frozen => kill_process(leader, Signal::STOP).unwrap(),
                Former::Stopped => servers[0].kill(),
            }
            eventually_blocking("a new leader serves", LONG, || {
                servers[1..].iter().any(ZookeeperServer::is_leader)
            });
        })
    });

    let servers = ZookeeperServer::start_three_with_default_timeouts();
    let front = Proxy::blind(servers[0].address().parse().unwrap());
    let url = format!("zookeeper://{}", front.address());
    let moved = Case::new("the address has moved to another server", url, move || {
        front.lead_to(servers[1].address().parse().unwrap());
        front.cut();
    });
    failovers.into_iter().chain([moved])
}
