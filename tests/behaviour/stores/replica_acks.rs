//! `min_replicas` on one server, with a proxy that answers `WAIT`. The tests in `replicas` have real
//! replicas, and are slow.

use distlock::LockClient;
use testkit::scripts::{CONTEND, RENEW, call_of};
use testkit::{Proxy, RedisServer, eventually, patient};

use crate::common::{LONG, LockText, literal};

const WAIT: &str = "WAIT 1";

/// A server whose replica seems to acknowledge everything. No renewal is due while a test lasts.
async fn start() -> (RedisServer, Proxy, LockClient) {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.answer_all(WAIT, ":1");
    let builder = patient(proxy.url()).min_replicas(1).lease(10 * LONG).wait(LONG);
    (server, proxy, builder.connect().await.unwrap())
}

fn sent(proxy: &Proxy, command: &str) -> usize {
    proxy.requests().iter().filter(|request| request.starts_with(command)).count()
}

#[tokio::test]
async fn try_lock_of_each_kind_fails_unless_the_replica_acknowledges() {
    let (_server, proxy, locks) = start().await;
    let requests = [
        locks.on("exclusive"),
        locks.on("fenced").fencing(),
        locks.on("read").shared(),
        locks.on("semaphore").max_holders(2),
    ];
    for request in requests {
        proxy.answer_next(WAIT, ":0");

        let error = request.try_acquire().await.unwrap_err();

        assert!(error.to_string().contains("0 of the 1 replicas"), "{error}");
    }
}

#[tokio::test]
async fn waiter_that_finds_the_key_free_waits_for_the_replica() {
    let (server, proxy, locks) = start().await;
    server.run::<()>(&["SET", "stock", "another program", "EX", "600"]);
    let contend = proxy.hold_next_request(&call_of(CONTEND));
    let waiter = tokio::spawn(locks.on("stock").acquire());
    contend.reached().await;
    server.run::<()>(&["DEL", "stock"]);
    proxy.answer_next(WAIT, ":0");

    contend.open();
    let _guard = waiter.await.unwrap().unwrap();

    assert!(sent(&proxy, WAIT) >= 2, "granted before the replica had it: {:#?}", proxy.requests());
}

#[tokio::test]
async fn locks_that_share_a_wait_each_get_their_own_result() {
    let keys = ["a", "b"];
    for taken in keys {
        let (server, proxy, locks) = start().await;
        let renewal_of = |count: usize| format!("{} {count}", call_of(RENEW));
        let first_round = proxy.hold_next_reply(&renewal_of(1));
        let first = tokio::spawn(locks.on("first").acquire());
        first_round.reached().await;
        let calls = keys.map(|key| (key, tokio::spawn(locks.on(key).try_acquire())));
        // These replies follow the grants on one connection, so both calls then await the next round.
        for key in keys {
            let is_granted = async || locks.holder(literal(key)).await.unwrap().is_some();
            eventually("the primary grants the lock", LONG, is_granted).await;
        }
        server.run::<()>(&["SET", taken, "another program", "EX", "600"]);

        first_round.open();

        for (key, call) in calls {
            let outcome = call.await.unwrap();
            assert_eq!(matches!(outcome, Ok(Some(_))), key != taken, "{key}: {outcome:?}");
        }
        assert!(sent(&proxy, &renewal_of(2)) > 0, "no shared round: {:#?}", proxy.requests());
        drop(first.await.unwrap().unwrap());
    }
}
