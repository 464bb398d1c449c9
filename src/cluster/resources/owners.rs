//! The workload that controls a pod or another object.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{ApiResource, DynamicObject, ObjectMeta};
use kube::{Api, Client};

use crate::cluster::ClusterError;
use crate::cluster::wire::partial_workload::resource;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

pub(crate) enum PodOwner {
    Workload(WorkloadRef),
    /// A controller whose pods kapr cannot resize.
    Unsupported {
        kind: String,
        name: String,
    },
    NoController,
}

/// The owner of a pod, or that of its ReplicaSet. `None` if the pod does not exist.
pub(crate) async fn of_pod(client: &Client, namespace: &str, name: &str) -> Result<Option<PodOwner>, ClusterError> {
    let Some(pod) = metadata(client, &ApiResource::erase::<Pod>(&()), namespace, name).await? else { return Ok(None) };
    let Some(owner) = controller(&pod) else { return Ok(Some(PodOwner::NoController)) };
    let Some(workload) = controlling_workload(&pod) else {
        return Ok(Some(PodOwner::Unsupported { kind: owner.kind.clone(), name: owner.name.clone() }));
    };
    if workload.kind != WorkloadKind::ReplicaSet {
        return Ok(Some(PodOwner::Workload(workload)));
    }

    let replica_set = metadata(client, &resource(workload.kind), namespace, &workload.name).await?;
    let parent = replica_set.as_ref().and_then(controlling_workload);
    Ok(Some(PodOwner::Workload(parent.unwrap_or(workload))))
}

async fn metadata(
    client: &Client,
    resource: &ApiResource,
    namespace: &str,
    name: &str,
) -> Result<Option<ObjectMeta>, ClusterError> {
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, resource);
    let failed = |error| ClusterError::of(format!("cannot read {}/{name}", resource.kind.to_lowercase()), &error);
    Ok(api.get_opt(name).await.map_err(failed)?.map(|object| object.metadata))
}

pub(super) fn controller(meta: &ObjectMeta) -> Option<&OwnerReference> {
    meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

pub(super) fn controlling_workload(meta: &ObjectMeta) -> Option<WorkloadRef> {
    let owner = controller(meta)?;
    let (group, _) = owner.api_version.split_once('/')?;
    let kind = WorkloadKind::from_kind(&owner.kind).filter(|kind| kind.group() == group)?;
    Some(WorkloadRef { kind, namespace: meta.namespace.clone()?, name: owner.name.clone() })
}
