//! The usual rule `-@dangerous` forbids `INFO`, so its user has only indirect signs of a restart.

use distlock::LockClient;
use testkit::{Data, Proxy, RedisServer, patient, unique_key};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use super::{hold, overlaps};
use crate::common::{LONG, LockText, ms};

/// The holders hear of the restart half a second after their rival.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_stop_before_a_restarted_server_grants_their_locks() {
    let server = start(&[]);
    let proxy = Proxy::start(server.address());
    let holders = hold(&as_user(&proxy.url()), &[(); 8].map(|()| unique_key("restart"))).await;
    let rival = connect(&server.url()).await;
    proxy.stall();
    block_in_place(|| server.kill());
    meet_outage(&rival).await;

    block_in_place(|| server.restart(Data::Lost));

    let heal = async {
        sleep(ms(500)).await;
        proxy.heal();
    };
    assert_eq!(tokio::join!(overlaps(&rival, &holders), heal).0, 0);
}

/// Only the proxy restarts here, which looks like a server that has quickly got many connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_connection_causes_a_pause_although_the_ids_have_risen() {
    let server = start(&[]);
    let proxy = Proxy::start(server.address());
    let locks = connect(&proxy.url()).await;
    proxy.refuse();
    proxy.cut();
    meet_outage(&locks).await;

    proxy.heal();

    assert!(pauses(&locks).await);
}

/// A proxy accepts connections while its server is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outage_without_a_refusal_causes_a_pause_only_if_the_ids_have_fallen() {
    for has_restarted in [false, true] {
        let server = start(&[]);
        // Each command has a connection of its own.
        (0..50).for_each(|_| server.run::<()>(&["PING"]));
        let behind = Proxy::start(server.address());
        let proxy = Proxy::start(behind.address());
        let locks = connect(&proxy.url()).await;
        behind.refuse();
        proxy.cut();
        meet_outage(&locks).await;

        if has_restarted {
            block_in_place(|| server.restart(Data::Lost));
        }
        behind.heal();

        assert_eq!(pauses(&locks).await, has_restarted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn append_only_file_spares_the_pause_if_the_user_may_read_memory_stats() {
    for (rule, is_pausing) in [("+memory", false), ("-memory", true)] {
        let server = start(&[rule, "--appendonly", "yes"]);
        let locks = connect(&server.url()).await;
        block_in_place(|| server.kill());
        meet_outage(&locks).await;

        block_in_place(|| server.restart(Data::Kept));

        assert_eq!(pauses(&locks).await, is_pausing, "{rule}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_connections_cause_no_pause() {
    let server = start(&[]);
    let locks = connect(&server.url()).await;
    for _ in 0..3 {
        server.run::<()>(&["CLIENT", "KILL", "USER", "app"]);

        assert!(!pauses(&locks).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_client_pauses_only_if_it_has_seen_a_second_of_the_outage() {
    let server = start(&[]);
    block_in_place(|| server.kill());
    let [early, late] = [(); 2].map(|()| patient(as_user(&server.url())).build().unwrap());
    meet_outage(&early).await;
    sleep(ms(1_100)).await;
    meet_outage(&early).await;
    meet_outage(&late).await;

    block_in_place(|| server.restart(Data::Lost));

    assert_eq!(tokio::join!(pauses(&early), pauses(&late)), (true, false));
}

/// A permission that was granted by `ACL SETUSER` alone does not survive a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_that_loses_info_in_the_restart_pauses() {
    let server = start(&[]);
    server.run::<()>(&["ACL", "SETUSER", "app", "+info"]);
    let locks = connect(&server.url()).await;
    block_in_place(|| server.kill());
    meet_outage(&locks).await;

    block_in_place(|| server.restart(Data::Lost));

    assert!(pauses(&locks).await);
}

/// Starts a server with the user `app`. `arguments` may begin with further rules for that user.
fn start(arguments: &[&str]) -> RedisServer {
    let user = ["--user", "app", "on", ">secret", "~*", "&*", "+@all", "-@dangerous"];
    RedisServer::with_arguments(&[&user, arguments].concat())
}

fn as_user(url: &str) -> String {
    url.replace("//", "//app:secret@")
}

async fn connect(url: &str) -> LockClient {
    patient(as_user(url)).connect().await.unwrap()
}

/// The first call may only find that its connection has ended. The second one fails to connect.
async fn meet_outage(locks: &LockClient) {
    for _ in 0..2 {
        locks.on(&unique_key("down")).try_acquire().await.unwrap_err();
    }
}

/// Whether a call meets the pause before one is served. On a busy machine, connecting can use up a wait.
async fn pauses(locks: &LockClient) -> bool {
    let start = Instant::now();
    loop {
        match locks.on(&unique_key("short")).wait(ms(200)).run(async |_| ()).await {
            Ok(()) => return false,
            Err(error) if error.to_string().contains("just restarted") => return true,
            Err(error) => assert!(start.elapsed() < LONG, "{error}"),
        }
    }
}
