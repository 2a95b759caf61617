//! Faults between the client and Redis, made by a proxy.

mod connections;
mod heirs;
mod long_leases;
mod messages;
mod outages;
mod refusals;
mod releases;
mod renewals;
mod replies;
mod slow_replies;

use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::{LockClient, LockError};
use redis::AsyncCommands;
use testkit::{Proxy, RedisServer, eventually, patient, unique_key};
use tokio::time::Instant;

use crate::common::{LONG, LockText, SOON, literal, ms};

/// A timeout that detects a lost reply quickly, but rarely fires on a merely busy machine.
const RESPONSE: Duration = ms(400);

/// A server with a proxy in front of it, and a key.
struct Scene {
    server: RedisServer,
    proxy: Proxy,
    key: String,
}

/// Makes something go wrong.
type Fault = fn(&Scene);

impl Scene {
    fn new() -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.address());
        Self { server, proxy, key: unique_key("network") }
    }

    fn builder(&self) -> LockClientBuilder {
        LockClient::builder()
            .url(self.proxy.url())
            .response_timeout(RESPONSE)
            .connect_timeout(RESPONSE)
    }

    /// A builder for tests that lose no reply, where a timeout could only fire on a busy machine.
    fn patient(&self) -> LockClientBuilder {
        self.builder().response_timeout(LONG).connect_timeout(LONG)
    }

    /// A client behind the proxy, with its connections already open.
    async fn client(&self) -> LockClient {
        self.warm(self.builder()).await
    }

    async fn warm(&self, builder: LockClientBuilder) -> LockClient {
        let client = builder.build().unwrap();
        drop(client.on("warm").acquire().await.unwrap());
        eventually("it is released", SOON, async || {
            client.holder(literal("warm")).await.is_ok_and(|holder| holder.is_none())
        })
        .await;
        client
    }

    /// A client that bypasses the proxy.
    fn direct(&self) -> LockClient {
        patient(self.server.url()).build().unwrap()
    }

    /// An upper bound on when the key expires: the tightest of 20 `PTTL` samples.
    async fn key_ends_by(&self) -> Instant {
        let mut connection = self.server.connection().await;
        let mut ends = Vec::new();
        for _ in 0..20 {
            let left: u64 = connection.pttl(&self.key).await.unwrap();
            ends.push(Instant::now() + ms(left));
        }
        ends.into_iter().min().expect("there are some")
    }

    async fn owner(&self) -> Option<String> {
        self.server.connection().await.get(&self.key).await.unwrap()
    }

    /// Waits until the key is released, long before the default lease would end.
    async fn freed(&self) {
        eventually("the key is free", SOON, async || self.owner().await.is_none()).await;
    }
}

/// Asserts that a call has failed because its grant came too late for its short lease.
#[track_caller]
fn assert_late_grant(error: &LockError) {
    let says = |text| error.to_string().contains(text);
    assert!(says("lease too short") || says("gone before it could be confirmed"), "{error}");
}
