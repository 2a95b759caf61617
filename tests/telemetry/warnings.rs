//! The one-time warnings about settings, and about the server that holds the locks.

use std::time::Duration;

use distlock::settings::Release;
use distlock::store::{BoxError, LockStore};
use distlock::{LockClient, LockKey};
use testkit::{Imitation, Proxy, RedisServer, eventually, unique_key};

use crate::log::{about, warnings};

async fn run(server: &RedisServer, words: &[&str]) {
    let mut command = redis::cmd(words[0]);
    command.arg(&words[1..]).exec_async(&mut server.connection().await).await.unwrap();
}

/// Makes each of two clients wait for the other, so that both open all their connections. Then kills the
/// connections and repeats.
async fn use_both_connections(server: &RedisServer, url: &str) {
    let build = || LockClient::builder().url(url).wait(Duration::from_secs(20)).build().unwrap();
    let clients = [build(), build()];
    let key = unique_key("warned");
    let lock = |client: &LockClient| client.lock(LockKey::literal(key.clone()));
    for _ in 0..2 {
        for (holder, waiter) in [(0, 1), (1, 0)] {
            let guard = lock(&clients[holder]).acquire().await.unwrap();
            let waiter = tokio::spawn(lock(&clients[waiter]).acquire());
            let queue = format!("distlock:{{{key}}}:queue");
            let mut connection = server.connection().await;
            eventually("the other one waits", Duration::from_secs(20), async || {
                redis::cmd("ZCARD").arg(&queue).query_async::<u8>(&mut connection).await.unwrap()
                    == 1
            })
            .await;
            guard.release().await.unwrap();
            waiter.await.unwrap().unwrap().release().await.unwrap();
        }
        run(server, &["CLIENT", "KILL", "TYPE", "normal"]).await;
        run(server, &["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_that_evicts_locks_is_logged_once_for_each_client() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::with_arguments(&["--maxmemory-policy", "allkeys-lru"]);
    use_both_connections(&server, &server.url()).await;
    let told = about(&server.address().to_string());
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[0].contains("may evict locks"), "{told:?}");
    assert!(told[0].contains("distlock.policy=allkeys-lru"), "{told:?}");

    // There is no warning if the server does not evict, or if the user may not run `INFO`.
    let server = RedisServer::start();
    use_both_connections(&server, &server.url()).await;
    assert_eq!(about(&server.address().to_string()), [""; 0]);
    let server = RedisServer::with_arguments(&["--maxmemory-policy", "allkeys-lru"]);
    run(&server, &["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-info"]).await;
    use_both_connections(&server, &server.url().replace("//", "//app:secret@")).await;
    assert_eq!(about(&server.address().to_string()), [""; 0]);
    assert_eq!(about("secret"), [""; 0]);
}

/// The role is KeyDB's, and the policy Dragonfly's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn active_replica_and_unknown_policy_of_a_successor_are_logged_once() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    let evicting = Imitation::of_replies(server.address(), |frame| {
        // The length stays the same.
        frame.replace("policy:noeviction", "policy:eviction  ")
    });
    let greeting = [("server", "redis"), ("version", "6.3.4"), ("role", "active-replica")];
    let active = Imitation::of_greeting(server.address(), &greeting);
    for (successor, text) in [(evicting, "may evict locks"), (active, "active replica")] {
        let address = Proxy::start(server.address());
        let locks = testkit::patient(address.url()).connect().await.unwrap();
        address.lead_to(successor.address());
        let told = || about(&address.address().to_string());
        for _ in 0..2 {
            address.cut();
            eventually("the client reconnects, and warns", Duration::from_secs(20), async || {
                let lease = Duration::from_secs(3);
                locks
                    .lock(distlock::lock_key!("running"))
                    .lease(lease)
                    .run(|_| tokio::time::sleep(lease / 2))
                    .await
                    .unwrap();
                told().iter().any(|line| line.contains(text))
            })
            .await;
        }
        assert_eq!(told().iter().filter(|line| line.contains(text)).count(), 1, "{:?}", told());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eviction_that_the_user_allows_is_not_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server =
        RedisServer::with_arguments(&["--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru"]);
    use_both_connections(&server, &format!("{}?allow_eviction=true", server.url())).await;
    assert_eq!(about(&server.address().to_string()), [""; 0]);
}

/// Without access to the channel, waiters poll, and one warning says so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_channel_is_logged_once_for_each_client() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    let rights = ["ACL", "SETUSER", "deaf", "on", ">secret", "~*", "resetchannels", "+@all"];
    run(&server, &rights).await;
    use_both_connections(&server, &server.url().replace("//", "//deaf:secret@")).await;
    let told = about("so waiters poll");
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[0].contains("distlock:*"), "{told:?}");
}

/// A release, even in the background, may be the first to detect the loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_that_finds_the_lock_gone_is_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    let client = LockClient::builder().url(server.url()).build().unwrap();
    for release in [Release::Await, Release::Background] {
        expect_loss_told_at_release(async |key| {
            let request = client.lock(LockKey::literal(key.to_owned())).release(release);
            let take_away = |_| async { run(&server, &["SET", key, "intruder"]).await };
            request.run(take_away).await.unwrap();
        })
        .await;
    }
}

/// Has a lock taken away and released, and expects one warning about that.
///
/// If the reply takes 100 ms, as on a busy machine, the driver sends the release too. A missing lock then
/// proves no loss, and nothing is logged. So this tries further keys until one is reported.
async fn expect_loss_told_at_release(lose_and_release: impl AsyncFn(&str)) {
    let (mut keys, mut told) = (Vec::new(), None);
    eventually("it is told", Duration::from_secs(20), async || {
        // The last character keeps one key from being the beginning of another.
        let key = unique_key("gone") + ".";
        lose_and_release(&key).await;
        keys.push(key);
        told = keys.iter().map(|key| about(key)).find(|told| !told.is_empty());
        told.is_some()
    })
    .await;
    let told = told.unwrap();
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].contains("the lock was already lost when it was released"), "{told:?}");
}

/// No call is left that could report the failed release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_release_of_a_dropped_guard_is_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    let lease = Duration::from_secs(2);
    let client = LockClient::builder().url(server.url()).lease(lease).build().unwrap();
    let acquire =
        async |key: &str| client.lock(LockKey::literal(key.to_owned())).acquire().await.unwrap();
    let unanswered = unique_key("unanswered");

    expect_loss_told_at_release(async |key| {
        // Use a long lease, so that no renewal finds the intruder first.
        let request = client.lock(LockKey::literal(key.to_owned())).lease(30 * lease);
        let _guard = request.acquire().await.unwrap();
        run(&server, &["SET", key, "intruder"]).await;
    })
    .await;

    let guard = acquire(&unanswered).await;
    server.kill();
    drop(guard);
    eventually("it is told", Duration::from_secs(20), async || !about(&unanswered).is_empty())
        .await;
    // The release is retried until the lease ends, but logged only once.
    client.shutdown(Duration::from_secs(20)).await.unwrap();
    let told = about(&unanswered);
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].contains("release got no answer"), "{told:?}");
}

#[tokio::test]
async fn refused_release_is_logged_with_the_error_of_the_store() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let (server, key) = (RedisServer::start(), unique_key("refused"));
    let proxy = Proxy::start(server.address());
    let client = testkit::patient(proxy.url()).connect().await.unwrap();
    let guard = client.lock(LockKey::literal(key.clone())).acquire().await.unwrap();
    proxy.answer_next("EVALSHA", "-ERR bad lua script");

    guard.release().await.unwrap();

    eventually("it is told", Duration::from_secs(20), async || !about(&key).is_empty()).await;
    let told = about(&key);
    assert!(told[0].contains("refused a release") && told[0].contains("bad lua"), "{told:?}");
}

/// A store of the user's own, whose connection breaks during the first release after the self-test.
struct BreaksOnce(std::sync::Mutex<Option<(String, String)>>, std::sync::atomic::AtomicBool);

impl LockStore for BreaksOnce {
    async fn take(&self, key: &str, owner: &str, _: Duration) -> Result<bool, BoxError> {
        Ok(self.0.lock().unwrap().get_or_insert_with(|| (key.into(), owner.into())).1 == owner)
    }

    async fn renew(&self, _: &str, _: &str, _: Duration) -> Result<bool, BoxError> {
        Ok(true)
    }

    async fn release(&self, key: &str, _: &str, _: Duration) -> Result<bool, BoxError> {
        if !key.starts_with("distlock:") && !self.1.swap(true, std::sync::atomic::Ordering::SeqCst)
        {
            return Err("connection reset".into());
        }
        Ok(self.0.lock().unwrap().take().is_some())
    }

    async fn holder(&self, _: &str) -> Result<Option<(String, Duration)>, BoxError> {
        Ok(self.0.lock().unwrap().clone().map(|(_, owner)| (owner, Duration::from_secs(9))))
    }
}

#[tokio::test]
async fn release_on_a_broken_connection_of_a_users_store_is_logged_as_unanswered() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let (key, open) = (unique_key("broken"), async || Ok(BreaksOnce(None.into(), false.into())));
    let client =
        LockClient::builder().store(open).wait(Duration::from_mins(1)).connect().await.unwrap();

    client.lock(LockKey::literal(key.clone())).run(async |_| ()).await.unwrap();

    eventually("it is told", Duration::from_secs(20), async || !about(&key).is_empty()).await;
    let told = about(&key);
    assert!(told[0].contains("release got no answer") && told[0].contains("reset"), "{told:?}");
}

/// The thread is blocked, so the driver cannot notice the expiry before the guard is dropped.
#[tokio::test]
async fn expiry_is_logged_even_if_the_guard_notices_before_the_driver() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let lease = Duration::from_millis(100);
    let client = LockClient::builder().url("memory:").lease(lease).build().unwrap();
    let key = unique_key("blocked");
    let guard = client.lock(LockKey::literal(key.clone())).acquire().await.unwrap();

    std::thread::sleep(lease);
    drop(guard);

    let told = about(&key);
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].contains("no renewal was confirmed before the lease ran out"), "{told:?}");
}

/// The driver of a store in memory ends in the turn that ends its last hold.
#[tokio::test(start_paused = true)]
async fn end_of_the_last_hold_is_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let (client, key) = (LockClient::in_memory(), unique_key("last"));
    let lease = Duration::from_secs(1);
    let request = client.lock(LockKey::literal(key.clone())).lease(lease).max_hold(lease);
    let guard = request.acquire().await.unwrap();

    tokio::time::sleep(Duration::from_secs(2)).await;

    assert!(guard.is_lost());
    assert_eq!(about(&key).len(), 1, "{:?}", about(&key));
}

#[tokio::test]
async fn loss_that_detach_notices_before_the_watchdog_is_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let (client, key) = (LockClient::in_memory(), unique_key("detached"));
    let lease = Duration::from_secs(1);
    let guard = client.lock(LockKey::literal(key.clone())).lease(lease).acquire().await.unwrap();

    // Blocks the watchdog, which runs on this thread for a store in memory.
    std::thread::sleep(lease);
    guard.detach(lease).await.unwrap_err();

    assert_eq!(about(&key).len(), 1, "{:?}", about(&key));
}

#[test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
fn schema_in_a_postgres_url_logs_that_it_separates_no_locks() {
    if testkit::ran_in_own_process() {
        return;
    }
    let builder = |query| LockClient::builder().url(format!("postgres://db/shop?{query}"));
    for query in [
        "options=-c%20search_path%3Dacme",
        "options=--search-path%3Dacme",
        "options[search_path]=acme",
        "search_path=acme",
        "currentSchema=acme",
        "schema=acme",
    ] {
        warnings().clear();
        builder(query).namespace("acme").build().unwrap();
        assert_eq!(about("namespace"), [""; 0], "{query}");
        builder(query).build().unwrap();
        assert_eq!(about("namespace").len(), 1, "{query}");
    }

    warnings().clear();
    builder("options=-c%20jit%3Doff&application_name=schema").build().unwrap();
    assert_eq!(about(""), [""; 0]);
}

#[tokio::test]
async fn retry_errors_without_a_wait_is_logged_once_for_each_name() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let (locks, time) = (LockClient::in_memory(), Duration::from_secs(30));
    let one = |name| locks.lock(LockKey::literal(name)).name(name).retry_errors(time);
    let cart = locks.lock_all(["a", "b"].map(LockKey::literal)).name("cart").retry_errors(time);

    for request in
        [one("mail"), one("mail"), cart, one("try").wait(Duration::ZERO), one("job").min_hold(time)]
    {
        request.run(|_| async {}).await.unwrap();
    }

    let told = about("set wait to zero");
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told[0].contains("lock=mail") && told[1].contains("lock=cart"), "{told:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_of_a_cluster_is_an_error_only_in_the_url_of_one_server() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let cluster = testkit::Cluster::start();
    let connect = |url| testkit::patient(url).wait(Duration::from_mins(1)).connect();
    for node in cluster.primaries() {
        connect(format!("redis-cluster://{}", node.address())).await.unwrap();
    }
    assert_eq!(about("write redis-cluster://"), [""; 0]);

    connect(cluster.server(1).url()).await.unwrap();

    let is_told = async || about("write redis-cluster://").len() == 1;
    eventually("the URL is blamed", Duration::from_secs(20), is_told).await;
}
