//! The list of scenarios.
//!
//! A scenario starts servers and workers, causes a fault, and checks what is particular to it.
//! Afterwards, every worker must be served again, no key may have had two holders, and tokens must
//! have risen. The runner checks these three for each scenario.
//!
//! To write a scenario that is reliable on a busy machine:
//!
//! - Prove that the fault happened, with `assert!` or `until`. Judge the library with `Scene::check`.
//! - Wait for conditions. Sleep only to give a fault its length.
//! - Count a time limit from the measured length of the fault, and choose leases and timeouts that
//!   keep the passing and the failing duration many seconds apart.

use crate::scene::Scene;
use crate::servers::{Cluster, Etcd, Quorum, Redis, Sentinel, Zookeeper};

mod cluster;
mod connecting;
mod mariadb;
mod packet_loss;
mod partitions;
mod sentinel;
mod sentinel_silence;
mod sockets;
mod zookeeper;

pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&Scene),
}

/// The scenarios whose name contains one of `words`, or all if there are no words.
pub(crate) fn select(words: &[String]) -> Result<Vec<&'static Scenario>, String> {
    if let Some(word) = words.iter().find(|word| !ALL.iter().any(|it| it.name.contains(*word))) {
        return Err(format!("no scenario has {word:?} in its name: --list prints the names"));
    }
    let is_named = |scenario: &Scenario| words.iter().any(|word| scenario.name.contains(word));
    Ok(ALL.iter().filter(|scenario| words.is_empty() || is_named(scenario)).collect())
}

const fn scenario(name: &'static str, run: fn(&Scene)) -> Scenario {
    Scenario { name, run }
}

/// The long scenarios come first, so that no run ends with one of them running alone.
const ALL: &[Scenario] = &[
    scenario("sentinel_missed_failover", sentinel::failover_after_an_outage_is_followed),
    scenario("sentinel_short_cuts", sentinel::all_sentinels_are_watched_after_short_cuts),
    scenario("sentinel_stale", sentinel::stale_sentinel_leads_nobody_back),
    scenario("zookeeper_one_name", zookeeper::client_leaves_a_server_that_is_cut_off),
    scenario(
        "sentinel_isolated_primary",
        partitions::min_replicas_prevents_two_holders_under_sentinel,
    ),
    scenario(
        "cluster_isolated_primary",
        partitions::min_replicas_prevents_two_holders_in_a_cluster,
    ),
    scenario("sentinel_minority", sentinel_silence::isolated_holder_stops_before_the_failover),
    scenario("cluster_stale_primary", cluster::client_of_one_shard_finds_the_new_primary),
    scenario("redis_late_acquire", sockets::closed_sockets_block_no_key::<Redis>),
    scenario("sentinel_late_acquire", sockets::closed_sockets_block_no_key::<Sentinel>),
    scenario("cluster_late_acquire", sockets::closed_sockets_block_no_key::<Cluster>),
    scenario("redis_packet_loss", packet_loss::no_lock_is_lost::<Redis>),
    scenario("cluster_packet_loss", packet_loss::no_lock_is_lost::<Cluster>),
    scenario("etcd_packet_loss", packet_loss::no_lock_is_lost::<Etcd>),
    scenario("zookeeper_minority", partitions::minority_grants_nothing::<Zookeeper>),
    scenario("etcd_minority", partitions::minority_grants_nothing::<Etcd>),
    scenario("quorum_minority", partitions::minority_grants_nothing::<Quorum>),
    scenario("mariadb_refused_certificate", mariadb::refused_certificate_is_retried_slowly),
    scenario("mariadb_max_connect_errors", mariadb::highest_limit_prevents_the_block),
    scenario("cluster_silent_dials", cluster::waiters_poll_while_subscribing_hangs),
    scenario("sentinel_silent_sentinels", sentinel_silence::locks_go_on_without_sentinels),
    scenario("sentinel_silent_replicas", sentinel_silence::locks_go_on_without_replicas),
    scenario("sentinel_recreated_alone", sentinel::one_recreated_sentinel_confirms_the_primary),
    scenario("sentinel_recreated_majority", sentinel::recreated_majority_names_another_primary),
    scenario("redis_connection_limit", sockets::cut_leaves_no_dead_connections),
    scenario("redis_exit_during_cut", sockets::release_of_an_exited_job_arrives),
    scenario("redis_keepalive", sockets::unanswered_keepalive_is_repeated_soon),
    scenario("redis_dead_resolver", connecting::error_for_a_dead_resolver_names_wait),
    scenario("redis_long_connect", connecting::long_connect_logs_its_first_failure),
    scenario("redis_silent_tls", connecting::silent_host_is_not_blamed_on_tls),
];
