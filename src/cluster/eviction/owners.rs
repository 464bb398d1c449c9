//! Reads of the owners of evicted pods, of any kind.

use std::time::Duration;

use kube::api::{DynamicObject, GroupVersionKind};
use kube::discovery::{Scope, pinned_kind};
use kube::{Api, Client};

use crate::cluster::ClusterError;
use crate::cluster::wire::partial_workload::resource;
use crate::core::eviction::objects::OwnerRef;
use crate::core::eviction::owner::OwnerView;
use crate::core::model::workload::WorkloadKind;

/// `None` if the owner is deleted or being deleted.
pub(super) async fn read(
    client: &Client,
    namespace: &str,
    owner: &OwnerRef,
) -> Result<Option<OwnerView>, ClusterError> {
    let failed = |error| ClusterError::of(format!("cannot read {}/{}", owner.kind.to_lowercase(), owner.name), &error);
    let kind = WorkloadKind::from_kind(&owner.kind).filter(|_| &*owner.api_version == WorkloadKind::APPS_API_VERSION);
    let api: Api<DynamicObject> = if let Some(kind) = kind {
        Api::namespaced_with(client.clone(), namespace, &resource(kind))
    } else {
        let (group, version) = owner.api_version.split_once('/').unwrap_or(("", &owner.api_version));
        let kind = GroupVersionKind::gvk(group, version, &owner.kind);
        let (resource, capabilities) = pinned_kind(client, &kind).await.map_err(failed)?;
        match capabilities.scope {
            Scope::Namespaced => Api::namespaced_with(client.clone(), namespace, &resource),
            Scope::Cluster => Api::all_with(client.clone(), &resource),
        }
    };
    let object = api.get_opt(&owner.name).await.map_err(failed)?;
    Ok(object.filter(|object| object.metadata.deletion_timestamp.is_none()).map(|object| {
        let (spec, status) = (&object.data["spec"], &object.data["status"]);
        // The `replicas` of an unknown kind need not be its number of pods.
        let replicas = kind.and_then(|_| spec["replicas"].as_u64().or(status["desiredNumberScheduled"].as_u64()));
        let min_ready = spec["minReadySeconds"].as_u64().and_then(|seconds| u32::try_from(seconds).ok());
        OwnerView {
            replicas: replicas.and_then(|count| usize::try_from(count).ok()),
            min_ready: Duration::from_secs(min_ready.unwrap_or_default().into()),
            has_controller: object
                .metadata
                .owner_references
                .iter()
                .flatten()
                .any(|owner| owner.controller == Some(true)),
        }
    }))
}
