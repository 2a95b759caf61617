//! Connecting to Redis when it is reachable late, a firewall forgets the connection, the address
//! leads to a replica or an old proxy, or the password changes.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use distlock::settings::Credentials;
use distlock::{LockClient, LockErrorKind, LockKey};
use futures_util::future::join_all;
use testkit::{
    Proxy, RedisServer, eventually, free_port, patient, ran_in_own_process, unique_key,
    woken_within,
};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, SLACK, SOON, ms, queued_at};
use crate::logged;

async fn run(server: &RedisServer, words: &[&str]) {
    let mut command = redis::cmd(words[0]);
    command.arg(&words[1..]).exec_async(&mut server.connection().await).await.unwrap();
}

async fn owner_of(server: &RedisServer, key: &str) -> Option<String> {
    redis::cmd("GET").arg(key).query_async(&mut server.connection().await).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_goes_on_trying_until_the_way_to_redis_opens() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.refuse();

    let connecting = tokio::spawn(LockClient::builder().url(proxy.url()).wait(LONG).connect());
    // Simulates a sidecar that starts later than the program.
    sleep(ms(500)).await;
    assert!(!connecting.is_finished(), "it gave up");
    proxy.heal();

    connecting.await.unwrap().unwrap();
}

#[tokio::test]
async fn connect_logs_its_first_failure_while_it_retries() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.answer_all("HELLO", "-LOADING Redis is loading");

    let connecting = tokio::spawn(patient(proxy.url()).wait(LONG).connect());

    eventually("several attempts fail", LONG, async || proxy.connections() > 3).await;
    let lines = logged::warnings();
    assert!(matches!(&lines[..], [line] if line.contains("LOADING")), "{lines:?}");
    proxy.heal();
    connecting.await.unwrap().unwrap();
}

#[tokio::test]
async fn connect_that_gives_up_names_its_wait() {
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    for port in [free_port(), silent.local_addr().unwrap().port()] {
        let connecting = patient(format!("redis://127.0.0.1:{port}")).wait(ms(300)).connect();

        let error = connecting.await.unwrap_err().to_string();

        assert!(error.contains("`wait`, which is 300ms"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_fails_immediately_on_a_permanent_error() {
    let server = RedisServer::with_arguments(&["--requirepass", "secret"]);
    for url in [
        server.url().replace("//", "//:wrong@"),
        server.url().replace("//", "//:secret@") + "99",
        server.url(),
    ] {
        let started = Instant::now();
        let error = patient(&url).wait(LONG).connect().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        assert!(!error.is_retryable(), "{error}");
        assert!(started.elapsed() < LONG / 2, "{url}: {:?}", started.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_lock_succeeds_on_a_connection_that_a_firewall_forgot() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).response_timeout(SLACK).wait(LONG).connect().await.unwrap();
    let key = unique_key("forgotten");
    for _ in 0..2 {
        locks.on(&key).acquire().await.unwrap().release().await.unwrap();
        proxy.blackhole();
        proxy.heal();

        let guard = locks.on(&key).wait(Duration::ZERO).acquire().await.unwrap();

        guard.release().await.unwrap();
    }
}

/// Starts a listener that forwards connections to `servers` in turn, like a Kubernetes service.
async fn in_turns(servers: [SocketAddr; 2]) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for server in servers.into_iter().cycle() {
            let Ok((mut client, _)) = listener.accept().await else { return };
            tokio::spawn(async move {
                let mut server = TcpStream::connect(server).await.unwrap();
                let _ = copy_bidirectional(&mut client, &mut server).await;
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_is_never_taken_for_the_server() {
    let at_once = ["--repl-diskless-sync-delay", "0"];
    let [master, replica] = [(); 2].map(|()| RedisServer::with_arguments(&at_once));
    run(&replica, &["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await;
    eventually("it is a replica", SOON, async || {
        let mut connection = replica.connection().await;
        let info: String =
            redis::cmd("INFO").arg("replication").query_async(&mut connection).await.unwrap();
        info.contains("master_link_status:up")
    })
    .await;
    // Point the replica at a dead port, so that no further writes reach it.
    run(&replica, &["REPLICAOF", "127.0.0.1", &free_port().to_string()]).await;
    let master = &master;
    join_all([[&replica, master], [master, &replica]].map(|first| async move {
        let address = in_turns(first.map(RedisServer::address)).await;
        let locks = LockClient::connect(&format!("redis://{address}/")).await.unwrap();
        let key = unique_key("replica");

        // The driver renews this lock, on a separate connection.
        let guard = locks.on(&key).lease(RENEWED).acquire().await.unwrap();
        assert!(timeout(PAST_ONE_LEASE, guard.lost()).await.is_err(), "lost");
        assert!(owner_of(master, &key).await.is_some());
        drop(guard);

        eventually("it is free", SOON, async || owner_of(master, &key).await.is_none()).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_speaks_resp2_only_serves_locks_by_timer() {
    let server = RedisServer::with_arguments(&["--rename-command", "HELLO", ""]);
    let [first, second] = [(); 2].map(|()| patient(server.url()).build().unwrap());
    let key = unique_key("resp2");
    let guard = first.on(&key).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let key = key.clone();
        async move { second.on(&key).wait(LONG).acquire().await }
    });
    queued_at(&server, &key, 1).await;

    guard.release().await.unwrap();

    let guard = waiter.await.unwrap().unwrap();
    // The end of a connection is noticed, too.
    run(&server, &["CLIENT", "KILL", "TYPE", "normal"]).await;
    guard.release().await.unwrap();
    eventually("it is free", SOON, async || owner_of(&server, &key).await.is_none()).await;
}

/// The fallback to RESP2 happens within the first try.
#[tokio::test]
async fn first_try_lock_succeeds_on_a_server_that_speaks_resp2_only() {
    let server = RedisServer::with_arguments(&["--rename-command", "HELLO", ""]);
    let locks = patient(server.url()).build().unwrap();

    let guard = locks.on(&unique_key("resp2")).wait(Duration::ZERO).acquire().await.unwrap();

    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_first_connections_both_fall_back_to_resp2() {
    let server = RedisServer::with_arguments(&["--rename-command", "HELLO", ""]);
    let proxy = Proxy::start(server.address());
    let builder = LockClient::builder().url(proxy.url());
    let locks = builder.connect_timeout(LONG).response_timeout(LONG).build().unwrap();
    let single_try = || locks.on(&unique_key("resp2")).wait(Duration::ZERO).run(|_| async {});
    let refusal = proxy.hold_next_reply("HELLO");
    // Another runtime opens a connection of its own.
    let slow = single_try();
    let slow = tokio::task::spawn_blocking(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(slow)
    });
    refusal.reached().await;

    single_try().await.unwrap();
    refusal.open();

    slow.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_connection_signs_in_by_the_credentials_of_the_moment() {
    let server = RedisServer::start();
    let set = async |password: &str| {
        run(&server, &["ACL", "SETUSER", "app", "reset", "on", password, "~*", "&*", "+@all"])
            .await;
    };
    set(">first").await;
    let (token, asked) = (Arc::new(Mutex::new("first")), Arc::new(AtomicUsize::new(0)));
    let locks = LockClient::builder()
        .url(server.url())
        .credentials({
            let (token, asked) = (Arc::clone(&token), Arc::clone(&asked));
            move || {
                asked.fetch_add(1, Ordering::SeqCst);
                let token = *token.lock().unwrap();
                async move { Ok(Credentials::new("app", token)) }
            }
        })
        .connect()
        .await
        .unwrap();
    let key = unique_key("token");
    locks.on(&key).acquire().await.unwrap().release().await.unwrap();
    let before = asked.load(Ordering::SeqCst);

    set(">second").await;
    *token.lock().unwrap() = "second";
    run(&server, &["CLIENT", "KILL", "USER", "app"]).await;

    locks.on(&key).acquire().await.unwrap().release().await.unwrap();
    assert!(asked.load(Ordering::SeqCst) > before);
}

/// Simulates a failover, which the driver cannot notice while it has no connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_that_never_renewed_learns_of_another_holder_immediately() {
    let server = RedisServer::start();
    let locks = patient(server.url()).connect().await.unwrap();
    let key = unique_key("failover");
    let guard = locks.lock(LockKey::literal(key.clone())).lease(LONG).acquire().await.unwrap();
    run(&server, &["SET", &key, "other:1/0", "PX", "60000"]).await;

    run(&server, &["CLIENT", "KILL", "TYPE", "normal"]).await;

    // The first regular renewal would only come after a third of the lease.
    assert!(woken_within(SOON + SLACK, guard.lost()).await.is_ok(), "it was not told");
}
