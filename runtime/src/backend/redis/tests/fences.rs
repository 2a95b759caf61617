//! Fencing tokens from a server's counter.

use futures_util::future::join_all;
use testkit::is_redis_6;

use super::*;
use crate::backend::redis::command::fence::FENCE;
use crate::backend::{Channel, Lock};

async fn token(channel: &dyn Channel, lock: &Lock) -> u64 {
    match channel.issue_token(lock, Some(LEASE)).await.unwrap() {
        Issued::Token(token) => token,
        other => panic!("no token for {lock:?}: {other:?}"),
    }
}

#[tokio::test]
async fn a_counter_that_is_lost_goes_on_from_the_clock() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    let ours = lock("k", "ours");
    let mut last = 0;
    for _ in 0..20 {
        for event in [["DEL", FENCE].as_slice(), &["FLUSHALL"], &["PING"]] {
            server.run::<redis::Value>(event);
            let next = token(&*channel, &ours).await;
            assert!(next > last, "{next} after {last} and {event:?}");
            last = next;
        }
    }
}

#[tokio::test]
async fn a_counter_that_is_lost_in_the_same_millisecond_goes_on_all_the_same() {
    let server = RedisServer::start();
    server.run::<()>(&["SET", "k", "ours"]);
    let mut pipeline = redis::pipe();
    for _ in 0..20 {
        for _ in 0..3 {
            let script = include_str!("../lua/issue_token.lua");
            pipeline.cmd("EVAL").arg(script).arg(&["2", "k", FENCE, "ours", "0"]);
        }
        pipeline.cmd("DEL").arg(FENCE).ignore();
    }
    let mut connection = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
    let tokens: Vec<u64> = pipeline.query(&mut connection).unwrap();
    assert!(tokens.is_sorted_by(|token, next| token < next), "{tokens:?}");
}

/// Models a clock that was set back: the counter is ahead, and tokens must still grow.
#[tokio::test]
async fn tokens_grow_while_the_clock_is_behind_however_many_are_issued() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    let ours = lock("k", "ours");
    let now = token(&*channel, &ours).await;
    server.run::<String>(&["XADD", FENCE, "MAXLEN", "0", "4000000000000-2040", "", ""]);
    let mut last = now;
    for round in 0..40 {
        // Both by transaction and by script.
        let take = (round % 3 != 0).then_some(LEASE);
        let Issued::Token(next) = channel.issue_token(&ours, take).await.unwrap() else {
            panic!("no token");
        };
        assert!(next > last && next < 1 << 53, "{next} after {last}");
        last = next;
    }
    // A request that overflows the millisecond is repeated.
    assert!((40..=80).contains(&(last - (4_000_000_000_000 * 2048 + 2040))), "{last}");
}

#[tokio::test]
async fn all_keys_share_a_counter_that_stays_small() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    for i in 0..100 {
        let ours = lock(&format!("stock:{i}"), "ours");
        token(&*channel, &ours).await;
        channel.release(&ours, CLAIM).await.unwrap();
    }
    assert_eq!(server.run::<Vec<String>>(&["KEYS", "*"]), [FENCE]);
    assert_eq!(server.run::<u64>(&["XLEN", FENCE]), 0);
    assert!(server.run::<u64>(&["MEMORY", "USAGE", FENCE]) < 2048);
}

#[tokio::test]
async fn concurrent_acquires_share_one_token() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    server.run::<()>(&["SET", "stock:7", "theirs", "PX", "60000"]);
    server.run::<()>(&["LPUSH", "stock:8", "a list"]);
    // From here on there is a counter.
    token(&*channel, &lock("first", "ours")).await;
    server.run::<()>(&["CONFIG", "RESETSTAT"]);
    let locks: Vec<_> = (0..20).map(|i| lock(&format!("stock:{i}"), "ours")).collect();

    let issued = join_all(locks.iter().map(|lock| channel.issue_token(lock, Some(LEASE)))).await;

    let mut tokens = Vec::new();
    for (index, issued) in issued.into_iter().enumerate() {
        match (index, issued) {
            (7, issued) => assert_eq!(issued.unwrap(), Issued::HeldBy("theirs".into())),
            (8, issued) => assert_eq!(kind_of(issued), StoreErrorKind::Foreign),
            (_, Ok(Issued::Token(token))) => tokens.push(token),
            (_, issued) => panic!("{issued:?}"),
        }
    }
    assert_eq!(tokens.len(), 18);
    // The first request is sent alone, at once. On Redis 6, each is a script of its own.
    assert_eq!(server.calls_of("xadd"), if is_redis_6() { 18 } else { 2 });
    for lock in &locks[..7] {
        channel.release(lock, CLAIM).await.unwrap();
        let next = Lock::new(lock.key.clone(), "next".into());
        assert!(token(&*channel, &next).await > *tokens.iter().max().unwrap());
    }
}

#[tokio::test]
async fn another_type_where_the_counter_should_be_is_named() {
    let server = RedisServer::start();
    let channel = server.backend().open().await.unwrap();
    server.run::<()>(&["LPUSH", FENCE, "a list"]);
    let channel = channel.into_node().unwrap();
    let ours = lock("k", "ours");
    let issued = channel.issue_token(&ours, Some(LEASE)).await;
    for issued in [issued, channel.issue_token(&ours, None).await, channel.raise(&ours, 1).await] {
        let error = issued.unwrap_err();
        assert_eq!(error.kind, StoreErrorKind::Permanent);
        assert!(error.message.contains(FENCE), "{error}");
    }
}

/// No other client may come between a grant and its token.
#[tokio::test]
async fn without_the_permission_to_issue_a_token_nothing_is_taken() {
    let server = RedisServer::start();
    let rules = ["+@all", "-xadd", "~*", "&*"];
    let channel = server.backend_as("app", &rules).open().await.unwrap();
    let error = channel.issue_token(&lock("k", "ours"), Some(LEASE)).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Permanent);
    // Redis 6 does not name the command. It needs a script, which leaves the lock to the caller's release.
    let named = if is_redis_6() { "grant the commands" } else { "xadd" };
    assert!(error.message.contains(named), "{error}");
    assert_eq!(server.run::<bool>(&["EXISTS", "k"]), is_redis_6());
}

/// The first reply says that there is no counter, and the second request gets no reply.
#[tokio::test]
async fn a_token_in_two_steps_ends_within_two_timeouts() {
    let server = RedisServer::start();
    let mut config = server.config();
    config.settings.response_timeout = Duration::from_secs(3);
    let channel = RedisBackend::new(config).open().await.unwrap();
    let mut pausing = std::net::TcpStream::connect(server.address()).unwrap();
    // Wait until the server has accepted this connection.
    std::io::Write::write_all(&mut pausing, b"PING\r\n").unwrap();
    std::io::Read::read_exact(&mut pausing, &mut [0; 7]).unwrap();
    // After this round trip the server has polled `pausing` and found it empty. If frozen earlier,
    // it would read that connection first on resuming.
    assert_eq!(server.run::<String>(&["PING"]), "PONG");
    server.pause();
    let begun = std::time::Instant::now();
    let ours = lock("k", "ours");
    let issuing = channel.issue_token(&ours, Some(LEASE));
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        // The server reads this between the two steps.
        std::io::Write::write_all(&mut pausing, b"CLIENT PAUSE 20000 WRITE\r\n").unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        server.resume();
    };
    let (issued, ()) = tokio::join!(biased; issuing, meanwhile);
    let took = begun.elapsed();
    // On Redis 6, one script takes both steps.
    let failure = (!is_redis_6()).then_some(StoreErrorKind::Unavailable);
    assert_eq!(issued.err().map(|error| error.kind), failure);
    assert_eq!(server.run::<String>(&["GET", "k"]), "ours", "the first step was done");
    assert!(took < Duration::from_millis(2 * 3000 + 1500), "{took:?}");
}
