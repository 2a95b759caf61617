//! Proxies and Redis's `timeout` end idle sockets, and a socket can die without closing.

use testkit::{Proxy, RedisServer, eventually, patient, ran_in_own_process, woken_within};
use tokio::time::sleep;

use super::{HOUR, Setup, Waiter, served_waiter};
use crate::common::{LONG, LockText, RENEWED, SOON, calls_wait, literal, ms, renews};
use crate::logged;

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn heartbeat_keeps_the_subscriber_behind_a_proxy_with_an_idle_limit() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.forget_idle(ms(8_000));
    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    let guard = locks.on("stock").lease(HOUR).acquire().await.unwrap();
    let _renewed_each_second = locks.on("other").lease(RENEWED).acquire().await.unwrap();
    renews(&locks, 12).await;

    patient(server.url()).build().unwrap().force_unlock(literal("stock")).await.unwrap();

    woken_within(SOON, guard.lost()).await.expect("the message arrives");
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn subscriber_that_does_not_answer_its_heartbeat_is_replaced() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).response_timeout(SOON).wait(LONG).connect().await.unwrap();
    let guard = locks.on("stock").acquire().await.unwrap();

    proxy.drop_next_reply("SUBSCRIBE");

    let is_new_subscriber = |it: &&String| it.starts_with("SUBSCRIBE") && it.ends_with(":all");
    eventually("it subscribes on a new socket", LONG, async || {
        proxy.requests().iter().filter(is_new_subscriber).count() > 1
    })
    .await;
    guard.check().unwrap();
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn idle_connection_that_does_not_answer_its_heartbeat_is_replaced() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).response_timeout(SOON).wait(LONG).connect().await.unwrap();
    let _guard = locks.on("stock").lease(HOUR).acquire().await.unwrap();

    proxy.drop_next_reply("HELLO");

    // No renewal is due for 20 minutes, but a lost connection makes the driver verify its locks.
    let is_verified = async || locks.stats().locks.iter().any(|it| it.renewed > 0);
    eventually("the lock is renewed on a new connection", 2 * LONG, is_verified).await;
}

/// Short, uncontended calls leave the driver idle. It could not log in again.
#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn idle_driver_outlasts_the_timeout_of_redis_after_a_change_of_password() {
    let server = RedisServer::with_arguments(&["--timeout", "30"]);
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all"]);
    let proxy = Proxy::start(server.address());
    let url = format!("redis://app:old@{}", proxy.address());
    let locks = patient(url).wait(LONG).connect().await.unwrap();
    let guard = locks.on("stock").lease(3 * ms(34_000)).acquire().await.unwrap();
    let before = proxy.requests().len();

    server.run::<()>(&["ACL", "SETUSER", "app", "resetpass", ">new"]);

    eventually("the first renewal succeeds", 2 * LONG, async || {
        locks.on("short").lease(LONG).run(async |_| sleep(ms(500)).await).await.unwrap();
        locks.stats().locks.iter().any(|it| it.renewed > 0)
    })
    .await;
    let sent = proxy.requests().split_off(before);
    let count = |command| sent.iter().filter(|it| it.starts_with(command)).count();
    // One heartbeat goes with the `HELLO`. Others may follow the greeting and the renewal.
    assert!(count("HELLO") == 1 && (1..=4).contains(&count("SUBSCRIBE")), "{sent:#?}");
    assert_eq!(served_waiter(&locks, &server).await, Waiter::Listens);
    guard.check().unwrap();
}

on_every_setup! {
    #[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
    short_timeout_of_redis_loses_no_lock_and_logs_no_warning
}

async fn short_timeout_of_redis_loses_no_lock_and_logs_no_warning(scheme: &str) {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let setup = Setup::start(scheme, &["--timeout", "3"]).await;
    let connect = || patient(&setup.url).lease(HOUR).wait(LONG).connect();
    let (holder, idle) = (connect().await.unwrap(), connect().await.unwrap());
    let guard = holder.on("stock").acquire().await.unwrap();

    // Redis ends the idle connections several times.
    sleep(ms(13_000)).await;

    let waiter = tokio::spawn(idle.on("stock").run(async |_| ()));
    calls_wait(&idle, "stock", 1).await;
    guard.check().unwrap();
    assert_eq!(logged::warnings(), [""; 0]);
    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap();
}
