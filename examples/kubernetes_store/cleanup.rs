//! Deletes the Leases that have ended. Kubernetes never does, and each tick of a job leaves one.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, DeleteParams, ListParams, Preconditions, ResourceExt};
use tokio::time::sleep;

use crate::store::{PREFIX, holder};

pub async fn every_minute(leases: Api<Lease>) {
    loop {
        if let Err(error) = delete_ended(&leases).await {
            eprintln!("cannot delete the Leases that have ended: {error}");
        }
        sleep(Duration::from_mins(1)).await;
    }
}

pub async fn delete_ended(leases: &Api<Lease>) -> kube::Result<()> {
    for lease in leases.list(&ListParams::default()).await? {
        let name = lease.name_any();
        if !name.starts_with(PREFIX) || lease.spec.as_ref().and_then(holder).is_some() {
            continue;
        }
        // Without this condition, the deletion could remove the Lease of a new holder.
        let unchanged = Preconditions { resource_version: lease.resource_version(), uid: None };
        match leases.delete(&name, &DeleteParams::default().preconditions(unchanged)).await {
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}
