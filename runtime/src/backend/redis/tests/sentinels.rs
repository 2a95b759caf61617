//! A proxy simulates a sentinel, so a failover is instant and each test chooses which writes are lost.

use futures_util::FutureExt;

use super::*;

fn url_of(sentinel: &Proxy) -> String {
    format!("redis-sentinel://{}/orders", sentinel.address())
}

fn name_primary(sentinel: &Proxy, primary: &Proxy, epoch: u8) {
    let array = |texts: [&str; 2]| {
        texts.iter().fold("*2".to_owned(), |all, it| format!("{all}\r\n${}\r\n{it}", it.len()))
    };
    let port = primary.address().port().to_string();
    sentinel.heal();
    sentinel.answer_all("SENTINEL GET-MASTER-ADDR-BY-NAME", &array(["127.0.0.1", &port]));
    sentinel.answer_all("SENTINEL MASTER", &array(["config-epoch", &epoch.to_string()]));
}

#[tokio::test]
async fn release_that_a_failover_has_lost_is_repeated_until_the_new_primary_executes_it() {
    for format in [LockFormat::Distlock, LockFormat::Redisson] {
        let servers = [(); 2].map(|()| RedisServer::start());
        let [sentinel, old, new] = [0, 0, 1].map(|index| Proxy::start(servers[index].address()));
        let lock = lock("k", "ours");
        for server in &servers {
            hold(&*in_format(&server.url(), format).open().await.unwrap(), &lock).await;
        }
        name_primary(&sentinel, &old, 1);
        let backend = in_format(&url_of(&sentinel), format);
        let released = backend.open().await.unwrap().release(&lock, CLAIM).await;
        assert_eq!(released.unwrap(), Released::Freed);

        name_primary(&sentinel, &new, 2);
        new.cut_at_next_request("EVALSHA");
        old.cut();

        testkit::eventually("the new primary has freed the lock", 3 * SLACK, async || {
            backend.open().await.is_ok() && !servers[1].run::<bool>(&["EXISTS", "k"])
        })
        .await;
    }
}

#[tokio::test]
async fn release_whose_reply_is_read_after_a_failover_is_not_reported_as_successful() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let [sentinel, old, new] = [0, 0, 1].map(|index| Proxy::start(servers[index].address()));
    name_primary(&sentinel, &old, 1);
    let (backend, lock) = (backend_at(&url_of(&sentinel)), lock("k", "ours"));
    let channel = backend.open().await.unwrap();
    hold(&*channel, &lock).await;
    let mut releasing = channel.release_in_order(&lock, CLAIM);
    assert!(releasing.as_mut().now_or_never().is_none());
    // This reply follows that of the release.
    assert_eq!(channel.inspect(&lock.key).await.unwrap(), None);

    name_primary(&sentinel, &new, 2);
    old.cut();
    eventually("the old connection ends", || !channel.is_open()).await;
    backend.open().await.unwrap();

    assert_fails_for_now(releasing.await, "no longer the primary");
}

#[tokio::test]
async fn sentinel_that_denies_a_command_or_is_silent_is_named_as_the_cause() {
    let server = RedisServer::start();
    let sentinel = Proxy::start(server.address());
    sentinel.answer_all("SENTINEL", "-NOPERM this user has no permissions");
    let denied = backend_at(&url_of(&sentinel)).open().await.unwrap_err();
    assert_eq!(denied.kind, StoreErrorKind::Permanent);
    assert!(denied.message.contains("grant HELLO, SENTINEL"), "{denied}");

    sentinel.blackhole();
    let silent = RedisBackend::new(config_from_url(&url_of(&sentinel)).unwrap()).open().await;
    assert_fails_for_now(silent, &format!("sentinel at {} did not answer", sentinel.address()));
}
