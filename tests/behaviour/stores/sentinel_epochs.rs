//! Real sentinels that are stale, have lost their state, or disagree on the primary's address.

use std::time::Duration;

use distlock::LockClient;
use testkit::{
    Proxy, RedisServer, SentinelOptions, SentinelSetup, eventually, free_port, patient, unique_key,
};
use tokio::task::block_in_place;

use crate::common::{LONG, LockText, ms};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn releases_succeed_after_all_pods_have_restarted_with_another_primary() {
    let setup = block_in_place(start_setup);
    let locks = client(&setup.url());
    let second = block_in_place(|| fail_over(&setup));
    locks_on(&locks, second).await;

    block_in_place(|| setup.recreate_sentinels(0));

    locks_on(&locks, &setup.servers()[0]).await;
    releases_succeed(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn failover_is_followed_although_the_sentinels_lost_their_state_unseen() {
    let setup = block_in_place(start_setup);
    let links = links_to(setup.sentinels());
    let locks = client(&url(&links));
    let second = block_in_place(|| fail_over(&setup));
    locks_on(&locks, second).await;

    for link in &links {
        link.refuse();
        link.cut();
    }
    let index = setup.servers().iter().position(|it| it.port() == second.port()).unwrap();
    block_in_place(|| setup.recreate_sentinels(index));
    prevent_demotion(second);
    // This failover has epoch 1, like the first.
    let third = block_in_place(|| fail_over(&setup));
    links.iter().for_each(Proxy::heal);

    locks_on(&locks, third).await;
    assert!(second.run::<String>(&["INFO", "replication"]).contains("role:master"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_sentinel_is_ignored_after_a_reconnection_through_a_restarted_one() {
    let [former, current] = [(); 2].map(|()| RedisServer::start());
    let sentinels =
        [(&current, 2), (&current, 2), (&former, 1)].map(|(it, epoch)| sentinel(it, epoch));
    let [restarted, down, _stale] = &sentinels;
    let links = links_to(&sentinels);
    links[2].refuse();
    let locks = client(&url(&links));
    let _other_holder = client(&current.url()).on("stock").acquire().await.unwrap();
    locks_on(&locks, &current).await;
    // For five seconds after its first answer, a client ignores every older epoch.
    tokio::time::sleep(Duration::from_secs(5)).await;
    down.kill();
    restarted.recreate_sentinel(&configuration("127.0.0.1", &current, 0));
    disconnect_clients(&current);
    // A try-lock, because a call that waits could be served by the background thread's connection.
    eventually("the callers' connection is open again", FAILOVER, async || {
        matches!(locks.on("stock").try_acquire().await, Ok(None))
    })
    .await;

    links[2].heal();
    polled(&links[2]).await;

    let second_holder = locks.on("stock").try_acquire().await.unwrap();
    assert!(second_holder.is_none(), "the former primary has granted a held lock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn reconnection_through_a_lone_name_ignores_a_sentinel_that_missed_the_failover() {
    let setup = block_in_place(start_setup);
    let former = &setup.servers()[0];
    // This user cannot subscribe, so its sentinel never hears from the others.
    former.run::<()>(&["ACL", "SETUSER", "cut_off", "on", ">password", "+ping"]);
    let login = "sentinel auth-user orders cut_off\nsentinel auth-pass orders password\n";
    let stale =
        RedisServer::sentinel(free_port(), &(configuration("127.0.0.1", former, 0) + login), &[]);
    let name = links_to(&setup.sentinels()[..1]);
    let locks = client(&url(&name));
    locks_on(&locks, former).await;
    polled(&name[0]).await;
    name[0].lead_to(stale.address());
    prevent_demotion(former);

    block_in_place(|| setup.order_failover());

    // Calls go on throughout, so that the reconnection follows the failover immediately.
    let replicas = &setup.servers()[1..];
    eventually("locks are taken on the new primary", FAILOVER, async || {
        is_locked_on_any(&locks, replicas).await
    })
    .await;
    let (_, port): (String, u16) = stale.run(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "orders"]);
    assert_eq!(port, former.port(), "the sentinel is still stale");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_may_spell_the_primary_by_name_and_by_ip_while_the_third_is_down() {
    let primary = RedisServer::start();
    let sentinels = ["localhost", "127.0.0.1", "127.0.0.1"]
        .map(|host| RedisServer::sentinel(free_port(), &configuration(host, &primary, 1), &[]));
    let (host, _): (String, u16) =
        sentinels[0].run(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "orders"]);
    assert_eq!(host, "localhost");
    let links = links_to(&sentinels);
    let locks = client(&url(&links));
    sentinels[2].kill();

    // Whichever spelling the client knows, only the other one answers at one of these reconnections.
    for silent in &links[..2] {
        locks_on(&locks, &primary).await;
        silent.refuse();
        disconnect_clients(&primary);
        locks_on(&locks, &primary).await;
        silent.heal();
    }

    polled(&links[0]).await;
    polled(&links[1]).await;
    locks_on(&locks, &primary).await;
    releases_succeed(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_is_found_at_a_new_address_with_one_sentinel_up() {
    let [before, after] = [(); 2].map(|()| RedisServer::start());
    let sentinels = [(); 3].map(|()| sentinel(&before, 1));
    let links = links_to(&sentinels);
    let locks = client(&url(&links));
    locks_on(&locks, &before).await;

    sentinels.iter().chain([&before]).for_each(RedisServer::kill);
    sentinels[0].recreate_sentinel(&configuration("127.0.0.1", &after, 1));

    locks_on(&locks, &after).await;
    releases_succeed(&locks).await;
}

/// No failover has happened, and one sentinel has started without reaching the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stray_sentinel_is_outvoted_in_whichever_order_the_answers_arrive() {
    let [primary, stray] = [(); 2].map(|()| RedisServer::start());
    let sentinels = [&primary, &primary, &stray].map(|it| sentinel(it, 0));
    let _holder = client(&primary.url()).on("stock").acquire().await.unwrap();

    for order in [[0, 1, 2], [0, 2, 1], [2, 0, 1]] {
        let links = links_to(&sentinels);
        for (place, index) in (0..).zip(order) {
            links[index].delay_next_reply("SENTINEL MASTER", ms(200) * place);
        }
        let locks = patient(url(&links)).connect_timeout(LONG).build().unwrap();

        let second_holder = locks.on("stock").try_acquire().await.unwrap();

        assert!(second_holder.is_none(), "the stray server has granted a held lock: {order:?}");
    }
}

/// Starts sentinels that fail over only when they are ordered to, however busy the machine is.
fn start_setup() -> SentinelSetup {
    SentinelSetup::with(SentinelOptions { down_after: 2 * FAILOVER, ..SentinelOptions::default() })
}

fn client(url: &str) -> LockClient {
    patient(url).lease(LONG).build().unwrap()
}

/// The client's connections to `sentinels` go through these, so that a test can cut and watch them.
fn links_to(sentinels: &[RedisServer]) -> Vec<Proxy> {
    sentinels.iter().map(|it| Proxy::start(it.address())).collect()
}

fn url(links: &[Proxy]) -> String {
    let hosts: Vec<_> = links.iter().map(|it| it.address().to_string()).collect();
    format!("redis-sentinel://{}/orders", hosts.join(","))
}

/// Starts a sentinel from the file that it would have saved after the failover `epoch` to `primary`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_sentinels_that_spell_the_primary_differently_cause_no_pause() {
    let primary = RedisServer::start();
    let sentinels = ["127.0.0.1", "localhost", "localhost"]
        .map(|host| RedisServer::sentinel(free_port(), &configuration(host, &primary, 1), &[]));
    let links = links_to(&sentinels);
    links[1..].iter().for_each(|link| link.delay_replies(ms(150)));
    // With the default timeout, it connects before the distant sentinels have answered.
    let locks = patient(url(&links)).connect_timeout(ms(1_000)).lease(LONG).build().unwrap();
    let _held = locks.on("held").wait(LONG).acquire().await.unwrap();

    // Shorter than a pause. The calls go on beyond the time in which a new epoch is trusted.
    for _ in 0..40 {
        locks.on(&unique_key("short")).wait(ms(1_500)).run(async |_| ()).await.unwrap();
        tokio::time::sleep(ms(200)).await;
    }
}

fn sentinel(primary: &RedisServer, epoch: u64) -> RedisServer {
    RedisServer::sentinel(free_port(), &configuration("127.0.0.1", primary, epoch), &[])
}

fn configuration(host: &str, primary: &RedisServer, epoch: u64) -> String {
    format!(
        "sentinel resolve-hostnames yes\nsentinel announce-hostnames yes\n\
         sentinel monitor orders {host} {} 2\nsentinel config-epoch orders {epoch}\n",
        primary.port()
    )
}

/// Returns the new primary.
fn fail_over(setup: &SentinelSetup) -> &RedisServer {
    setup.wait_for_master(Some(setup.order_failover()))
}

/// Keeps `primary` serving after a failover, as if it were cut off from the sentinels.
fn prevent_demotion(primary: &RedisServer) {
    primary.run::<()>(&[
        "ACL",
        "SETUSER",
        "default",
        "-replicaof",
        "-slaveof",
        "-client",
        "-config",
    ]);
}

fn disconnect_clients(server: &RedisServer) {
    server.run::<()>(&["CLIENT", "KILL", "TYPE", "normal"]);
}

/// Waits until the client has processed a fresh answer of the sentinel behind `link`.
async fn polled(link: &Proxy) {
    let asked = || link.requests().iter().filter(|it| it.contains("SENTINEL MASTER")).count();
    let before = asked();
    // The client asks again only after it has processed the previous answer.
    eventually("the sentinel is asked twice", FAILOVER, async || asked() >= before + 2).await;
}

/// Waits until `locks` takes its locks on `server`.
async fn locks_on(locks: &LockClient, server: &RedisServer) {
    let what = format!("locks are taken at port {}", server.port());
    eventually(&what, FAILOVER, async || {
        is_locked_on_any(locks, std::slice::from_ref(server)).await
    })
    .await;
}

/// Takes a lock, and returns whether one of `servers` has granted it.
async fn is_locked_on_any(locks: &LockClient, servers: &[RedisServer]) -> bool {
    // Ask first, because a replica could copy the key and then be promoted. These questions can fail,
    // since a sentinel closes the connections of each server that it reconfigures.
    let is_primary = |server: &&RedisServer| {
        server
            .try_run::<String>(&["INFO", "replication"])
            .is_ok_and(|it| it.contains("role:master"))
    };
    let primaries: Vec<_> = servers.iter().filter(is_primary).collect();
    let key = unique_key("probe");
    let Ok(_guard) = locks.on(&key).acquire().await else { return false };
    primaries.iter().any(|server| matches!(server.try_run(&["EXISTS", &key]), Ok(true)))
}

async fn releases_succeed(locks: &LockClient) {
    let before = locks.stats().failed_releases;
    for _ in 0..20 {
        locks.on(&unique_key("released")).acquire().await.unwrap().release().await.unwrap();
    }
    let failed = locks.stats().failed_releases - before;
    // One release from before the last change of primary may fail only now.
    assert!(failed <= 1, "{failed} of 20 releases have failed");
}

/// The timeout for the effects of a failover, with slack for a busy machine.
const FAILOVER: Duration = Duration::from_secs(30);
