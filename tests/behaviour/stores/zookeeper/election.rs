//! Times in which no server is in service, as during an election.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use distlock::LockClient;
use testkit::{Proxy, eventually, patient, unique_key};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::SOON;
use super::hosts::two_hosts;
use crate::common::{LockText, literal};

/// With `session=300s`, the crate `zookeeper-client` gives a connection 75 seconds. What happens within
/// this time is the relay's own doing.
const ONE_ATTEMPT: Duration = Duration::from_secs(45);

/// Starts a server that answers `srvr` as ZooKeeper does during an election.
async fn server_without_quorum() -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let answer = async |mut client: TcpStream| {
        client.read_exact(&mut [0; 4]).await?;
        client.write_all(b"This ZooKeeper instance is not currently serving requests\n").await
    };
    tokio::spawn(async move {
        loop {
            tokio::spawn(answer(listener.accept().await.unwrap().0));
        }
    });
    address
}

async fn is_answered(client: &LockClient) -> bool {
    client.holder(literal("any")).await.is_ok()
}

/// The lock is valid for 24 seconds. With pauses that double, the client would try to reconnect after
/// 13 seconds, and then after 26.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_outlasts_an_election_that_ends_before_its_deadline() {
    let (hosts, url) = two_hosts();
    let client = patient(format!("{url}?session=40s")).wait(SOON).connect().await.unwrap();
    let guard = client.on(&unique_key("election")).acquire().await.unwrap();

    let electing = server_without_quorum().await;
    hosts.iter().for_each(|host| host.lead_to(electing));
    hosts.iter().for_each(Proxy::cut);
    sleep(Duration::from_secs(17)).await;
    hosts.iter().for_each(Proxy::heal);

    eventually("the holder is answered", SOON, async || is_answered(&client).await).await;
    assert!(!guard.is_lost());
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_host_does_not_keep_the_other_from_being_asked_again() {
    let ([silent, other], url) = two_hosts();
    // The silent host does not time out within this test.
    let client = patient(format!("{url}?session=300s")).connect_timeout(SOON).wait(SOON);
    let client = client.connect().await.unwrap();
    let guard = client.on(&unique_key("election")).acquire().await.unwrap();

    silent.blackhole();
    other.lead_to(server_without_quorum().await);
    let before = other.connections();
    silent.cut();
    other.cut();
    let is_asked = async || other.connections() > before + 5;
    eventually("the other host is asked again", ONE_ATTEMPT, is_asked).await;
    other.heal();

    eventually("the holder is answered", ONE_ATTEMPT, async || is_answered(&client).await).await;
    assert!(!guard.is_lost());
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_that_has_swallowed_a_question_is_asked_again() {
    let (hosts, url) = two_hosts();
    let client = patient(format!("{url}?session=300s")).connect_timeout(Duration::from_secs(3));
    let client = client.wait(SOON).build().unwrap();
    let guard = client.on(&unique_key("election")).acquire().await.unwrap();

    hosts.iter().for_each(Proxy::blackhole);
    hosts.iter().for_each(Proxy::cut);
    let are_asked = async || hosts.iter().all(|host| !host.swallowed_greetings().is_empty());
    eventually("both hosts are asked", SOON, are_asked).await;
    hosts.iter().for_each(Proxy::heal);

    eventually("the holder is answered", ONE_ATTEMPT, async || is_answered(&client).await).await;
    assert!(!guard.is_lost());
    guard.release().await.unwrap();
}

/// After an election, all clients come back together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_that_answers_later_than_the_connect_timeout_is_reached() {
    let (hosts, url) = two_hosts();
    let limit = Duration::from_secs(2);
    let client = patient(format!("{url}?session=300s")).connect_timeout(limit);
    let client = client.wait(SOON).build().unwrap();
    let guard = client.on(&unique_key("election")).acquire().await.unwrap();

    hosts.iter().for_each(|host| host.delay_replies(limit * 3 / 2));
    hosts.iter().for_each(Proxy::cut);

    eventually("the holder is answered", SOON, async || is_answered(&client).await).await;
    hosts.iter().for_each(Proxy::heal);
    assert!(!guard.is_lost());
    guard.release().await.unwrap();
}

/// The asking ends with the session. Only the attempt to open a new one can name the cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_that_does_not_end_costs_the_lock_and_is_named() {
    let (hosts, url) = two_hosts();
    let client = patient(format!("{url}?session=6s")).wait(SOON).connect().await.unwrap();
    let guard = client.on(&unique_key("election")).acquire().await.unwrap();

    let electing = server_without_quorum().await;
    hosts.iter().for_each(|host| host.lead_to(electing));
    hosts.iter().for_each(Proxy::cut);

    let loss = tokio::spawn(async move { guard.lost().await });
    timeout(SOON, loss).await.unwrap().unwrap();
    eventually("the cause is named", SOON, async || {
        let error = client.holder(literal("any")).await.unwrap_err();
        error.to_string().contains("has no quorum")
    })
    .await;
}
