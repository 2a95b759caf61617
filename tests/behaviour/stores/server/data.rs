//! The server loses its data or its scripts, or has no memory left.

use distlock::LockErrorKind;
use testkit::{Data, Proxy, RedisServer, eventually, patient, ran_in_own_process};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{body_with, builder, owner, run};
use crate::common::{
    ANSWERED, LONG, LockText, PAST_ONE_LEASE, RENEWED, WOKEN, ms, never_ends, queued_at, renews,
    unpolled,
};
use crate::logged;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forgotten_scripts_are_sent_again() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let waiting = builder(&server).build().unwrap();
    let fault = async {
        let waiter = tokio::spawn(waiting.on("scripts").wait(LONG).acquire());
        for _ in 0..60 {
            run(&server, &["SCRIPT", "FLUSH"]).await;
            tokio::time::sleep(ms(50)).await;
        }
        run(&server, &["SCRIPT", "FLUSH"]).await;
        drop(waiter);
    };

    body_with(&client, "scripts", (RENEWED, PAST_ONE_LEASE), fault).await.unwrap();

    run(&server, &["SCRIPT", "FLUSH"]).await;
    let guard = client.on("scripts").acquire().await.unwrap();
    run(&server, &["SCRIPT", "FLUSH"]).await;
    guard.release().await.unwrap();
    assert_eq!(owner(&server, "scripts").await, None);
}

/// No lock can prevent Redis from losing data, but the holder finds out at its next renewal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_learns_of_a_restart_without_data_at_its_next_renewal() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let rival = builder(&server).build().unwrap();
    let lease = ms(3_000);
    let fault = async {
        server.restart(Data::Lost);
        let guard = rival.on("forgotten").acquire().await.unwrap();
        tokio::time::sleep(lease).await;
        assert!(!guard.is_lost());
        assert_eq!(owner(&server, "forgotten").await.as_deref(), Some(guard.owner()));
        guard.release().await.unwrap();
    };
    let (begin, begun) = oneshot::channel::<()>();
    let call = client.on("forgotten").lease(lease).run(|held| async move {
        begin.send(()).expect("the other end waits");
        never_ends(held).await;
    });
    let fault = async {
        begun.await.expect("it has the lock");
        fault.await;
    };

    let (outcome, ()) = tokio::join!(call, fault);

    let error = outcome.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false });
    // The store reported the loss; the lease did not merely run out unconfirmed.
    assert!(error.to_string().contains("is gone, or has another holder"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_gets_in_after_everything_was_flushed() {
    let server = RedisServer::start();
    let (client, waiting) = (builder(&server).build().unwrap(), unpolled(builder(&server)));
    let guard = client.on("flushed").lease(ms(2_000)).acquire().await.unwrap();
    let waiter = tokio::spawn(waiting.on("flushed").wait(LONG).acquire());
    queued_at(&server, "flushed", 1).await;
    let start = Instant::now();

    run(&server, &["FLUSHALL"]).await;

    guard.lost().await;
    let error = guard.check().unwrap_err();
    assert!(error.to_string().contains("is gone, or has another holder"), "{error}");
    let guard = waiter.await.unwrap().unwrap();
    // No message came, so the waiter polls when the holder's lease would have ended.
    assert!(start.elapsed() < WOKEN, "{:?}", start.elapsed());
    assert_eq!(owner(&server, "flushed").await.as_deref(), Some(guard.owner()));
}

/// Full memory is reported, and locks that are held can still be renewed and released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_server_keeps_what_is_held() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let fault = async {
        run(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
        // With fencing, the acquire is a transaction.
        let request = client.on("other").wait(ANSWERED);
        let fenced = client.on("fenced").wait(ANSWERED).fencing();
        let (plain, fenced) = tokio::join!(request.acquire(), fenced.acquire());
        for error in [plain.unwrap_err(), fenced.unwrap_err()] {
            assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
            assert!(error.to_string().contains("OOM"), "{error}");
        }
    };

    body_with(&client, "full", (ms(3_000), ms(2_500)), fault).await.unwrap();

    assert_eq!(owner(&server, "full").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_is_renewed_after_a_reconnect_to_a_server_too_full_to_subscribe() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    let guard = client.on("full").lease(2 * RENEWED).acquire().await.unwrap();
    run(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    // Redis 8.8 refuses the command by itself. For older servers, the proxy does.
    if redis::cmd("SUBSCRIBE").arg("any").exec_async(&mut server.connection().await).await.is_ok() {
        proxy.answer_all("SUBSCRIBE", "-OOM command not allowed when used memory > 'maxmemory'.");
    }

    proxy.cut();

    tokio::select! {
        () = renews(&client, 2) => {}
        () = guard.lost() => panic!("the lock was lost"),
    }
    guard.release().await.unwrap();
    eventually("a warning", LONG, async || !logged::about("waiters poll").is_empty()).await;
    let lines = logged::about("waiters poll");
    assert!(matches!(&lines[..], [line] if line.contains("out of memory")), "{lines:?}");
    assert_eq!(logged::about("distlock:*"), [""; 0]);
}
