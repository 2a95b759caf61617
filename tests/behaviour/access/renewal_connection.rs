//! A lock that is granted can be renewed: also if the store takes no more connections, or is far
//! away.

use std::future::pending;
use std::thread;

use distlock::settings::LockClientBuilder;
use distlock::{LockClient, LockErrorKind, LockGuard};
use testkit::{
    Cluster, Plan, Proxy, RedisServer, SentinelSetup, StoreServer, eventually, patient, unique_key,
    wait_for_replication,
};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, SOON, begun, literal, ms};

macro_rules! on_each_store {
    ($($store:ident),*) => {$(
        mod $store {
            testkit::on_store! { $store:
                #[test]
                fn connect_opens_the_connection_for_renewals() {
                    super::connect_opens_the_connection_for_renewals(stringify!($store));
                }

                #[test]
                fn renewals_borrow_the_connection_of_a_caller() {
                    super::renewals_borrow_the_connection_of_a_caller(stringify!($store));
                }

                #[test]
                fn connect_timeout_bounds_each_round_trip() {
                    super::connect_timeout_bounds_each_round_trip(stringify!($store));
                }
            }
        }
    )*};
}

// Not ZooKeeper: callers and renewals share one session there, which one round trip opens.
on_each_store!(redis, quorum, postgres, mysql, etcd);

/// The caller's runtime is not polled during the hold, so its connection is of no use.
fn connect_opens_the_connection_for_renewals(store: &str) {
    let (scene, runtime) = (Scene::start(store), runtime());
    let locks = runtime.block_on(scene.builder().wait(LONG).connect()).unwrap();
    scene.proxies.iter().for_each(Proxy::refuse);

    let guard = runtime.block_on(acquire(&locks));
    thread::sleep(PAST_ONE_LEASE);

    assert!(!guard.is_lost());
}

fn renewals_borrow_the_connection_of_a_caller(store: &str) {
    let scene = Scene::start(store);
    let refuse = || scene.proxies.iter().for_each(Proxy::refuse);
    runtime().block_on(is_renewed_after(scene.builder(), &unique_key("borrows"), refuse));
}

fn connect_timeout_bounds_each_round_trip(store: &str) {
    let scene = Scene::start(store);
    runtime().block_on(connects_from_afar(scene.builder(), &scene.proxies));
}

#[tokio::test]
async fn full_server_renews_on_the_connection_of_a_caller() {
    let server = RedisServer::start();
    is_renewed_after(patient(server.url()), "full", || take_no_more_clients(&server)).await;
}

#[tokio::test]
async fn full_server_renews_a_redisson_lock_on_the_connection_of_a_caller() {
    let server = RedisServer::start();
    let builder = patient(format!("redisson+{}", server.url()));
    is_renewed_after(builder, "full", || take_no_more_clients(&server)).await;
}

#[tokio::test]
async fn full_primary_with_replicas_renews_on_the_connection_of_a_caller() {
    let primary = RedisServer::with_arguments(&["--repl-diskless-sync-delay", "0"]);
    let port = primary.port().to_string();
    let replica = RedisServer::with_arguments(&["--replicaof", "127.0.0.1", &port]);
    wait_for_replication(&primary, &replica, None);
    let builder = patient(primary.url()).min_replicas(1);
    is_renewed_after(builder, "full", || take_no_more_clients(&primary)).await;
}

#[tokio::test]
async fn full_master_of_sentinels_renews_on_the_connection_of_a_caller() {
    let setup = SentinelSetup::start();
    let fill = || take_no_more_clients(setup.wait_for_master(None));
    is_renewed_after(patient(setup.url()), "full", fill).await;
}

#[tokio::test]
async fn full_cluster_renews_on_the_connection_of_a_caller() {
    let cluster = Cluster::start();
    let key = cluster.key_at(1, "full");
    let fill = || cluster.primaries().iter().for_each(take_no_more_clients);
    is_renewed_after(patient(cluster.url()), &key, fill).await;
}

#[test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
fn postgres_renews_through_the_pooler_while_the_direct_host_is_down() {
    let scene = Scene::start("postgres");
    for fault in [Proxy::refuse, Proxy::blackhole] {
        let direct = Proxy::blind(scene.server.addresses()[0]);
        fault(&direct);
        let url = format!("{}?direct={}", scene.url(), direct.address());
        runtime().block_on(async {
            let locks = patient(&url).connect_timeout(ms(2_000)).wait(LONG).connect().await;
            keeps_its_lock(acquire(&locks.unwrap()).await).await;
        });
    }
}

/// Of three runtimes that connected, one is not polled any more, and one has ended.
#[test]
fn renewals_find_the_caller_whose_connection_works() {
    let scene = Scene::start("redis");
    let locks = scene.builder().build().unwrap();
    let [idle, working, ended] = [(); 3].map(|()| runtime());
    for runtime in [&idle, &working, &ended] {
        runtime.block_on(locks.holder(literal("connects"))).unwrap();
    }
    drop(ended);
    scene.proxies[0].refuse();

    working.block_on(async { keeps_its_lock(acquire(&locks).await).await });
}

#[tokio::test]
async fn defaults_keep_a_lock_over_a_round_trip_of_600_ms() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.delay_replies(ms(600));

    let locks = LockClient::connect(&proxy.url()).await.unwrap();

    locks.on("far").run(|_| sleep(ms(12_000))).await.unwrap();
}

#[tokio::test]
async fn connect_timeout_bounds_each_round_trip_to_a_cluster() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    connects_from_afar(patient(cluster.url()), (0..3).map(|node| cluster.proxy(node))).await;
}

#[tokio::test]
async fn connect_timeout_bounds_each_round_trip_to_a_sentinel() {
    let setup = SentinelSetup::start();
    let hosts = setup.hosts();
    let proxy = Proxy::blind(hosts.split(',').next().unwrap().parse().unwrap());
    let url = setup.url().replace(&hosts, &proxy.address().to_string());
    connects_from_afar(patient(&url), [&proxy]).await;
}

#[tokio::test]
async fn lost_names_the_last_reason_why_a_renewal_failed() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    let call = begun(locks.on("lost").lease(2 * RENEWED), |_| pending()).await;
    let scripts = || proxy.requests().iter().filter(|it| it.contains(" lost ")).count();

    proxy.answer_all("EVALSHA", "-ERR an earlier reason");
    let before = scripts();
    eventually("a renewal is refused", SOON, async || scripts() > before + 1).await;
    proxy.refuse();
    proxy.cut();

    let error = call.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false });
    let text = error.to_string();
    assert!(text.contains("connection refused") && !text.contains("earlier"), "{text}");
}

/// A store with a proxy in front of each of its servers.
pub(crate) struct Scene {
    server: StoreServer,
    pub(crate) proxies: Vec<Proxy>,
}

impl Scene {
    pub(crate) fn start(store: &str) -> Self {
        let server = StoreServer::start(store).unwrap();
        let locks = patient(server.url_by(&server.addresses())).build().unwrap();
        runtime().block_on(locks.migrate()).unwrap();
        Self { proxies: server.addresses().into_iter().map(Proxy::blind).collect(), server }
    }

    pub(crate) fn url(&self) -> String {
        self.server.url_by(&self.proxies.iter().map(Proxy::address).collect::<Vec<_>>())
    }

    pub(crate) fn builder(&self) -> LockClientBuilder {
        patient(self.url())
    }

    /// A builder for a `LockClient` that bypasses the proxies.
    pub(crate) fn direct(&self) -> LockClientBuilder {
        patient(self.server.url_by(&self.server.addresses()))
    }
}

/// Opens a caller's connection and no other, lets `refuse` keep new ones out, and holds `key`.
async fn is_renewed_after(builder: LockClientBuilder, key: &str, refuse: impl FnOnce()) {
    let locks = builder.wait(LONG).build().unwrap();
    locks.holder(literal(key)).await.unwrap();
    refuse();

    keeps_its_lock(locks.on(key).lease(RENEWED).acquire().await.unwrap()).await;
}

/// One round trip fits into the timeout; two do not.
async fn connects_from_afar(builder: LockClientBuilder, proxies: impl IntoIterator<Item = &Proxy>) {
    proxies.into_iter().for_each(|proxy| proxy.delay_replies(ms(1_600)));
    let locks = builder.connect_timeout(ms(3_000)).build().unwrap();

    assert!(locks.holder(literal("far")).await.unwrap().is_none());
}

async fn acquire(locks: &LockClient) -> LockGuard {
    locks.on(&unique_key("renewed")).lease(RENEWED).wait(LONG).acquire().await.unwrap()
}

async fn keeps_its_lock(guard: LockGuard) {
    assert!(timeout(PAST_ONE_LEASE, guard.lost()).await.is_err(), "lost");
    guard.release().await.unwrap();
}

fn take_no_more_clients(server: &RedisServer) {
    server.run::<()>(&["CONFIG", "SET", "maxclients", "1"]);
}

pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
