//! URLs with several hosts, of which one is silent.

use std::time::Duration;

use futures_util::future::join_all;
use testkit::{Proxy, ZookeeperServer, eventually, patient, unique_key};

use super::SOON;
use crate::common::{LockText, literal};

/// Two ways to the shared server, and the start of a URL with both.
pub(super) fn two_hosts() -> ([Proxy; 2], String) {
    let server = ZookeeperServer::shared().address().parse().unwrap();
    let hosts = [(); 2].map(|()| Proxy::blind(server));
    let url = format!("zookeeper://{},{}/hosts", hosts[0].address(), hosts[1].address());
    (hosts, url)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_client_skips_a_silent_host() {
    let ([silent, _other], url) = two_hosts();
    silent.blackhole();

    // Each client begins with a host of its own choice.
    let tries = (0..12).map(async |_| {
        // To wait the silent host out would take a quarter of the session.
        let client = patient(format!("{url}?session=300s")).wait(SOON / 3).connect().await?;
        client.on(&unique_key("silent")).wait(SOON).acquire().await?.release().await
    });

    let failures: Vec<_> = join_all(tries).await.into_iter().filter_map(Result::err).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

/// A second greeting of the silent host would cost another quarter of the session, and often the lock.
/// To ask it for its role costs nothing, and happens whenever the other is slow to tell its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_whose_host_falls_silent_goes_straight_to_the_other() {
    let holders = (0..6).map(async |_| {
        let (hosts, url) = two_hosts();
        let client = patient(format!("{url}?session=40s")).wait(SOON).connect().await.unwrap();
        let key = unique_key("moves");
        let guard = client.on(&key).acquire().await.unwrap();
        let used = hosts.iter().max_by_key(|host| host.connections()).unwrap();

        used.blackhole();

        let is_answered = async || client.holder(literal(&key)).await.is_ok();
        eventually("the other host answers", SOON, is_answered).await;
        let greetings = used.swallowed_greetings();
        assert!(greetings.iter().all(|bytes| bytes == b"srvr"), "{greetings:?}");
        assert!(!guard.is_lost());
        guard.release().await.unwrap();
    });
    join_all(holders).await;
}

#[tokio::test]
async fn hosts_that_are_all_silent_are_named() {
    let (hosts, url) = two_hosts();
    hosts.iter().for_each(Proxy::blackhole);
    let client = patient(url).connect_timeout(Duration::from_millis(300)).build().unwrap();

    let error = client.on("k").try_acquire().await.unwrap_err();

    assert!(error.is_retryable(), "{error}");
    assert!(
        hosts.iter().all(|it| error.to_string().contains(&it.address().to_string())),
        "{error}"
    );
}
