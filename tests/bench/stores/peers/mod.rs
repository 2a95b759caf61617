//! Compares distlock with its *peers*: the locks that a user would otherwise take on the same store.
//!
//! All locks on a store share its server, which is 1 ms away and flushes in 1 ms.

use std::sync::Arc;

use futures_util::future::join_all;

use self::load::{INSTANCES, Load};
use self::locks::{Instance, Kind};
use self::server::Server;
use crate::statistics::median;

pub(crate) mod flush;
mod load;
mod locks;
mod server;

/// The words that select stores and loads.
pub(crate) fn names() -> Vec<&'static str> {
    STORES.iter().map(|(store, _)| *store).chain(Load::ALL.map(Load::name)).collect()
}

/// Prints a row for each store, figure and peer, as soon as it is measured.
pub(crate) async fn compare(wanted: &[String]) {
    let stores = select(&STORES, |(store, _)| store, wanted);
    let loads = select(&Load::ALL, Load::name, wanted);
    println!("| store | load | figure | peer | distlock's | the peer's | ratio |");
    println!("|---|---|---|---|---:|---:|---:|");
    for (at, &(store, peers)) in stores.iter().enumerate() {
        eprintln!("starting and warming up {store} ({} of {})", at + 1, stores.len());
        let server = Server::start(store).await;
        let mut fleets = Vec::new();
        for &kind in [Kind::Distlock].iter().chain(peers) {
            let connect = async |_| Arc::new(Instance::connect(kind, &server).await);
            let fleet = join_all((0..INSTANCES).map(connect)).await;
            load::warm_up(&fleet, server.warm_up_time()).await;
            fleets.push(fleet);
        }
        for &load in &loads {
            eprintln!("measuring {store}: {}", load.name());
            print_rows(store, load, peers, &measure(load, &fleets).await);
        }
    }
}

/// The items that `wanted` names, or all if it names none of them.
fn select<T: Copy>(all: &[T], name: fn(T) -> &'static str, wanted: &[String]) -> Vec<T> {
    let is_named = |item: &T| wanted.iter().any(|word| word == name(*item));
    let named: Vec<_> = all.iter().copied().filter(is_named).collect();
    if named.is_empty() { all.to_vec() } else { named }
}

/// Returns the median of each figure, for each fleet. The fleets take turns, so that a busy moment of
/// the machine hits all of them.
async fn measure(load: Load, fleets: &[Vec<Arc<Instance>>]) -> Vec<Vec<f64>> {
    let mut samples = vec![vec![Vec::new(); load.figures().len()]; fleets.len()];
    for _ in 0..load.rounds() {
        for (fleet, samples) in fleets.iter().zip(&mut samples) {
            for (samples, figure) in samples.iter_mut().zip(load.run(fleet).await) {
                samples.push(figure);
            }
        }
    }
    samples.iter().map(|fleet| fleet.iter().map(|figure| median(figure)).collect()).collect()
}

/// `figures` has those of distlock, and then those of each peer.
fn print_rows(store: &str, load: Load, peers: &[Kind], figures: &[Vec<f64>]) {
    for (at, figure) in load.figures().iter().enumerate() {
        for (peer, theirs) in peers.iter().zip(&figures[1..]) {
            let (load, peer, ours, theirs) = (load.name(), peer.name(), figures[0][at], theirs[at]);
            let ratio = ours / theirs;
            println!(
                "| {store} | {load} | {figure} | {peer} | {ours:.2} | {theirs:.2} | {ratio:.2} |"
            );
        }
    }
}

/// Each store with its peers. A pooler in transaction mode cannot keep a session's advisory lock.
const STORES: [(&str, &[Kind]); 7] = [
    ("redis-no-notifications", &[Kind::Rslock]),
    ("quorum", &[Kind::Rslock]),
    ("postgres", &[Kind::PostgresRow, Kind::AdvisoryLock, Kind::CustomStore]),
    ("pgbouncer", &[Kind::PostgresRow]),
    ("mysql", &[Kind::MysqlRow, Kind::GetLock]),
    ("etcd", &[Kind::EtcdService]),
    ("zookeeper", &[Kind::ZookeeperClient]),
];
