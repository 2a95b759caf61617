//! One server restarts.

use std::sync::atomic::{AtomicU64, Ordering};

use distlock::{LockClient, LockErrorKind, distributed_lock};
use futures_util::future::join_all;
use testkit::{Data, Imitation, Proxy, RedisServer, eventually, patient, unique_key};
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::{hold, overlaps};
use crate::common::{LONG, LockText, RENEWED, SOON, literal, ms};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_stops_before_a_restarted_server_grants_its_lock() {
    for scheme in ["", "redisson+"] {
        assert_eq!(overlaps_after_losing_data(&RedisServer::start(), scheme).await, 0, "{scheme}");
    }
}

/// As in a container without a volume.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_stops_first_if_the_append_only_file_is_lost_too() {
    assert_eq!(overlaps_after_losing_data(&RedisServer::durable(), "").await, 0);
}

/// The holder hears of the restart half a second after its rival.
async fn overlaps_after_losing_data(server: &RedisServer, scheme: &str) -> usize {
    let proxy = Proxy::start(server.address());
    let holders = hold(&format!("{scheme}{}", proxy.url()), &[unique_key("restart")]).await;
    let rival = patient(format!("{scheme}{}", server.url())).connect().await.unwrap();
    proxy.stall();
    block_in_place(|| server.restart(Data::Lost));
    let heal = async {
        sleep(ms(500)).await;
        proxy.heal();
    };
    tokio::join!(overlaps(&rival, &holders), heal).0
}

/// As in a rolling update. No attempt to connect fails, and the holder hears of the move half a second
/// after its rival.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_stops_first_if_the_address_moves_to_an_empty_server() {
    assert_eq!(overlaps_after_a_move_to(&RedisServer::start()).await, 0);
}

/// Such a server looks as if it had loaded the former one's file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_stops_first_if_the_empty_server_has_an_append_only_file_of_its_own() {
    let switched_on = RedisServer::start();
    switched_on.run::<()>(&["CONFIG", "SET", "appendonly", "yes"]);
    let (rewritten, restarted) = (RedisServer::durable(), RedisServer::durable());
    rewritten.run::<()>(&["BGREWRITEAOF"]);
    block_in_place(|| restarted.restart(Data::Kept));

    let overlaps = join_all([&switched_on, &rewritten, &restarted].map(overlaps_after_a_move_to));

    assert_eq!(overlaps.await, [0; 3]);
}

async fn overlaps_after_a_move_to(successor: &RedisServer) -> usize {
    let former = RedisServer::start();
    let [far, near] = [(); 2].map(|()| Proxy::start(former.address()));
    let holders = hold(&far.url(), &[unique_key("moved")]).await;
    let rival = patient(near.url()).connect().await.unwrap();
    has_run_for_five_seconds(successor).await;
    rival.on("before").wait(LONG).run(async |_| ()).await.unwrap();

    for path in [&far, &near] {
        path.lead_to(successor.address());
    }
    near.cut();
    let cut = async {
        sleep(ms(500)).await;
        far.cut();
    };

    tokio::join!(overlaps(&rival, &holders), cut).0
}

/// Such a client takes the server for a proxy that hangs up on `HELLO`, and does not ask for its identity.
#[tokio::test]
async fn client_whose_first_two_handshakes_were_cut_pauses_after_a_restart() {
    let server = RedisServer::start();
    let path = Proxy::start(server.address());
    (0..2).for_each(|_| path.cut_at_next_request("HELLO"));
    let locks = patient(path.url()).build().unwrap();
    assert_eq!(locks.holder(literal("before")).await.unwrap(), None);

    server.kill();
    assert!(locks.holder(literal("down")).await.is_err());
    server.restart(Data::Lost);

    let error = locks.on("short").wait(ms(1_500)).acquire().await.unwrap_err();
    assert!(error.to_string().contains("just restarted"), "{error}");
}

/// No attempt to connect fails in the move, so only the server's identity shows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_stops_first_after_a_move_even_if_its_rival_once_had_two_handshakes_cut() {
    let former = RedisServer::start();
    let [far, near] = [(); 2].map(|()| Proxy::start(former.address()));
    let holders = hold(&far.url(), &[unique_key("moved")]).await;
    // Looking at a key takes only one connection, so that both cuts hit the same attempt.
    let rival = patient(near.url()).build().unwrap();
    for cuts in [&[][..], &["HELLO 3", "HELLO 2"], &[]] {
        cuts.iter().for_each(|command| near.cut_at_next_request(command));
        let before = near.connections();
        near.cut();
        eventually("the rival is served on a new connection", LONG, async || {
            rival.holder(literal("before")).await.is_ok()
                && near.connections() > before + cuts.len()
        })
        .await;
    }
    assert!(near.requests().iter().any(|request| request == "HELLO 2"));
    let successor = block_in_place(RedisServer::start);

    for path in [&far, &near] {
        path.lead_to(successor.address());
    }
    near.cut();
    let cut = async {
        sleep(ms(500)).await;
        far.cut();
    };

    assert_eq!(tokio::join!(overlaps(&rival, &holders), cut).0, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_was_idle_while_its_address_moved_is_served_immediately() {
    let former = RedisServer::start();
    let address = Proxy::start(former.address());
    let idle = patient(address.url()).build().unwrap();
    idle.on("before").run(async |_| ()).await.unwrap();
    let successor = RedisServer::start();
    address.lead_to(successor.address());
    address.cut();

    has_run_for_five_seconds(&successor).await;

    assert_serves_a_short_wait(&idle).await;
}

async fn has_run_for_five_seconds(server: &RedisServer) {
    eventually("the server's start is long ago", LONG, async || {
        let info: String = server.run(&["INFO", "server"]);
        !(0..5).any(|seconds| info.contains(&format!("uptime_in_seconds:{seconds}\r")))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_that_starts_during_the_outage_lets_the_holder_stop_first() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let holders = hold(&proxy.url(), &[unique_key("restart")]).await;
    proxy.stall();
    block_in_place(|| server.kill());
    let rival = patient(server.url()).build().unwrap();
    rival.on("down").wait(ms(1_500)).acquire().await.unwrap_err();

    block_in_place(|| server.restart(Data::Lost));

    let heal = async {
        sleep(ms(500)).await;
        proxy.heal();
    };
    assert_eq!(tokio::join!(overlaps(&rival, &holders), heal).0, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_that_has_failed_only_once_at_its_start_is_served_immediately_later() {
    let server = RedisServer::start();
    block_in_place(|| server.kill());
    let locks = patient(server.url()).build().unwrap();
    assert!(locks.on("down").try_acquire().await.is_err());
    block_in_place(|| server.restart(Data::Lost));
    // Idle time is no outage.
    sleep(ms(1_100)).await;

    locks.on("short").wait(ms(800)).run(async |_| ()).await.unwrap();
}

/// Dragonfly has no `run_id`, and Garnet's `master_replid` is all zeros.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_with_only_one_of_its_two_ids_pauses_after_a_restart() {
    let as_dragonfly: fn(&str) -> String = |frame| frame.replace("run_id:", "own_id:");
    let as_garnet = |frame: &str| match frame.split_once("master_replid:") {
        Some((before, id)) => format!("{before}master_replid:{:040}{}", 0, &id[40..]),
        None => frame.to_owned(),
    };
    for imitate in [as_dragonfly, as_garnet] {
        let server = RedisServer::start();
        let path = Proxy::start(server.address());
        let endpoint = Imitation::of_replies(path.address(), move |frame| imitate(&frame));
        let locks = patient(endpoint.url()).connect().await.unwrap();

        assert!(pauses_after(&locks, &server, || server.restart(Data::Lost)).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn append_only_file_is_not_trusted_on_a_promoted_replica_or_with_io_threads() {
    for (usual, risky) in [
        ("second_repl_offset:-1", "second_repl_offset:77"),
        ("io_threads_active:0", "io_threads_active:1"),
    ] {
        let server = RedisServer::durable();
        let path = Proxy::start(server.address());
        let endpoint = Imitation::of_replies(path.address(), move |it| it.replace(usual, risky));
        let locks = patient(endpoint.url()).connect().await.unwrap();

        assert!(pauses_after(&locks, &server, || server.restart(Data::Kept)).await, "{risky}");
    }
}

/// The manual states this limit. The second start finds the file that the first has made.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_starts_in_a_row_after_a_lost_file_cause_no_pause() {
    let server = RedisServer::durable();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).connect().await.unwrap();
    let unseen_start = || {
        proxy.refuse();
        server.restart(Data::Lost);
        server.restart(Data::Kept);
        proxy.heal();
    };

    assert!(!pauses_after(&locks, &server, unseen_start).await);
}

/// Whether `locks` refuses a short wait because of a pause, after an outage that `restart` ends.
async fn pauses_after(locks: &LockClient, server: &RedisServer, restart: impl FnOnce()) -> bool {
    block_in_place(|| server.kill());
    assert!(locks.on("down").try_acquire().await.is_err());
    block_in_place(restart);
    let outcome = locks.on("short").wait(ms(1_500)).acquire().await;
    outcome.inspect_err(|it| assert!(it.to_string().contains("just restarted"), "{it}")).is_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_lock_returns_while_the_server_still_crashes_again_and_again() {
    let server = RedisServer::start();
    let locks = patient(server.url()).connect().await.unwrap();
    block_in_place(|| server.restart(Data::Lost));
    // It may also meet an outage, and fail sooner.
    let call = tokio::spawn(locks.on("daily").retry_errors(ms(5_000)).try_acquire());

    for _ in 0..20 {
        sleep(ms(600)).await;
        if call.is_finished() {
            return;
        }
        block_in_place(|| server.restart(Data::Lost));
    }
    panic!("the call still waits");
}

/// A pause of two seconds would fail these calls.
async fn assert_serves_a_short_wait(locks: &LockClient) {
    let call = locks.on(&unique_key("short")).wait(ms(1_500)).run(async |_| ());
    call.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_has_loaded_its_append_only_file_grants_immediately() {
    let server = RedisServer::durable();
    let locks = patient(server.url()).connect().await.unwrap();
    block_in_place(|| server.restart(Data::Kept));
    assert_serves_a_short_wait(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_client_and_long_idle_client_are_served_immediately() {
    let server = RedisServer::start();
    let idle = patient(server.url()).build().unwrap();
    idle.on("before").run(async |_| ()).await.unwrap();
    let has_failed = patient(server.url()).connect().await.unwrap();
    block_in_place(|| server.kill());
    assert!(has_failed.on("down").try_acquire().await.is_err());
    block_in_place(|| server.restart(Data::Lost));
    assert_serves_a_short_wait(&patient(server.url()).build().unwrap()).await;

    has_run_for_five_seconds(&server).await;
    assert_serves_a_short_wait(&idle).await;
    assert_serves_a_short_wait(&has_failed).await;
}

/// A job that runs once a day would otherwise skip that day.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_lock_right_after_a_restart_gets_a_free_lock() {
    let server = RedisServer::start();
    let locks = patient(server.url()).connect().await.unwrap();
    block_in_place(|| server.restart(Data::Lost));
    let several = locks.lock_all(["a", "b"].map(literal));
    let (one, several) = tokio::join!(locks.on("daily").try_acquire(), several.try_acquire());
    assert!(one.unwrap().is_some());
    assert!(several.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_with_run_unlocked_gets_its_lock_right_after_a_restart() {
    #[distributed_lock(key = "cache", client = locks, wait = "1s", on_unavailable = "run_unlocked")]
    async fn refill(locks: &LockClient, server: &RedisServer) -> Result<bool, distlock::LockError> {
        Ok(server.run(&["EXISTS", "cache"]))
    }
    let server = RedisServer::start();
    let locks = patient(server.url()).connect().await.unwrap();
    block_in_place(|| server.restart(Data::Lost));
    let (first, second) = tokio::join!(refill(&locks, &server), refill(&locks, &server));
    assert!(first.unwrap() && second.unwrap(), "both ran under the lock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_cannot_outwait_the_pause_is_told_the_cause() {
    let server = RedisServer::start();
    let locks = patient(server.url()).connect().await.unwrap();
    block_in_place(|| server.kill());
    assert!(locks.on("down").try_acquire().await.is_err());
    block_in_place(|| server.restart(Data::Lost));
    let error = locks.on("short").wait(ms(1_500)).acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend);
    assert!(!error.is_busy());
    assert!(error.to_string().contains("has just restarted or taken over"), "{error}");
    locks.on("default wait").run(async |_| ()).await.unwrap();
}

/// Some managed services answer each connection from another process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endpoint_with_another_run_id_for_each_connection_fails_no_call() {
    let server = RedisServer::start();
    let info: String = server.run(&["INFO", "server"]);
    let run_id = info.lines().find(|line| line.starts_with("run_id:")).unwrap().to_owned();
    let count = AtomicU64::new(0);
    let endpoint = Imitation::of_replies(server.address(), move |frame| {
        frame.replace(&run_id, &format!("run_id:{:040}", count.fetch_add(1, Ordering::Relaxed)))
    });
    let locks = patient(endpoint.url()).connect().await.unwrap();
    for _ in 0..3 {
        assert_serves_a_short_wait(&locks).await;
        server.run::<()>(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_without_info_is_served_after_a_restart() {
    let user = ["--user", "app", "on", ">secret", "~*", "&*", "+@all", "-info"];
    let server = RedisServer::with_arguments(&user);
    let locks = patient(server.url().replace("//", "//app:secret@")).connect().await.unwrap();
    block_in_place(|| server.restart(Data::Lost));
    assert_serves_a_short_wait(&locks).await;
}

/// The holder must restore its lock on each node before the next one restarts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_keeps_its_holder_and_its_callers_in_a_rolling_restart() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let hosts = nodes.each_ref().map(|node| node.address().to_string()).join(",");
    let locks = patient(format!("redlock://{hosts}/")).connect().await.unwrap();
    let guard = locks.on("held").lease(RENEWED).acquire().await.unwrap();
    for node in &nodes {
        block_in_place(|| node.restart(Data::Lost));
        assert_serves_a_short_wait(&locks).await;
        eventually("the lock is restored", SOON, async || node.run(&["EXISTS", "held"])).await;
    }
    assert!(!guard.is_lost());
}
