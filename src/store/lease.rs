//! A workload's Lease, written by compare-and-swap. `core/record/lease.rs` interprets it.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::configmap::{KubeStore, UID_ANNOTATION, metadata, object_name, read_error, write_error};
use super::{LeaseClaim, RecordOwner, StoreError};
use crate::cluster::api_time::{from_api, to_api};
use crate::cluster::error_class::ApiErrorClass;
use crate::core::base::time::elapsed;
use crate::core::record::lease::{LEASE_DURATION, LeaseView};

fn write_api(store: &KubeStore, owner: &RecordOwner) -> Api<Lease> {
    Api::namespaced(store.write.clone(), &owner.workload.namespace)
}

pub(super) async fn read(store: &KubeStore, owner: &RecordOwner) -> Result<Option<LeaseView>, StoreError> {
    let api = Api::<Lease>::namespaced(store.read.clone(), &owner.workload.namespace);
    let lease = api.get_opt(&object_name(&owner.workload)).await;
    Ok(lease
        .map_err(|e| read_error("cannot read the lease", &e))?
        .map(|lease| view(lease, store.connection.server_time())))
}

/// `renewTime` is by the holder's clock, but the API server stamps `managedFields`.
fn view(lease: Lease, server_time: Option<Timestamp>) -> LeaseView {
    let writes = lease.metadata.managed_fields.into_iter().flatten();
    let written_at = writes.filter_map(|write| Some(from_api(write.time?.0))).max();

    let spec = lease.spec.unwrap_or_default();
    LeaseView {
        holder: spec.holder_identity.filter(|holder| !holder.is_empty()),
        version: lease.metadata.resource_version.unwrap_or_default(),
        duration: spec
            .lease_duration_seconds
            .and_then(|seconds| u64::try_from(seconds).ok())
            .map_or(LEASE_DURATION, Duration::from_secs),
        acquired_at: spec.acquire_time.map(|time| from_api(time.0)),
        idle_time: written_at.zip(server_time).map(|(written_at, now)| elapsed(written_at, now)),
        renewed_at: spec.renew_time.map(|time| from_api(time.0)),
    }
}

pub(super) async fn acquire(
    store: &KubeStore,
    owner: &RecordOwner,
    claim: LeaseClaim<'_>,
    holder: &str,
) -> Result<String, StoreError> {
    // Informational only; expiry does not depend on this timestamp.
    let now = MicroTime(to_api((store.now)()));
    let seconds = i32::try_from(LEASE_DURATION.as_secs()).ok();
    let acquired = LeaseSpec {
        holder_identity: Some(holder.to_owned()),
        lease_duration_seconds: seconds,
        acquire_time: Some(now.clone()),
        renew_time: Some(now.clone()),
        lease_transitions: Some(0),
        ..LeaseSpec::default()
    };
    let written = match claim {
        LeaseClaim::New => {
            let lease = Lease { metadata: metadata(owner), spec: Some(acquired) };
            let params = PostParams { field_manager: Some(store.field_manager.clone()), ..PostParams::default() };
            write_api(store, owner).create(&params, &lease).await
        }
        LeaseClaim::Free => acquire_if_free(store, owner, &acquired).await,
        LeaseClaim::Acquire(version) => merge_patch(store, owner, version, json!({"spec": acquired})).await,
        LeaseClaim::Renew(version) => {
            let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": seconds, "renewTime": now});
            merge_patch(store, owner, version, json!({"spec": spec})).await
        }
    };
    let lease = written.map_err(|error| match &error {
        // A JSON patch test failed: the lease has a holder, or belongs to a deleted workload of the same name.
        kube::Error::Api(status)
            if claim == LeaseClaim::Free && ApiErrorClass::of(status) == ApiErrorClass::Invalid =>
        {
            StoreError::Conflict { reason: "the lease was modified concurrently".to_owned() }
        }
        _ => write_error("cannot acquire the lease", &error),
    })?;
    Ok(lease.metadata.resource_version.unwrap_or_default())
}

/// Acquires the lease only if it is free and belongs to this workload.
async fn acquire_if_free(store: &KubeStore, owner: &RecordOwner, acquired: &LeaseSpec) -> kube::Result<Lease> {
    let body = json!([
        {"op": "test", "path": format!("/metadata/annotations/{}", UID_ANNOTATION.replace('/', "~1")), "value": owner.uid},
        {"op": "test", "path": "/spec/holderIdentity", "value": null},
        {"op": "replace", "path": "/spec", "value": acquired},
    ]);
    patch(store, owner, Patch::Json(serde_json::from_value(body).expect("a JSON patch"))).await
}

/// Clears the holder. The object stays, so the next holder does not need the `create` permission.
pub(super) async fn release(store: &KubeStore, owner: &RecordOwner, resource_version: &str) -> Result<(), StoreError> {
    let body = json!({"spec": {"holderIdentity": null, "acquireTime": null}});
    merge_patch(store, owner, resource_version, body)
        .await
        .map(drop)
        .map_err(|e| write_error("cannot release the lease", &e))
}

async fn merge_patch(store: &KubeStore, owner: &RecordOwner, version: &str, mut body: Value) -> kube::Result<Lease> {
    let meta = metadata(owner);
    // Rewriting the owner takes over a lease left by a deleted workload of the same name.
    body["metadata"] =
        json!({"resourceVersion": version, "annotations": meta.annotations, "ownerReferences": meta.owner_references});
    patch(store, owner, Patch::Merge(body)).await
}

async fn patch(store: &KubeStore, owner: &RecordOwner, patch: Patch<Value>) -> kube::Result<Lease> {
    let params = PatchParams { field_manager: Some(store.field_manager.clone()), ..PatchParams::default() };
    write_api(store, owner).patch(&object_name(&owner.workload), &params, &patch).await
}
