//! A subscriber can end while the other socket of its connection still delivers replies.

use testkit::scripts::{CONTEND, call_of};
use testkit::{Proxy, RedisServer, patient, woken_within};

use super::has_subscribers;
use crate::common::{LONG, LockText, WOKEN, unpolled};

#[tokio::test]
async fn waiter_asks_again_if_its_subscriber_ends_while_it_joins_the_queue() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let holder = patient(server.url()).wait(LONG).lease(LONG).build().unwrap();
    let locks = unpolled(patient(proxy.url()).wait(LONG).response_timeout(LONG));
    let guard = holder.on("stock").acquire().await.unwrap();
    // The driver reconnects for this lock, which shows that it has noticed the subscriber's end.
    let _other = locks.on("other").lease(LONG).acquire().await.unwrap();
    let queued = proxy.hold_next_reply(&call_of(CONTEND));
    let waiter = tokio::spawn(locks.on("stock").run(async |_| ()));
    queued.reached().await;

    proxy.refuse();
    server.run::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    guard.release().await.unwrap();
    proxy.heal();
    has_subscribers(&server, 1).await;
    queued.open();

    woken_within(WOKEN, waiter).await.expect("the lock is free").unwrap().unwrap();
}
