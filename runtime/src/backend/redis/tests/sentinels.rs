//! A proxy simulates a sentinel, so a failover is instant and each test chooses which writes are lost.

use futures_util::FutureExt;

use super::*;

fn url_of(sentinel: &Proxy) -> String {
    format!("redis-sentinel://{}/orders", sentinel.address())
}

/// A backend that asks all of `sentinels`, and soon stops waiting for a majority.
fn backend_of(sentinels: &[Proxy]) -> RedisBackend {
    let hosts: Vec<_> = sentinels.iter().map(|it| it.address().to_string()).collect();
    let url = format!("redis-sentinel://{}/orders", hosts.join(","));
    let mut config = patient(config_from_url(&url).unwrap());
    config.settings.connect_timeout = 3 * SLACK;
    RedisBackend::new(config)
}

fn take_down(proxy: &Proxy) {
    proxy.refuse();
    proxy.cut();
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

/// Waits until the watch has processed the present answer of each of `sentinels`.
async fn polled(sentinels: &[Proxy]) {
    let asked = |it: &Proxy| it.requests().iter().filter(|it| it.contains("L MASTER")).count();
    let before: Vec<_> = sentinels.iter().map(asked).collect();
    // The watch asks a sentinel again only after it has processed the previous answer.
    testkit::eventually("each sentinel is asked twice", 10 * SLACK, async || {
        sentinels.iter().zip(&before).all(|(it, before)| asked(it) >= before + 2)
    })
    .await;
}

/// Waits until the backend no longer takes an older epoch for that of a sentinel that lags behind its peers.
async fn outlast_gossip() {
    tokio::time::sleep(Duration::from_secs(5)).await;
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

#[tokio::test]
async fn every_sentinel_is_watched_again_after_an_outage_during_which_one_was_silent() {
    let [of_sentinel, server] = [(); 2].map(|()| RedisServer::start());
    let sentinels = [&of_sentinel, &server, &server].map(|it| Proxy::start(it.address()));
    let [old, new] = [(); 2].map(|()| Proxy::start(server.address()));
    sentinels.iter().for_each(|it| name_primary(it, &old, 1));
    let backend = backend_of(&sentinels);
    backend.open().await.unwrap();
    let is_watched = || !of_sentinel.run::<Vec<String>>(&["PUBSUB", "CHANNELS"]).is_empty();
    eventually("the first sentinel is watched", is_watched).await;
    let asked = || sentinels[2].requests().iter().filter(|it| it.contains("L MASTER")).count();
    eventually("the last sentinel is watched", || asked() > 1).await;
    sentinels[2].heal();
    let silence = sentinels[2].hold_next_request("SENTINEL");
    silence.reached().await;
    old.cut();
    eventually("the watch ends with the last connection", || !is_watched()).await;
    // The outage outlasts the pause between two attempts to reach a sentinel.
    tokio::time::sleep(SLACK).await;
    let channel = backend.open().await.unwrap();

    name_primary(&sentinels[0], &new, 2);

    eventually("the client leaves the replaced primary", || !channel.is_open()).await;
}

#[tokio::test]
async fn older_epoch_needs_a_majority_only_if_it_names_another_primary() {
    let server = RedisServer::start();
    for (answering, is_known, is_followed) in [(1, false, false), (1, true, true), (2, false, true)]
    {
        let [known, other, sentinels @ ..] = [(); 5].map(|()| Proxy::start(server.address()));
        sentinels.iter().for_each(|it| name_primary(it, &known, 2));
        let backend = backend_of(&sentinels);
        let channel = backend.open().await.unwrap();
        outlast_gossip().await;
        let named = if is_known { &known } else { &other };
        sentinels[answering..].iter().for_each(take_down);
        sentinels[..answering].iter().for_each(|it| name_primary(it, named, 0));
        known.cut();
        eventually("the connection ends", || !channel.is_open()).await;
        let before = named.connections();

        let opened = backend.open().await;

        assert_eq!(named.connections() > before, is_followed, "{answering} answer: {opened:?}");
        match is_followed {
            true => drop(opened.unwrap()),
            false => assert_fails_for_now(opened, "older than the last failover"),
        }
    }
}

#[tokio::test]
async fn failover_is_followed_after_all_sentinels_have_lost_their_state() {
    let server = RedisServer::start();
    let [old, new, sentinels @ ..] = [(); 5].map(|()| Proxy::start(server.address()));
    sentinels.iter().for_each(|it| name_primary(it, &old, 1));
    let backend = backend_of(&sentinels);
    let channel = backend.open().await.unwrap();
    let connections = old.connections();
    outlast_gossip().await;
    sentinels.iter().for_each(take_down);
    sentinels.iter().for_each(|it| name_primary(it, &old, 0));
    polled(&sentinels).await;
    assert!(channel.is_open() && old.connections() == connections);

    name_primary(&sentinels[0], &new, 1);

    eventually("the client leaves the replaced primary", || !channel.is_open()).await;
}

#[tokio::test]
async fn stale_sentinel_does_not_look_new_after_the_others_have_lost_their_state() {
    let server = RedisServer::start();
    let [former, current, sentinels @ ..] = [(); 5].map(|()| Proxy::start(server.address()));
    let [restarted @ .., stale] = &sentinels;
    sentinels.iter().for_each(|it| name_primary(it, &current, 2));
    let backend = backend_of(&sentinels);
    let channel = backend.open().await.unwrap();
    outlast_gossip().await;
    // This answer must no longer count once its sentinel is down.
    name_primary(stale, &current, 0);
    polled(&sentinels).await;
    take_down(stale);
    polled(restarted).await;
    restarted.iter().for_each(|it| name_primary(it, &current, 0));
    polled(restarted).await;

    name_primary(stale, &former, 1);

    polled(&sentinels).await;
    assert!(channel.is_open(), "the client has left the current primary");
}

/// Sentinels that the URL does not name can teach the restarted ones the former epoch.
#[tokio::test]
async fn epoch_that_rises_again_for_the_same_primary_is_no_failover() {
    let server = RedisServer::start();
    let [primary, sentinels @ ..] = [(); 2].map(|()| Proxy::start(server.address()));
    name_primary(&sentinels[0], &primary, 3);
    let (backend, lock) = (backend_of(&sentinels), lock("k", "ours"));
    let older = backend.open().await.unwrap();
    outlast_gossip().await;
    for epoch in [0, 3] {
        name_primary(&sentinels[0], &primary, epoch);
        polled(&sentinels).await;
    }
    let events = Arc::downgrade(&Contender::event_log());
    let _newer = backend.open_listening(events).await.unwrap();

    hold(&*older, &lock).await;

    assert_eq!(older.release(&lock, CLAIM).await.unwrap(), Released::Freed);
}
