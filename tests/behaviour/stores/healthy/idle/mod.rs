//! An idle `LockClient`'s call succeeds whenever a new one's would, at the same moment and with the same URL.
//!
//! Each test has several [cases](Case), whose clients idle concurrently while their servers change. Each
//! client then makes one try-lock, beside a new client that does the same. The stores in memory and in
//! files have no connections, so nothing can change behind their clients.

mod case;
mod changes;
mod clients;
mod redis;
mod replicated;

use testkit::StoreServer;

use self::case::{Case, sweep};
use self::changes::{Former, behind_one_address, of_any_store};
use self::redis::{
    cluster_failover, of_a_cluster, of_a_quorum, of_a_quorum_of_clusters, of_one_server,
    of_sentinels, with_min_replicas,
};
use self::replicated::{of_an_ensemble, of_an_etcd_cluster, of_pgbouncer, of_two_postgres_hosts};
use crate::common::{LONG, ms};

/// Makes a test for each list of cases.
macro_rules! idle {
    ($($name:ident: $cases:expr,)+) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs an idle machine: .ci/run all_servers"]
        async fn $name() {
            sweep($cases).await;
        }
    )+};
}

idle! {
    calls_succeed_on_redis: of_one_server(),
    calls_succeed_on_redis_with_min_replicas: with_min_replicas(),
    calls_succeed_on_redis_with_sentinels: of_sentinels(),
    calls_succeed_on_a_redis_cluster: of_a_cluster(),
    calls_succeed_on_a_redis_quorum: of_a_quorum(),
    calls_succeed_on_a_quorum_of_redis_clusters: of_a_quorum_of_clusters(),
    calls_succeed_in_the_format_of_redisson: of_one_server().map(Case::redisson),
    calls_succeed_in_the_format_of_redisson_with_sentinels: of_sentinels().map(Case::redisson),
    calls_succeed_in_the_format_of_redisson_in_a_cluster: of_a_cluster().map(Case::redisson),
    calls_succeed_on_postgres: of_a_database("postgres").chain(of_two_postgres_hosts()),
    calls_succeed_on_postgres_behind_pgbouncer: of_pgbouncer(),
    calls_succeed_on_mysql: of_a_database("mysql"),
    calls_succeed_on_etcd: of_any_store("etcd").chain(of_an_etcd_cluster().await),
    calls_succeed_on_zookeeper: of_any_store("zookeeper").chain(of_an_ensemble()),
}

/// The one change that runs with the slow tests. It has long timeouts, for busy machines. Redisson's format
/// and `leave_free` each wrap the cluster's channel, and must pass on the search for a successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn try_lock_finds_the_successor_of_a_stopped_primary_in_a_redis_cluster() {
    let failover = || cluster_failover(Former::Stopped).patient();
    let leaving_free = failover()
        .with(|builder| builder.connect_timeout(LONG).response_timeout(LONG).leave_free(ms(1)));

    sweep([failover(), failover().redisson(), leaving_free]).await;
}

fn of_a_database(name: &'static str) -> impl Iterator<Item = Case> {
    let make_read_only = |server: &StoreServer| {
        let url = server.url_by(&server.addresses());
        if let StoreServer::Mysql(..) = server {
            testkit::mysql_query(&url, "SET GLOBAL read_only = 1");
        } else {
            testkit::postgres_query(&url, "ALTER SYSTEM SET default_transaction_read_only = on");
            testkit::postgres_query(&url, "SELECT pg_reload_conf()");
        }
    };
    of_any_store(name).chain(behind_one_address(name, make_read_only))
}
