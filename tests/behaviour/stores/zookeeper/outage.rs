//! Calls that give up during an outage which the session outlasts. ZooKeeper's client keeps their
//! requests, and sends them when the outage ends.

use distlock::{LockClient, LockErrorKind};
use futures_util::future::join_all;
use testkit::{Proxy, ZookeeperServer, eventually, unique_key};

use super::SOON;
use super::cable::Cable;
use crate::common::{LockText, literal, ms};
use crate::waiting::outage::runs_unlocked;

#[tokio::test]
async fn calls_that_gave_up_while_connections_were_refused_lock_nothing_afterwards() {
    calls_that_gave_up_lock_nothing(refuse).await;
}

#[tokio::test]
async fn calls_that_gave_up_on_a_silent_connection_lock_nothing_afterwards() {
    calls_that_gave_up_lock_nothing(Proxy::stall).await;
}

#[tokio::test]
async fn any_number_of_calls_run_unlocked_while_connections_are_refused() {
    any_number_of_calls_run_unlocked(refuse).await;
}

#[tokio::test]
async fn any_number_of_calls_run_unlocked_on_a_silent_connection() {
    any_number_of_calls_run_unlocked(Proxy::stall).await;
}

async fn calls_that_gave_up_lock_nothing(fault: fn(&Proxy)) {
    let outage = Outage::begin("web-1", fault).await;
    let before = outage.cable.creations();

    let call = |at| {
        let call = outage.client.on(&format!("k{at}")).wait(ms(200));
        if at % 2 == 0 { call.fencing().acquire() } else { call.acquire() }
    };
    for outcome in join_all((0..300).map(call)).await {
        let error = outcome.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    }
    outage.end().await;

    assert_eq!(outage.cable.creations() - before, 0);
}

async fn any_number_of_calls_run_unlocked(fault: fn(&Proxy)) {
    // With so long a name, the session has room for about 60 nodes.
    let outage = Outage::begin(&"long".repeat(4_000), fault).await;

    for round in 0..10 {
        let keys: Vec<_> = (0..30).map(|at| format!("k{round}:{at}")).collect();
        let calls = keys.iter().map(|key| runs_unlocked(&outage.client, key, ms(200)));
        for outcome in join_all(calls).await {
            assert!(outcome.unwrap());
        }
    }
    outage.end().await;

    assert!(!runs_unlocked(&outage.client, "afterwards", SOON).await.unwrap());
}

fn refuse(network: &Proxy) {
    network.refuse();
    network.cut();
}

struct Outage {
    client: LockClient,
    network: Proxy,
    /// Sees what has passed `network`.
    cable: Cable,
}

impl Outage {
    /// Connects a client, and returns once its calls fail because of `fault`.
    async fn begin(instance: &str, fault: fn(&Proxy)) -> Self {
        let cable = Cable::to(&ZookeeperServer::shared().address());
        let network = Proxy::blind(cable.address().parse().unwrap());
        let url = format!("zookeeper://{}/{}?session=300s", network.address(), unique_key("out"));
        let builder = LockClient::builder().url(url).instance(instance).connect_timeout(SOON);
        let client = builder.wait(SOON).connect().await.unwrap();
        client.on("before").run(async |_| {}).await.unwrap();
        fault(&network);
        let is_known = async || runs_unlocked(&client, "probe", ms(0)).await.unwrap_or(false);
        eventually("the client knows of the outage", SOON, is_known).await;
        Self { client, network, cable }
    }

    /// Returns once the server has answered all that the client kept, since replies come in order.
    async fn end(&self) {
        self.network.heal();
        let is_answered = async || self.client.holder(literal("probe")).await.is_ok();
        eventually("the server answers", SOON, is_answered).await;
    }
}
