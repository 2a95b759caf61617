//! Faults of etcd and its clients: lost processes, members, leaders, logins and replies.

use std::fs::File;
use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::{LockClient, LockError, LockErrorKind, LockGuard};
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tempfile::TempDir;
use testkit::{Etcd, Orders, Process, Proxy, eventually, free_port, patient, unique_key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::access::accounts::with_users;
use crate::common::{LONG, LockText, RENEWED, SOON, WOKEN, literal, ms, unpolled};

mod bursts;
mod layer;
mod login;
mod members;
mod neighbours;

/// Longer than any member takes to notice that the leader is gone, on a busy machine.
const FAILOVER: Duration = Duration::from_secs(30);

fn client(url: impl Into<String>) -> LockClient {
    patient(url).build().unwrap()
}

/// Releases `guard`, and asserts that the waiter gets the lock sooner than a poll would find it.
async fn assert_release_wakes(guard: LockGuard, waiting: JoinHandle<Result<LockGuard, LockError>>) {
    let released = Instant::now();
    guard.release().await.unwrap();
    let next = waiting.await.unwrap().unwrap();
    assert!(released.elapsed() < WOKEN, "{:?}", released.elapsed());
    next.release().await.unwrap();
}

/// The body of a child process, not a test.
#[test]
fn child() {
    let Some(orders) = Orders::given() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let (key, client) = (orders.text("key"), client(orders.text("url")));
        let guard = client.on(&key).lease(ms(2_000)).wait(LONG).acquire().await.unwrap();
        File::create(orders.text("begun")).unwrap();
        guard.lost().await;
        assert!(matches!(guard.check().unwrap_err().kind(), LockErrorKind::Lost { .. }));
    });
}

#[tokio::test]
async fn frozen_holder_loses_its_lock_after_the_lease_and_is_notified() {
    let (etcd, key, folder) = (Etcd::shared(), unique_key("frozen"), TempDir::new().unwrap());
    let begun = folder.path().join("begun");
    let orders =
        [("url", etcd.url()), ("key", key.clone()), ("begun", begun.display().to_string())];
    let mut holder = Process::start("stores::etcd::child", &orders);
    // The entry in etcd is there before the holder knows that it has the lock.
    eventually("it has the lock", LONG, async || begun.exists()).await;

    holder.pause();
    let guard = client(etcd.url()).on(&key).wait(LONG).acquire().await.unwrap();
    holder.resume();

    assert!(holder.wait(LONG), "it was not told");
    assert!(!guard.is_lost());
}

/// etcd grants no lease below two seconds, so after an exit the key would stay for far too long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_leaves_no_key_of_a_quick_function_that_was_dropped() {
    let (etcd, key) = (Etcd::shared(), unique_key("deploy"));
    let (client, has_begun) = (client(etcd.url()), Notify::new());
    let request = client.on(&key).name("sale").wait(LONG);
    request.clone().run(|_| sleep(ms(300))).await.unwrap();
    let hanging = request.run(async |_| {
        has_begun.notify_one();
        pending::<()>().await;
    });
    tokio::select! {
        () = has_begun.notified() => {}
        ended = hanging => panic!("the call has ended: {ended:?}"),
    }

    client.shutdown(LONG).await.unwrap();

    assert!(etcd.entries(&key).await.is_empty());
}

/// The client would release that key when its time is over, but etcd lets it expire in any case.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_succeeds_if_etcd_falls_silent_while_the_key_of_a_dropped_function_expires() {
    let (etcd, key) = (Etcd::start(&[]).await, unique_key("deploy"));
    let path = Proxy::blind(etcd.address(0));
    let client = client(format!("etcd://{}", path.address()));
    let request = client.on(&key).name("sale").lease(LONG).wait(LONG);
    request.clone().run(|_| sleep(ms(800))).await.unwrap();
    let guard = request.acquire().await.unwrap();
    let owner = guard.owner().to_owned();
    assert!(guard.scope(pending::<()>()).now_or_never().is_none());
    drop(guard);
    // A key that is left to expire gets another owner. The client's requests for one key keep their order.
    eventually("the key is left to expire", LONG, async || {
        client.holder(literal(&key)).await.unwrap().is_none_or(|(holder, _)| holder != owner)
    })
    .await;
    path.stall();

    client.shutdown(SOON).await.unwrap();

    eventually("the key expires", SOON, async || etcd.entries(&key).await.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_hears_immediately_that_its_key_is_gone() {
    let (etcd, key) = (Etcd::start(&[]).await, unique_key("gone"));
    let client = client(etcd.url());
    // The first renewal comes after 20 seconds.
    let guard = client.on(&key).lease(LONG).acquire().await.unwrap();
    let token = guard.fencing_token().await.unwrap();
    // A client that listens has one watch of its own.
    let watches = async || etcd.metric("etcd_debugging_mvcc_watcher_total").await == 2.0;
    eventually("the holder watches its key", LONG, watches).await;

    let entry = etcd.entries(&key).await.remove(0);
    etcd.delete(&entry.name).await;
    let gone = Instant::now();
    guard.lost().await;

    assert!(gone.elapsed() < SOON, "{:?}", gone.elapsed());
    let next = client.on(&key).acquire().await.unwrap();
    assert!(next.fencing_token().await.unwrap() > token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_that_is_older_than_the_history_is_handed_over_immediately() {
    let (etcd, key) = (Etcd::start(&[]).await, unique_key("compacted"));
    let (holder, other) = (unpolled(patient(etcd.url())), unpolled(patient(etcd.url())));
    let guard = holder.on(&key).lease(LONG).acquire().await.unwrap();
    etcd.put("more", "history", 60).await;
    etcd.forget_history().await;

    let waiting = tokio::spawn(other.on(&key).lease(LONG).wait(LONG).acquire());
    eventually("it waits", SOON, async || etcd.entries(&key).await.len() == 2).await;
    assert_release_wakes(guard, waiting).await;
}

/// Within `min_hold`, each renewal moves the entries to new leases, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_beside_a_renewal_that_changes_the_lease_leaves_nothing() {
    let (etcd, start) = (Etcd::shared(), unique_key("moving"));
    let keys: Vec<_> = (0..30).map(|number| format!("{start}:{number}")).collect();
    let client = client(etcd.url());
    let acquire = |key: &String| client.on(key).lease(RENEWED).min_hold(LONG).wait(LONG).acquire();
    let guards = try_join_all(keys.iter().map(acquire)).await.unwrap();
    let lease = async || etcd.entries(&keys[0]).await.remove(0).lease;
    let first = lease().await;
    eventually("the renewals have begun", LONG, async || lease().await != first).await;

    let releases = guards.into_iter().map(|guard| {
        guard.give_up_min_hold();
        guard.release()
    });
    try_join_all(releases).await.unwrap();

    for key in &keys {
        assert!(etcd.entries(key).await.is_empty(), "{key}");
    }
}

/// Starts a proxy that withholds the first reply after `key` was written.
async fn lose_first_answer(etcd: Arc<Etcd>, key: String) -> (SocketAddr, Arc<AtomicBool>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (address, lost) = (listener.local_addr().unwrap(), Arc::new(AtomicBool::new(false)));
    let is_lost = Arc::clone(&lost);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (etcd, key, lost) = (Arc::clone(&etcd), key.clone(), Arc::clone(&is_lost));
            tokio::spawn(async move {
                let server = TcpStream::connect(etcd.address(0)).await.unwrap();
                let (mut from_client, mut to_client) = client.into_split();
                let (mut from_server, mut to_server) = server.into_split();
                tokio::spawn(async move {
                    tokio::io::copy(&mut from_client, &mut to_server).await.ok();
                });
                let mut buffer = [0; 4096];
                while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
                    let is_written = !etcd.entries(&key).await.is_empty();
                    if is_written && !lost.swap(true, Ordering::SeqCst) {
                        // Open and silent, as when the network is gone.
                        pending::<()>().await;
                    }
                    if to_client.write_all(&buffer[..length]).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    (address, lost)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_whose_grant_was_not_heard_is_found_by_its_owner() {
    let (etcd, key) = (Etcd::shared(), unique_key("unheard"));
    let (address, lost) = lose_first_answer(Arc::clone(&etcd), key.clone()).await;
    let client = client(format!("etcd://{address}"));

    let guard = client.on(&key).lease(LONG).wait(LONG / 2).acquire().await.unwrap();

    assert!(lost.load(Ordering::SeqCst), "every answer was heard");
    let owners: Vec<_> = etcd.entries(&key).await.into_iter().map(|entry| entry.owner).collect();
    assert_eq!(owners, [guard.owner()]);
    guard.release().await.unwrap();
    assert!(etcd.entries(&key).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_and_places_outlast_a_restart_of_the_server() {
    let (etcd, key) = (Etcd::start(&[]).await, unique_key("restart"));
    let (holder, other) = (client(etcd.url()), client(etcd.url()));
    let guard = holder.on(&key).lease(ms(15_000)).acquire().await.unwrap();
    let waiting = tokio::spawn(other.on(&key).lease(ms(15_000)).wait(LONG).acquire());
    eventually("it waits", SOON, async || etcd.entries(&key).await.len() == 2).await;

    etcd.restart(0).await;

    assert!(!guard.is_lost() && !waiting.is_finished());
    guard.release().await.unwrap();
    waiting.await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_and_wait_outlast_a_leader_that_falls_silent_and_one_that_dies() {
    let (etcd, key) = (Etcd::cluster().await, unique_key("leader"));
    let lease = ms(12_000);
    let (holder, other) = (client(etcd.url()), client(etcd.url()));
    let guard = holder.on(&key).lease(lease).acquire().await.unwrap();
    let waiting = tokio::spawn(other.on(&key).lease(lease).wait(2 * LONG).acquire());
    eventually("it waits", FAILOVER, async || etcd.entries(&key).await.len() == 2).await;

    let first = etcd.leader().await;
    etcd.pause(first);
    sleep(lease + ms(2_000)).await;
    assert!(!guard.is_lost() && !waiting.is_finished());
    // Not resumed: before 3.4.31, a former leader that wakes up may revoke leases that are valid
    // (etcd-io/etcd#15247).
    etcd.restart(first).await;

    let second = etcd.leader().await;
    etcd.kill(second);
    sleep(lease + ms(2_000)).await;
    assert!(!guard.is_lost() && !waiting.is_finished());

    guard.release().await.unwrap();
    let next = waiting.await.unwrap().unwrap();
    next.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_whose_login_has_lapsed_releases_and_waits_on() {
    let etcd = with_users(&["--auth-token-ttl", "1"]).await;
    let url = format!("etcd://app:p%40ss@{}", etcd.address(0));
    let (key, holder, other) = (unique_key("login"), client(url.clone()), client(url));
    let guard = holder.on(&key).lease(LONG).acquire().await.unwrap();
    let waiting = tokio::spawn(other.on(&key).lease(LONG).wait(LONG).acquire());

    // No request extends the login meanwhile, so it expires.
    sleep(ms(4_000)).await;
    let released = Instant::now();
    guard.release().await.unwrap();
    let next = waiting.await.unwrap().unwrap();
    assert!(released.elapsed() < SOON, "{:?}", released.elapsed());

    sleep(ms(4_000)).await;
    assert!(holder.on(&key).try_acquire().await.unwrap().is_none());
    next.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn insufficient_credentials_are_refused_immediately_with_the_remedy() {
    let etcd = with_users(&[]).await;
    for (login, remedy) in [
        ("", "etcd://user:password@host/"),
        ("app:wrong@", "rejected the user name or password"),
        ("guest:g@", "readwrite on the prefix distlock/"),
    ] {
        let locks = client(format!("etcd://{login}{}", etcd.address(0)));
        let begun = Instant::now();
        let error = locks.on("k").wait(LONG).acquire().await.unwrap_err();
        assert!(begun.elapsed() < LONG / 2, "{login}: {:?}", begun.elapsed());
        assert_eq!(error.kind(), LockErrorKind::Backend, "{login}: {error}");
        assert!(error.to_string().contains(remedy) && !error.is_retryable(), "{login}: {error}");
    }
}

#[tokio::test]
async fn what_etcd_cannot_do_is_refused_by_the_request() {
    // No server is needed: these requests are never sent.
    let locks = client(format!("etcd://127.0.0.1:{}", free_port()));
    for (options, reason) in [
        (LockOptions::new().lease(ms(1_999)), "2s or more"),
        (LockOptions::new().shared(), "read locks or semaphores"),
        (LockOptions::new().max_holders(3), "read locks or semaphores"),
    ] {
        let error = locks.on("k").options(options).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn client_that_cannot_work_is_not_built() {
    let build = |url: &str| patient(url).build().map(drop);
    let nodes = ["etcd://a", "etcd://b", "etcd://c"];
    for (built, reason) in [
        (build("etcd://"), "a host is missing"),
        (build("etcd://h/?a=b"), "the parameter \"a\" is unknown"),
        (LockClient::builder().url("etcd://h").min_replicas(1).build().map(drop), "min_replicas"),
        (LockClient::builder().quorum(nodes).build().map(drop), "a quorum by itself"),
    ] {
        let error = built.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
        assert!(error.to_string().contains(reason), "{error}");
    }
}
