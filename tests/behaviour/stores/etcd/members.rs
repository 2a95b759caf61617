//! Members that cannot serve locks: learners, and those that are silent, leaderless or full.

use std::fs;
use std::time::Duration;

use distlock::LockErrorKind;
use testkit::{Etcd, Proxy, eventually, patient, server_folder};
use tokio::time::sleep;

use super::{client, with_users};
use crate::access::tls::Authority;
use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, literal, ms};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_in_the_url_is_skipped() {
    let mut etcd = Etcd::start(&[]).await;
    let learner = etcd.add_learner().await;

    let locks = client(format!("etcd://{learner},{}", etcd.address(0)));
    locks.on("k").try_acquire().await.unwrap().unwrap().release().await.unwrap();

    // A learner may be promoted at any moment.
    let error = client(format!("etcd://{learner}")).on("k").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("is a learner") && error.is_retryable(), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_a_bad_certificate_is_skipped() {
    let (authority, folder) = (Authority::new("ours"), server_folder());
    let identity = authority.issue(&["127.0.0.1"]);
    let [certificate, key] =
        [("cert-file", identity.certificate), ("key-file", identity.key)].map(|(name, pem)| {
            fs::write(folder.path().join(name), pem).unwrap();
            format!("--{name}={}", folder.path().join(name).display())
        });
    let (_etcd, port) = Etcd::with_tls(&[&certificate, &key]).await;
    // The certificate is not for the name.
    let (good, bad) = (format!("127.0.0.1:{port}"), format!("localhost:{port}"));
    let try_at = async |members: [&str; 2]| {
        let builder = patient(format!("etcds://{}", members.join(",")));
        builder.tls_root_cert(authority.pem()).build().unwrap().on("k").try_acquire().await
    };

    try_at([&bad, &good]).await.unwrap().unwrap().release().await.unwrap();

    let down = Proxy::blind(([127, 0, 0, 1], port).into());
    down.refuse();
    for (other, may_pass) in [(&down.address().to_string(), true), (&bad, false)] {
        let error = try_at([&bad, other]).await.unwrap_err();
        assert!(error.to_string().contains("for another host"), "{error}");
        assert_eq!(error.is_retryable(), may_pass, "{error}");
    }
}

/// A client signs in once for all members, so a sign-in that hangs would hold up the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_member_is_skipped_by_a_client_that_signs_in() {
    let etcd = with_users(&[]).await;
    let silent = Proxy::blind(etcd.address(0));
    silent.blackhole();
    let url = format!("etcd://app:p%40ss@{},{}", silent.address(), etcd.address(0));

    let locks = patient(url).wait(ms(10_000)).connect().await.unwrap();

    locks.on("k").acquire().await.unwrap().release().await.unwrap();
    assert!(silent.connections() > 0);
}

/// Such a member hears of no change, so its watches would be silent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_stops_listening_to_a_member_that_has_no_leader() {
    let etcd = Etcd::start(&[]).await;
    let locks = client(etcd.url());
    let watches = async || etcd.metric("etcd_debugging_mvcc_watcher_total").await;
    locks.listen();
    eventually("it listens", LONG, async || watches().await == 1.0).await;

    etcd.lose_majority().await;

    eventually("it has left", LONG / 2, async || watches().await == 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_etcd_grants_nothing_but_its_locks_are_shown_renewed_and_released() {
    let etcd = Etcd::start(&["--quota-backend-bytes", "500000"]).await;
    let holder = client(etcd.url());
    let request = |key| holder.on(key).lease(RENEWED).wait(LONG);
    // A renewal within `min_hold` needs a new lease. Its failure must not fail the other one's.
    let (job, guard) =
        tokio::join!(request("job").min_hold(LONG).acquire(), request("k").acquire());
    let (_job, guard) = (job.unwrap(), guard.unwrap());

    etcd.fill().await;

    let other = patient(etcd.url()).wait(Duration::ZERO).connect().await.unwrap();
    let (owner, _) = other.holder(literal("k")).await.unwrap().unwrap();
    assert_eq!(owner, guard.owner());
    let error = other.on("free").acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    assert!(error.to_string().contains("NOSPACE alarm"), "{error}");

    sleep(PAST_ONE_LEASE).await;
    assert!(!guard.is_lost());
    guard.release().await.unwrap();
    assert!(etcd.entries("k").await.is_empty());
}
