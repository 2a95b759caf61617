//! A service under sentinels: masters that die, that are replaced, and that are not found.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use distlock::settings::{LockClientBuilder, LockOptions};
use distlock::{LockClient, LockErrorKind};
use redis::AsyncCommands;
use testkit::{RedisServer, SentinelOptions, SentinelSetup, eventually, unique_key, woken_within};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, SLACK, SOON, ms};

/// Starts a setup on a blocking thread, since that takes a second or two.
async fn start(options: SentinelOptions) -> Arc<SentinelSetup> {
    spawn_blocking(|| Arc::new(SentinelSetup::with(options))).await.unwrap()
}

/// Runs blocking `work` on the setup, off the runtime.
async fn with<T: Send + 'static>(
    setup: &Arc<SentinelSetup>,
    work: impl FnOnce(&SentinelSetup) -> T + Send + 'static,
) -> T {
    let setup = Arc::clone(setup);
    spawn_blocking(move || work(&setup)).await.unwrap()
}

fn builder(setup: &SentinelSetup) -> LockClientBuilder {
    LockClient::builder().url(setup.url())
}

fn server_on(setup: &SentinelSetup, port: u16) -> &RedisServer {
    setup.servers().iter().find(|server| server.port() == port).unwrap()
}

async fn owner(server: &RedisServer, key: &str) -> Option<String> {
    server.connection().await.get(key).await.unwrap()
}

/// Waits until both replicas have all that was written so far.
async fn replicated(server: &RedisServer) {
    let mut connection = server.connection().await;
    // `WAIT` covers this connection's last write, and so all earlier writes.
    connection.set::<_, _, ()>("written", "last").await.unwrap();
    eventually("both replicas are in step", FAILOVER, async || {
        let mut wait = redis::cmd("WAIT");
        // Keep `WAIT` short: the connection has its own timeout.
        wait.arg(2).arg(100).query_async::<usize>(&mut connection).await.unwrap() == 2
    })
    .await;
}

/// Checks that holders, waiters and new callers follow the failover that `fail_over` causes.
async fn failover_is_followed(fail_over: fn(&SentinelSetup) -> u16) {
    let setup = start(SentinelOptions::default()).await;
    let [holds, waits] = [(); 2].map(|()| builder(&setup).build().unwrap());
    let [held, contended, fresh] = ["held", "contended", "fresh"].map(unique_key);
    let former = with(&setup, |setup| setup.wait_for_master(None).port()).await;
    let held_guard = holds.on(&held).acquire().await.unwrap();
    let contended_guard = holds.on(&contended).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let (waits, contended) = (waits.clone(), contended.clone());
        async move { waits.on(&contended).wait(2 * FAILOVER).acquire().await }
    });
    let passes = Arc::new(AtomicUsize::new(0));
    let is_failing_over = Arc::new(AtomicBool::new(false));
    let busy = tokio::spawn({
        let (holds, key, passes) = (holds.clone(), unique_key("busy"), Arc::clone(&passes));
        let is_failing_over = Arc::clone(&is_failing_over);
        async move {
            loop {
                let call = holds.on(&key).run(async |_| tokio::time::sleep(ms(2)).await);
                match call.await {
                    Ok(()) => _ = passes.fetch_add(1, Ordering::Relaxed),
                    Err(error) => assert!(is_failing_over.load(Ordering::SeqCst), "{error}"),
                }
            }
        }
    });
    crate::common::queued_at(server_on(&setup, former), &contended, 1).await;
    replicated(server_on(&setup, former)).await;

    is_failing_over.store(true, Ordering::SeqCst);
    assert_eq!(with(&setup, fail_over).await, former);
    let start = Instant::now();
    let master = with(&setup, move |setup| setup.wait_for_master(Some(former)).port()).await;
    let master = server_on(&setup, master);

    // A newcomer gets a lock on the new master.
    eventually("a newcomer gets a lock on the new master", FAILOVER, async || {
        let Ok(guard) = waits.on(&fresh).acquire().await else { return false };
        let is_there = owner(master, &fresh).await.as_deref() == Some(guard.owner());
        guard.release().await.unwrap();
        is_there
    })
    .await;
    // The new master may have missed a release. That lock must be freed long before its lease of
    // ten seconds ends.
    let before = passes.load(Ordering::Relaxed);
    let flows = async || passes.load(Ordering::Relaxed) > before + 10;
    eventually("a busy lock is passed on", ms(8_000), flows).await;
    busy.abort();
    // A held lock is confirmed on the new master, long before a renewal would be due.
    eventually("the hold is confirmed by the new master", FAILOVER, async || {
        assert!(!held_guard.is_lost(), "the replicas were in step");
        held_guard.remaining() + start.elapsed() > ms(10_000)
    })
    .await;
    assert_eq!(owner(master, &held).await.as_deref(), Some(held_guard.owner()));
    // The waiter is still in line, and gets its lock.
    contended_guard.release().await.unwrap();
    let guard = woken_within(FAILOVER, waiter).await.unwrap().unwrap().unwrap();
    // On a busy machine the sentinels may have replaced the new master too, and it still acts as a
    // master for a moment.
    let owner_now = async |key: &str| {
        let master = with(&setup, move |setup| setup.wait_for_master(Some(former)).port()).await;
        owner(server_on(&setup, master), key).await
    };
    eventually("the master knows the next holder", FAILOVER, async || {
        owner_now(&contended).await.as_deref() == Some(guard.owner())
    })
    .await;
    guard.release().await.unwrap();
    held_guard.release().await.unwrap();
    eventually("nobody holds it", FAILOVER, async || owner_now(&held).await.is_none()).await;
}

/// The readers keep their shared lock, and the waiting writer gets it after them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holders_of_one_lock_outlast_a_failover() {
    let setup = start(SentinelOptions::default()).await;
    let (key, client) = (unique_key("shared"), builder(&setup).build().unwrap());
    let former = with(&setup, |setup| setup.wait_for_master(None).port()).await;
    let readers = [(); 2].map(|()| client.on(&key).options(LockOptions::new().shared()).acquire());
    let [first, second] = readers;
    let (first, second) = tokio::try_join!(first, second).unwrap();
    let writer = builder(&setup).build().unwrap();
    let writer = tokio::spawn(writer.on(&key).wait(2 * FAILOVER).acquire());
    crate::common::queued_at(server_on(&setup, former), &key, 1).await;
    replicated(server_on(&setup, former)).await;

    assert_eq!(with(&setup, SentinelSetup::order_failover).await, former);
    with(&setup, move |setup| setup.wait_for_master(Some(former)).port()).await;

    eventually("both can be renewed", FAILOVER, async || {
        first.extend(ms(10_000)).await.is_ok() && second.extend(ms(10_000)).await.is_ok()
    })
    .await;
    assert!(client.on(&key).try_acquire().await.unwrap().is_none());
    first.release().await.unwrap();
    second.release().await.unwrap();
    let alone = woken_within(FAILOVER, writer).await.unwrap().unwrap().unwrap();
    alone.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn locks_of_redisson_outlast_a_failover() {
    let setup = start(SentinelOptions::default()).await;
    let [holds, waits] = [(); 2].map(|()| {
        let builder = LockClient::builder().url(format!("redisson+{}", setup.url()));
        builder.build().unwrap()
    });
    let key = unique_key("redisson");
    let former = with(&setup, |setup| setup.wait_for_master(None).port()).await;
    let guard = holds.on(&key).acquire().await.unwrap();
    assert!(waits.on(&key).try_acquire().await.unwrap().is_none());
    let waiter = tokio::spawn(waits.on(&key).wait(2 * FAILOVER).acquire());
    replicated(server_on(&setup, former)).await;

    assert_eq!(with(&setup, SentinelSetup::order_failover).await, former);
    with(&setup, move |setup| setup.wait_for_master(Some(former)).port()).await;

    eventually("it can be renewed", FAILOVER, async || guard.extend(ms(10_000)).await.is_ok())
        .await;
    assert!(!waiter.is_finished());
    guard.release().await.unwrap();
    let next = woken_within(FAILOVER, waiter).await.unwrap().unwrap().unwrap();
    next.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn master_that_dies_is_replaced_under_holders_waiters_and_newcomers() {
    failover_is_followed(SentinelSetup::kill_master).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn master_that_falls_silent_is_replaced_under_holders_waiters_and_newcomers() {
    failover_is_followed(SentinelSetup::pause_master).await;
}

/// The former master keeps running, and for some seconds still replies as a second master.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn master_that_steps_down_is_left_by_holders_waiters_and_newcomers() {
    failover_is_followed(SentinelSetup::order_failover).await;
}

/// The client must leave a master that the sentinels cannot demote, although it still replies
/// normally.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn isolated_master_that_still_answers_is_left() {
    let setup = start(SentinelOptions::default()).await;
    let locks = builder(&setup).build().unwrap();
    let key = unique_key("isolated");
    let former = with(&setup, |setup| setup.wait_for_master(None).port()).await;
    // Deny the commands with which sentinels demote the master and disconnect its clients.
    locks.on(&key).acquire().await.unwrap().release().await.unwrap();
    let isolated = server_on(&setup, former);
    let mut administrator = isolated.connection().await;
    let rules = ["ACL", "SETUSER", "default", "-replicaof", "-slaveof", "-client", "-config"];
    let mut command = redis::cmd(rules[0]);
    command.arg(&rules[1..]).exec_async(&mut administrator).await.unwrap();
    with(&setup, SentinelSetup::order_failover).await;
    let master = with(&setup, move |setup| setup.wait_for_master(Some(former)).port()).await;

    eventually("locks are taken on the new master", FAILOVER, async || {
        let Ok(guard) = locks.on(&key).acquire().await else { return false };
        let there = owner(server_on(&setup, master), &key).await.as_deref() == Some(guard.owner());
        guard.release().await.unwrap();
        there
    })
    .await;
    let role: Vec<redis::Value> = redis::cmd("ROLE").query_async(&mut administrator).await.unwrap();
    assert_eq!(role[0], redis::Value::BulkString(b"master".to_vec()), "it was cut off");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn sentinels_that_are_silent_or_lack_the_service_are_reported() {
    let setup = start(SentinelOptions::default()).await;
    let unknown = LockClient::connect(&setup.url_for("odrers")).await.unwrap_err();
    assert_eq!(unknown.kind(), LockErrorKind::Backend);
    let text = unknown.to_string();
    assert!(text.contains("do not know a service \"odrers\"; they monitor: orders"), "{text}");

    let sentinel = setup.hosts().split(',').next().unwrap().to_owned();
    let error = LockClient::connect(&format!("redis://{sentinel}/")).await.unwrap_err();
    assert!(error.to_string().contains("is a sentinel"), "{error}");

    // A frozen sentinel causes no delay, and one working sentinel is enough.
    let locks = builder(&setup).connect().await.unwrap();
    let guard = locks.on(&unique_key("blind")).lease(RENEWED).acquire().await.unwrap();
    // Wait for a renewal, so that the driver's connection is open too.
    eventually("it is to be renewed", FAILOVER, async || guard.remaining() < ms(2_400)).await;
    eventually("it is renewed", FAILOVER, async || guard.remaining() > ms(2_400)).await;
    setup.pause_sentinel(0);
    builder(&setup).connect().await.unwrap();
    setup.kill_sentinel(1);
    builder(&setup).connect().await.unwrap();
    setup.resume_sentinel(0);

    (0..3).for_each(|index| setup.kill_sentinel(index));
    let start = Instant::now();
    let error = builder(&setup).wait(ms(500)).connect().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend);
    assert!(start.elapsed() < ms(500) + SLACK, "{:?}", start.elapsed());
    let text = error.to_string();
    assert!(text.contains("orders") || text.contains("within"), "{text}");
    // Open connections do not need the sentinels.
    tokio::time::sleep(PAST_ONE_LEASE).await;
    assert!(!guard.is_lost());
    locks.on(&unique_key("blind")).acquire().await.unwrap().release().await.unwrap();
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn servers_and_sentinels_have_passwords_of_their_own() {
    let (servers, sentinels) = ("for-servers".to_owned(), "for-sentinels".to_owned());
    let options = SentinelOptions {
        passwords: Some((servers.clone(), sentinels.clone())),
        ..SentinelOptions::default()
    };
    let setup = start(options).await;
    let locks = LockClient::connect(&setup.url()).await.unwrap();
    locks.on(&unique_key("signed-in")).acquire().await.unwrap().release().await.unwrap();

    for (url, told) in [
        (setup.url().replace(&servers, "wr0ng"), "wrong password for redis"),
        (setup.url().replace(&sentinels, "wr0ng"), "check sentinel_user and sentinel_password"),
        (format!("redis-sentinel://:{servers}@{}/orders", setup.hosts()), "?sentinel_password="),
        (
            format!("redis-sentinel://{}/orders?sentinel_password={sentinels}", setup.hosts()),
            "asks for a password",
        ),
    ] {
        let start = Instant::now();
        let error = LockClient::builder().url(&url).wait(LONG).connect().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend);
        let text = format!("{error} {error:?}");
        assert!(text.contains(told), "{text}");
        for secret in [servers.as_str(), sentinels.as_str(), "wr0ng"] {
            assert!(!text.contains(secret), "{text}");
        }
        assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
    }

    let refused =
        testkit::patient(setup.url().replace(&sentinels, "wr0ng")).wait(LONG).build().unwrap();
    let connections = || {
        let stats: Vec<redis::InfoDict> = setup.run_at_sentinels(&["INFO", "stats"]);
        stats[0].get::<u64>("total_connections_received").unwrap()
    };
    let (start, before) = (Instant::now(), connections());
    for _ in 0..50 {
        refused.on("k").acquire().await.unwrap_err();
    }
    let sign_ins = connections() - before;
    assert!(sign_ins <= start.elapsed().as_secs() + 10, "{sign_ins} in {:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn documented_permissions_at_the_sentinels_are_enough() {
    let setup = start(SentinelOptions::default()).await;
    let documented = include_str!("../../../runtime/docs/redis.md");
    for line in testkit::code_block_with(documented, "ACL SETUSER locks_watch ").lines() {
        setup.run_at_sentinels::<()>(&line.split(' ').collect::<Vec<_>>());
    }
    setup.restart_sentinels();
    let url = |service: &str| {
        setup.url_for(service) + "?sentinel_user=locks_watch&sentinel_password=password"
    };

    let locks = LockClient::connect(&url(SentinelSetup::SERVICE)).await.unwrap();
    let error = LockClient::connect(&url("odrers")).await.unwrap_err();
    assert!(error.to_string().contains("they monitor: orders"), "{error}");

    eventually("all sentinels are listened to", FAILOVER, async || {
        let clients: Vec<String> = setup.run_at_sentinels(&["CLIENT", "LIST"]);
        clients.iter().all(|clients| {
            clients
                .lines()
                .any(|line| line.contains("user=locks_watch") && line.contains(" sub=2 "))
        })
    })
    .await;
    let refused: Vec<Vec<redis::Value>> = setup.run_at_sentinels(&["ACL", "LOG"]);
    assert!(refused.iter().all(Vec::is_empty), "{refused:?}");
    drop(locks);
    // Dropping the client ends its subscriptions at the sentinels.
    eventually("nobody listens any more", FAILOVER, async || {
        let clients: Vec<String> = setup.run_at_sentinels(&["CLIENT", "LIST"]);
        !clients.iter().any(|clients| clients.contains("user=locks_watch"))
    })
    .await;
}

/// The timeout for the effects of a failover. The sentinels wait two seconds, vote, and wait for
/// replicas; the rest is slack for a busy machine.
const FAILOVER: Duration = Duration::from_secs(20);
