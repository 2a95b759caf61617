//! A store of your own, in Kubernetes Leases. `store.rs` is the store, and `cleanup.rs` deletes its ended
//! records. This program checks the store, and then three instances share a job and elect a leader on it.
//!
//! It writes Leases in the current namespace of the kubeconfig that you name:
//!
//! ```sh
//! cargo run --manifest-path examples/kubernetes_store/Cargo.toml -- ~/.kube/config
//! ```
//!
//! ```text
//! the store keeps its promises
//! 3 instances ran 5 ticks, none of them twice
//! 3 instances led one after the other, with the tokens [27, 28, 29]
//! all ended Leases were deleted
//! ```
//!
//! In a pod, get the client from `Client::try_default`. Its service account needs the verbs `get`, `list`,
//! `create`, `update` and `delete` on `leases` in the API group `coordination.k8s.io`.

use std::collections::HashSet;
use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use distlock::store::BoxError;
use distlock::testing::check_store;
use distlock::{LockClient, LockKey};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{ListParams, ResourceExt};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::store::{LeaseStore, PREFIX, holder};

mod cleanup;
mod store;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let path = PathBuf::from(env::args_os().nth(1).ok_or("pass the path of a kubeconfig")?);
    let api = leases(&path).await?;
    let open = async move || {
        let leases = leases(&path).await?;
        // This task ends with the `LockClient`.
        tokio::spawn(cleanup::every_minute(leases.clone()));
        Ok(LeaseStore::new(leases))
    };

    check_store(open.clone()).await?;
    println!("the store keeps its promises");

    let mut instances = Vec::new();
    for number in 1..=3 {
        let builder = LockClient::builder().instance(format!("pod-{number}"));
        instances.push(builder.store(open.clone()).connect().await?);
    }
    let duties = async { tokio::try_join!(share_a_job(&instances), take_turns(&instances)) };
    let (ticks, tokens) = timeout(Duration::from_mins(1), duties).await??;
    println!("3 instances ran {ticks} ticks, none of them twice");
    println!("3 instances led one after the other, with the tokens {tokens:?}");
    for locks in instances {
        locks.shutdown(Duration::from_secs(10)).await?;
    }

    let ended = ended_leases(&api).await?;
    cleanup::delete_ended(&api).await?;
    if !ended.is_disjoint(&ended_leases(&api).await?) {
        return Err("a Lease that had ended was not deleted".into());
    }
    println!("all ended Leases were deleted");
    Ok(())
}

/// Opens new connections to the API server.
async fn leases(kubeconfig: &Path) -> Result<Api<Lease>, BoxError> {
    let (file, options) = (Kubeconfig::read_from(kubeconfig)?, KubeConfigOptions::default());
    let mut config = Config::from_custom_kubeconfig(file, &options).await?;
    // distlock retries by itself. The client's retry of a write could turn "done" into a conflict.
    config.default_retry = false;
    Ok(Api::default_namespaced(Client::try_from(config)?))
}

/// Runs one job on all instances, until five ticks have run.
async fn share_a_job(instances: &[LockClient]) -> Result<usize, BoxError> {
    let ((report, mut runs), mut jobs) = (mpsc::unbounded_channel(), JoinSet::new());
    for locks in instances {
        let job = locks.job(LockKey::literal("jobs:tidy")).every(Duration::from_secs(2));
        let report = report.clone();
        jobs.spawn(job.run(move |tick| {
            let reported = report.send(tick.instant());
            async move { reported }
        }));
    }
    let mut ticks = HashSet::new();
    while ticks.len() < 5 {
        tokio::select! {
            Some(tick) = runs.recv() => if !ticks.insert(tick) {
                return Err("a tick ran twice".into());
            },
            Some(ended) = jobs.join_next() => ended??,
        }
    }
    Ok(ticks.len())
}

/// Lets each instance lead for a second, and then resign. Returns the tokens of their terms.
async fn take_turns(instances: &[LockClient]) -> Result<Vec<u64>, BoxError> {
    let ((report, mut reports), mut candidates) = (mpsc::unbounded_channel(), JoinSet::new());
    for locks in instances {
        let report = report.clone();
        candidates.spawn(locks.leader(LockKey::literal("leader:relay")).run(move |term| {
            let report = report.clone();
            async move {
                report.send(term.token().get())?;
                sleep(Duration::from_secs(1)).await;
                report.send(term.token().get())
            }
        }));
    }
    candidates.join_all().await.into_iter().collect::<Result<(), _>>()?;
    let mut tokens = Vec::new();
    reports.recv_many(&mut tokens, usize::MAX).await;
    // Each term has reported its start and its end, so terms that overlap are out of order.
    let is_in_order = tokens.is_sorted();
    tokens.dedup();
    if !is_in_order || tokens.len() != instances.len() {
        return Err(format!("the terms overlapped, or a token went back: {tokens:?}").into());
    }
    Ok(tokens)
}

async fn ended_leases(leases: &Api<Lease>) -> Result<HashSet<String>, BoxError> {
    let all = leases.list(&ListParams::default()).await?.into_iter();
    let ended = all.filter(|lease| lease.spec.as_ref().and_then(holder).is_none());
    Ok(ended.map(|lease| lease.name_any()).filter(|name| name.starts_with(PREFIX)).collect())
}
