//! A Redis Cluster.

mod batches;
mod dead_shard;
mod failover;
mod groups;
mod idle_runtimes;
mod java_format;
mod moving_slots;
mod plain_url;
mod requests;
mod valkey_9;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use testkit::{Cluster, Reporter, Witness, eventually, patient};
use tokio::task::JoinSet;

use crate::common::{LONG, LockText, SOON, ms};

fn client(cluster: &Cluster) -> LockClient {
    patient(cluster.url()).build().unwrap()
}

/// Several clients that contend for one lock under a `Witness`, until stopped.
struct Load {
    witness: Witness,
    stop: Arc<AtomicBool>,
    grants: Arc<AtomicUsize>,
    tasks: JoinSet<Vec<String>>,
}

impl Load {
    fn start(cluster: &Cluster, key: &str) -> Self {
        Self::start_with(|| patient(cluster.url()), key)
    }

    fn start_with(builder: impl Fn() -> LockClientBuilder, key: &str) -> Self {
        let mut load = Self {
            witness: Witness::start(),
            stop: Arc::default(),
            grants: Arc::default(),
            tasks: JoinSet::new(),
        };
        for _ in 0..CLIENTS {
            let client = builder().lease(ms(5_000)).wait(ms(20_000)).build().unwrap();
            load.add(client, key.to_owned(), Reporter::connect(load.witness.address()));
        }
        load
    }

    fn add(&mut self, client: LockClient, key: String, reporter: Reporter) {
        let (stop, grants) = (Arc::clone(&self.stop), Arc::clone(&self.grants));
        self.tasks.spawn(async move {
            let mut failures = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let outcome = client
                    .on(&key)
                    .fencing()
                    .run(|held| {
                        reporter.body(held, async |body| {
                            body.tick();
                            tokio::time::sleep(ms(1)).await;
                            body.tick();
                        })
                    })
                    .await;
                match outcome {
                    Ok(()) => {
                        grants.fetch_add(1, Ordering::Relaxed);
                    }
                    Err(error) => failures.push(error.to_string()),
                }
            }
            client.shutdown(SOON).await.unwrap();
            failures
        });
    }

    fn grants(&self) -> usize {
        self.grants.load(Ordering::Relaxed)
    }

    /// Waits until there were `count` more grants.
    async fn goes_on(&self, count: usize, within: Duration) {
        let before = self.grants();
        let what = format!("{count} more grants");
        eventually(&what, within, async || self.grants() >= before + count).await;
    }

    /// Stops the load and returns its errors.
    async fn stop(&mut self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        let mut failures = Vec::new();
        while let Some(failed) = self.tasks.join_next().await {
            failures.extend(failed.unwrap());
        }
        failures
    }

    /// Stops the load, asserts that no bodies overlapped, and returns its errors.
    async fn end(mut self) -> Vec<String> {
        let failures = self.stop().await;
        let seen = self.witness.testimony();
        assert!(seen.overlaps.is_empty(), "{seen:#?}");
        assert_eq!(seen.refused_writes_in_time, 0, "{seen:#?}");
        failures
    }
}

const CLIENTS: usize = 3;

async fn go_on(loads: &[Load]) {
    for load in loads {
        load.goes_on(10, LONG / 2).await;
    }
}
