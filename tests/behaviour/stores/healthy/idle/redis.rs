//! The changes of Redis, in each topology.

use std::{iter, thread};

use testkit::{
    Cluster, Data, Plan, Proxy, RedisServer, SentinelSetup, StoreServer, eventually_blocking,
    free_port,
};

use super::case::Case;
use super::changes::{
    DROPPED, Former, addresses, behind_one_address, drop_connections, dropped, of_any_store, start,
};
use crate::common::{LONG, ms};

pub(super) fn of_one_server() -> impl Iterator<Item = Case> {
    let demote = |server: &StoreServer| {
        let StoreServer::Redis(server) = server else { unreachable!() };
        server.run::<()>(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);
    };
    of_any_store("redis").chain(behind_one_address("redis", demote))
}

pub(super) fn with_min_replicas() -> impl Iterator<Item = Case> {
    let replicated = || {
        let primary = RedisServer::with_arguments(&["--repl-diskless-sync-delay", "0"]);
        let port = primary.port().to_string();
        (RedisServer::with_arguments(&["--replicaof", "127.0.0.1", &port]), primary)
    };
    let (replica, primary) = replicated();
    let restart = Case::new("a restart", primary.url(), move || {
        let _keep = &replica;
        primary.restart(Data::Kept);
    });
    let servers = replicated();
    let front = Proxy::blind(servers.1.address());
    let dropped = Case::new(DROPPED, front.url(), move || {
        let _keep = &servers;
        drop_connections(&front);
    });
    let cases = [restart, dropped.needs_retry_errors()].into_iter();
    let cases = cases.chain(Former::ALL.map(sentinel_failover));
    let in_cluster = |former| cluster_failover_with_two_replicas(former).needs_retry_errors();
    let cases = cases.chain(Former::ALL.map(in_cluster));
    cases.map(|case| case.with(|builder| builder.min_replicas(1)))
}

pub(super) fn of_sentinels() -> impl Iterator<Item = Case> {
    let setup = SentinelSetup::start();
    let restart = Case::new("a restart", setup.url(), move || {
        setup.wait_for_master(None).restart(Data::Kept);
        setup.restart_sentinels();
    });

    let service = OneSentinel::start();
    let dropped = Case::new(DROPPED, service.url(), move || {
        service.fronts.iter().for_each(drop_connections);
        let _keep = &service;
    });

    let (old, new) = (OneSentinel::start(), OneSentinel::start());
    let moved = Case::new("the address leads to new servers", old.url(), move || {
        old.servers.iter().for_each(RedisServer::kill);
        old.fronts[0].lead_to(new.servers[0].address());
        let _keep = &new;
    });

    let dead_first_host = Former::ALL.map(|former| {
        let setup = SentinelSetup::start();
        Case::new(format!("the first sentinel is {former:?}"), setup.url(), move || {
            let primary = setup.wait_for_master(None);
            end(&setup.sentinels()[0], former);
            // Otherwise no client would need a sentinel.
            primary.run::<()>(&["CLIENT", "KILL", "TYPE", "normal"]);
        })
    });
    let failovers = Former::ALL.map(sentinel_failover);
    [restart, dropped, moved].into_iter().chain(dead_first_host).chain(failovers)
}

fn sentinel_failover(former: Former) -> Case {
    let setup = SentinelSetup::start();
    Case::new(format!("a failover, the former primary is {former:?}"), setup.url(), move || {
        let primary = setup.wait_for_master(None);
        end(primary, former);
        setup.wait_for_master(Some(primary.port()));
    })
}

/// A sentinel and its primary, in this order, each behind a proxy.
struct OneSentinel {
    fronts: [Proxy; 2],
    servers: [RedisServer; 2],
}

impl OneSentinel {
    fn start() -> Self {
        let primary = RedisServer::start();
        let front = Proxy::blind(primary.address());
        let monitor = format!("sentinel monitor orders 127.0.0.1 {} 1\n", front.address().port());
        let sentinel = RedisServer::sentinel(free_port(), &monitor, &[]);
        Self { fronts: [Proxy::blind(sentinel.address()), front], servers: [sentinel, primary] }
    }

    fn url(&self) -> String {
        format!("redis-sentinel://{}/orders", self.fronts[0].address())
    }
}

pub(super) fn of_a_cluster() -> impl Iterator<Item = Case> {
    let cluster = Cluster::start();
    let restart = Case::new("a restart", cluster.url(), move || {
        cluster.primaries().iter().for_each(|node| node.restart(Data::Kept));
        eventually_blocking("every node serves", LONG, || {
            let info = |node: &RedisServer| node.run::<String>(&["CLUSTER", "INFO"]);
            cluster.primaries().iter().all(|node| info(node).contains("cluster_state:ok"))
        });
    });

    let cluster = Cluster::planned(Plan { proxies: true, replicas: false });
    let dropped = Case::new(DROPPED, cluster.url(), move || {
        (0..cluster.primaries().len()).for_each(|node| drop_connections(cluster.proxy(node)));
    });

    let (old, new) = (Cluster::start(), Cluster::start());
    let front = Proxy::blind(old.address(0));
    let url = format!("redis-cluster://{}", front.address());
    let moved = Case::new("the address leads to new servers", url, move || {
        old.primaries().iter().for_each(RedisServer::kill);
        front.lead_to(new.address(0));
    });

    let failovers = Former::ALL.map(cluster_failover);
    let rare = [cluster_failover_after_a_failed_call(), cluster_failover_without_a_connection()];
    [restart, dropped, moved].into_iter().chain(failovers).chain(rare)
}

/// The former primary is also the first host of the URL.
pub(super) fn cluster_failover(former: Former) -> Case {
    failover_of(Cluster::planned(Plan { proxies: false, replicas: true }), former)
}

/// The first primary has a second replica, so that its successor has one too.
fn cluster_failover_with_two_replicas(former: Former) -> Case {
    let cluster = Cluster::planned(Plan { proxies: false, replicas: true });
    for replica in 3..6 {
        cluster.server(replica).run::<()>(&[
            "CONFIG",
            "SET",
            "cluster-allow-replica-migration",
            "no",
        ]);
    }
    let (primary, second) = (cluster.server(0), cluster.server(4));
    second.run::<()>(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
    second.run::<()>(&["CLUSTER", "REPLICATE", &primary.run::<String>(&["CLUSTER", "MYID"])]);
    failover_of(cluster, former)
}

fn failover_of(cluster: Cluster, former: Former) -> Case {
    let (url, key) = (cluster.url(), cluster.key_at(0, "idle"));
    let title = format!("a cluster's failover, the former primary is {former:?}");
    Case::new(title, url, move || {
        end(cluster.server(0), former);
        wait_for_successor(&cluster);
    })
    .in_slot_of(&key)
}

fn cluster_failover_without_a_connection() -> Case {
    let cluster = Cluster::planned(Plan { proxies: false, replicas: true });
    let (url, key) = (cluster.url(), cluster.key_at(0, "idle"));
    Case::new(
        "a failover, the former primary has closed its connections and is frozen",
        url,
        move || {
            cluster.server(0).run::<()>(&["CLIENT", "KILL", "TYPE", "normal"]);
            // The clients look for a successor after that, but not for long.
            thread::sleep(ms(3_000));
            cluster.server(0).pause();
            wait_for_successor(&cluster);
        },
    )
    .in_slot_of(&key)
}

fn cluster_failover_after_a_failed_call() -> Case {
    let cluster = Cluster::planned(Plan { proxies: false, replicas: true });
    let (url, key) = (cluster.url(), cluster.key_at(0, "idle"));
    Case::with_failed_calls("a failover, after a failed call", url, move |fail_one_call_each| {
        let replica = cluster.server(3);
        replica.run::<()>(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
        cluster.server(0).kill();
        fail_one_call_each();
        // With Redis's defaults, a failover begins long after the clients have stopped looking for one.
        thread::sleep(ms(3_000));
        replica.run::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        wait_for_successor(&cluster);
    })
    .in_slot_of(&key)
}

/// Waits until all nodes that run know that the replica of the first primary has taken over.
fn wait_for_successor(cluster: &Cluster) {
    let successor = format!("{}@", cluster.address(3));
    eventually_blocking("every node knows the new primary", LONG, || {
        (1..6).all(|node| {
            let nodes: String = cluster.server(node).run(&["CLUSTER", "NODES"]);
            nodes.lines().any(|line| line.contains(&successor) && line.contains("master"))
        })
    });
}

pub(super) fn of_a_quorum() -> impl Iterator<Item = Case> {
    let dead_first_host = Former::ALL.map(|former| {
        let quorum = start("quorum");
        let url = quorum.url_by(&quorum.addresses());
        Case::new(format!("the first node is {former:?}"), url, move || {
            let StoreServer::Quorum(nodes) = &quorum else { unreachable!() };
            end(&nodes[0], former);
        })
    });

    let (old, new) = (start("quorum"), start("quorum"));
    let fronts: Vec<_> = old.addresses().into_iter().map(Proxy::blind).collect();
    let url = old.url_by(&addresses(&fronts));
    let moved = Case::new("the addresses lead to new servers", url, move || {
        let _keep = &old;
        for (front, node) in iter::zip(&fronts, new.addresses()) {
            front.lead_to(node);
            front.cut();
        }
    });
    let lagging = dropped("quorum").lagging().needs_retry_errors();
    of_any_store("quorum").chain(dead_first_host).chain([moved, lagging])
}

/// One cluster of three fails over, or two do, which leaves no majority unchanged.
pub(super) fn of_a_quorum_of_clusters() -> [Case; 2] {
    let [one, two] = [1, 2].map(|count| {
        let clusters =
            [0, 1, 2].map(|node| Cluster::planned(Plan { proxies: false, replicas: node < count }));
        let [first, others @ ..] = clusters.each_ref().map(Cluster::url);
        let key = clusters[0].key_at(0, "idle");
        Case::new(format!("a failover in {count} of the clusters"), first, move || {
            clusters[..count].iter().for_each(|cluster| cluster.server(0).kill());
            clusters[..count].iter().for_each(wait_for_successor);
        })
        .in_quorum_with(others)
        .in_slot_of(&key)
    });
    [one, two.needs_retry_errors()]
}

fn end(server: &RedisServer, former: Former) {
    match former {
        Former::Frozen => server.pause(),
        Former::Stopped => server.kill(),
    }
}
