//! With `early_confirm=true`, the first waiter's confirmation waits in Redis for the release.

use distlock::settings::LockFormat;
use distlock::{LockClient, LockGuard};
use testkit::{
    CommandLog, Proxy, RedisServer, eventually, free_port, patient, ran_in_own_process, unique_key,
    woken_within,
};

use crate::common::{ANSWERED, LONG, LockText, WOKEN, ms, queued_at, unpolled};
use crate::logged;

const OPTION: &str = "?early_confirm=true";

/// An instance whose early confirmations wait for five seconds, and that never polls.
async fn instance(url: String) -> LockClient {
    let locks = unpolled(patient(url).wait(LONG).claim_lease(ms(10_000)));
    locks.on(&unique_key("connects")).run(async |_| ()).await.unwrap();
    locks
}

fn clients(server: &RedisServer, kind: &str) -> usize {
    server.run::<redis::InfoDict>(&["INFO", "clients"]).get(kind).unwrap()
}

fn pops(server: &RedisServer) -> bool {
    server.run::<String>(&["INFO", "commandstats"]).contains("bzpopmin")
}

/// Hands a lock from `holder` to `waiter`. `before` runs while the waiter is queued.
async fn hand_over(
    server: &RedisServer,
    [holder, waiter]: [&LockClient; 2],
    before: impl AsyncFnOnce(&str),
) -> LockGuard {
    let key = unique_key("early");
    let guard = holder.on(&key).acquire().await.unwrap();
    let waiting = tokio::spawn(waiter.on(&key).acquire());
    queued_at(server, &key, 1).await;
    before(&key).await;
    guard.release().await.unwrap();
    woken_within(WOKEN, waiting).await.unwrap().unwrap().unwrap()
}

/// Hands locks over until the waiter has confirmed one early. The first opens its further connection.
async fn warm_up(server: &RedisServer, instances: [&LockClient; 2]) {
    server.run::<()>(&["CONFIG", "RESETSTAT"]);
    eventually("the waiter confirms early", LONG, async || {
        hand_over(server, instances, async |_| ()).await.release().await.unwrap();
        pops(server)
    })
    .await;
}

async fn confirmation_waits(server: &RedisServer) {
    eventually("a confirmation waits", LONG, async || clients(server, "blocked_clients") == 1)
        .await;
}

#[tokio::test]
async fn hand_over_needs_no_request_after_the_release_and_logs_no_warning() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let (holder, waiter) = (instance(server.url()).await, instance(proxy.url() + OPTION).await);
    warm_up(&server, [&holder, &waiter]).await;

    let guard = hand_over(&server, [&holder, &waiter], async |_| {
        confirmation_waits(&server).await;
        proxy.delay_requests(LONG);
    });

    let guard = guard.await;
    assert_eq!(server.run::<String>(&["GET", guard.key()]), guard.owner());
    assert!(server.run::<u128>(&["PTTL", guard.key()]) >= guard.remaining().as_millis());
    assert_eq!(logged::warnings(), [""; 0]);
}

#[tokio::test]
async fn deadline_counts_from_when_the_early_confirmation_was_sent() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let (holder, waiter) = (instance(server.url()).await, instance(proxy.url() + OPTION).await);
    warm_up(&server, [&holder, &waiter]).await;

    let guard = hand_over(&server, [&holder, &waiter], async |_| {
        confirmation_waits(&server).await;
        proxy.delay_requests(LONG);
        proxy.delay_replies(ANSWERED);
    });

    let guard = guard.await;
    let stored: u128 = server.run(&["PTTL", guard.key()]);
    assert!(guard.remaining().as_millis() <= stored, "{guard:?}, and the store has {stored} ms");
}

#[tokio::test]
async fn without_the_option_an_instance_sends_no_further_command_and_opens_no_further_connection() {
    for parameters in ["", "?early_confirm=false"] {
        let server = RedisServer::start();
        let (log, proxy) = (CommandLog::start(&server), Proxy::start(server.address()));
        let (holder, waiter) =
            (instance(server.url()).await, instance(proxy.url() + parameters).await);
        let start = log.mark();

        for _ in 0..3 {
            let guard = hand_over(&server, [&holder, &waiter], async |key| {
                let places: Vec<String> =
                    server.run(&["HVALS", &format!("distlock:{{{key}}}:waiters")]);
                assert!(!places[0].starts_with('0'), "it asks for a wake key: {places:?}");
            });
            guard.await.release().await.unwrap();
        }

        assert_eq!(proxy.connections(), 3, "the callers', the driver's and its subscriber");
        let commands = log.since(start);
        // Each hand-over: a try, a place in the queue, its confirmation, and the release.
        let of_waiter = proxy.requests().into_iter().filter(|it| it.contains(" early:"));
        assert_eq!(of_waiter.count(), 3 * 4, "{commands:#?}");
        assert!(!pops(&server));
        assert_eq!(server.run::<u32>(&["DBSIZE"]), 0);
    }
}

/// A connection that asked these sentinels would lead the client back to the former primary.
#[tokio::test]
async fn further_connection_ignores_sentinels_that_have_restarted_from_an_old_file() {
    let [former, current] = [(); 2].map(|()| RedisServer::start());
    let file = |primary: &RedisServer, epoch: u32| {
        let port = primary.port();
        format!(
            "sentinel monitor orders 127.0.0.1 {port} 1\nsentinel config-epoch orders {epoch}\n"
        )
    };
    let sentinel = RedisServer::sentinel(free_port(), &file(&current, 2), &[]);
    let link = Proxy::start(sentinel.address());
    let url = format!("redis-sentinel://{}/orders{OPTION}", link.address());
    let (holder, waiter) = (instance(current.url()).await, instance(url).await);
    holder.listen();
    waiter.listen();
    let subscribers = || current.run::<(String, u32)>(&["PUBSUB", "NUMSUB", "distlock:all"]).1;
    eventually("both drivers are connected", LONG, async || subscribers() == 2).await;
    let _guard = holder.on("stock").acquire().await.unwrap();
    // For five seconds after its first answer, a client ignores every older epoch.
    tokio::time::sleep(ms(5_000)).await;
    sentinel.recreate_sentinel(&file(&former, 1));

    warm_up(&current, [&holder, &waiter]).await;

    // The client asks again only after it has processed the previous answer.
    let polls = || link.requests().iter().filter(|it| it.contains("SENTINEL MASTER")).count();
    let before = polls();
    eventually("the sentinel is polled twice", LONG, async || polls() >= before + 2).await;
    let second_holder = waiter.on("stock").try_acquire().await.unwrap();
    assert!(second_holder.is_none(), "the former primary has granted a held lock");
}

#[tokio::test]
async fn connection_that_was_closed_while_idle_is_opened_again_without_a_warning() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let server = RedisServer::start();
    let (holder, waiter) = (instance(server.url()).await, instance(server.url() + OPTION).await);
    warm_up(&server, [&holder, &waiter]).await;
    let mut further = String::new();
    let guard = hand_over(&server, [&holder, &waiter], async |_| {
        confirmation_waits(&server).await;
        let list: String = server.run(&["CLIENT", "LIST"]);
        let line = list.lines().find(|line| line.contains(" cmd=bzpopmin ")).unwrap();
        line.split([' ', '=']).nth(1).unwrap().clone_into(&mut further);
    });
    guard.await.release().await.unwrap();

    server.run::<()>(&["CLIENT", "KILL", "ID", &further]);
    // A hand-over that needs no further connection gives the driver's thread a turn to notice that.
    let guard = holder.on("read").acquire().await.unwrap();
    let reader = tokio::spawn(waiter.on("read").shared().run(async |_| ()));
    queued_at(&server, "read", 1).await;
    guard.release().await.unwrap();
    reader.await.unwrap().unwrap();

    warm_up(&server, [&holder, &waiter]).await;
    assert_eq!(logged::warnings(), [""; 0]);
}

#[tokio::test]
async fn refused_command_or_connection_costs_one_warning_and_no_call() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    for (rule, cause) in [("-bzpopmin", "refused BZPOPMIN"), ("+@all", "refused")] {
        let server = RedisServer::start();
        server.run::<()>(&["ACL", "SETUSER", "default", rule]);
        let proxy = Proxy::start(server.address());
        let holder = instance(server.url()).await;
        let waiter = instance(proxy.url() + OPTION).await;
        if rule == "+@all" {
            waiter.listen();
            eventually("it has its usual sockets", LONG, async || proxy.connections() == 3).await;
            proxy.refuse();
        }
        let hand_over = async || {
            hand_over(&server, [&holder, &waiter], async |_| ()).await.release().await.unwrap();
        };

        eventually("a warning", LONG, async || {
            hand_over().await;
            !logged::warnings().is_empty()
        })
        .await;
        let connections = proxy.connections();
        for _ in 0..5 {
            hand_over().await;
        }

        let warnings = logged::warnings();
        let [warning] = &warnings[..] else { panic!("{warnings:#?}") };
        for words in [cause, "+bzpopmin", "one more connection", "remove early_confirm"] {
            assert!(warning.contains(words), "{warning}");
        }
        assert_eq!(proxy.connections(), connections);
        logged::take();
    }
}

#[tokio::test]
async fn option_counts_as_an_unused_parameter_wherever_it_cannot_work() {
    let with_option = |url: &str| LockClient::builder().url(url.to_owned() + OPTION);
    let nodes = ["a", "b", "c"].map(|host| format!("redis://{host}/{OPTION}"));
    for builder in [
        with_option("redis-cluster://a,b"),
        with_option("redlock://a,b,c/"),
        LockClient::builder().quorum(nodes),
        with_option("redisson+redis://a/"),
        with_option("redisson+redis-sentinel://a,b/orders"),
        with_option("redis://a/").format(LockFormat::Redisson),
        with_option("redis://a/").min_replicas(1),
        with_option("redis://a/").leave_free(ms(10)),
        with_option("memory:"),
    ] {
        let locks = builder.build().unwrap();
        assert_eq!(locks.__ignored_parameters(), ["early_confirm"], "{}", locks.address());
    }
    for url in ["redis://a/", "valkey://a/2", "redis-sentinel://a,b/orders"] {
        assert_eq!(with_option(url).build().unwrap().__ignored_parameters(), [""; 0], "{url}");
    }
}
