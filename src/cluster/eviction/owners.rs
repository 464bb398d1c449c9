//! Reads of the owners of evicted pods, of any kind.

use std::time::Duration;

use kube::api::{DynamicObject, GroupVersionKind};
use kube::discovery::{Scope, pinned_kind};
use kube::{Api, Client, ResourceExt as _};

use crate::cluster::ClusterError;
use crate::cluster::api_time::from_api;
use crate::cluster::wire::partial_workload::resource;
use crate::core::eviction::objects::OwnerRef;
use crate::core::eviction::owner::OwnerView;
use crate::core::model::workload::WorkloadKind;

/// Where a Deployment and an Argo Rollout note their replicas on a ReplicaSet.
const DESIRED_REPLICAS: [&str; 2] =
    ["deployment.kubernetes.io/desired-replicas", "rollout.argoproj.io/desired-replicas"];

/// `None` if the owner is deleted or being deleted.
pub(crate) async fn read(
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
    // The `replicas` of an unknown kind need not be its number of pods.
    let is_known_kind = kind.is_some() || (&*owner.api_version, &*owner.kind) == ("v1", "ReplicationController");
    Ok(object.filter(|object| object.metadata.deletion_timestamp.is_none()).map(|object| view(&object, is_known_kind)))
}

fn view(object: &DynamicObject, is_known_kind: bool) -> OwnerView {
    let (spec, status) = (&object.data["spec"], &object.data["status"]);
    // A DaemonSet's pod on a node that has since been tainted is ready, but stands in for no other.
    let misscheduled = status["numberMisscheduled"].as_u64().unwrap_or_default();
    let daemons = status["desiredNumberScheduled"].as_u64().map(|desired| desired.saturating_add(misscheduled));
    let replicas = spec["replicas"].as_u64().or(daemons).filter(|_| is_known_kind);
    let annotated = DESIRED_REPLICAS.iter().find_map(|key| object.annotations().get(*key)?.parse().ok());
    let min_ready = spec["minReadySeconds"].as_u64().and_then(|seconds| u32::try_from(seconds).ok());
    OwnerView {
        replicas: replicas.and_then(|count| usize::try_from(count).ok()),
        // The annotation of an empty ReplicaSet is no longer updated.
        controller_replicas: annotated.filter(|_| replicas > Some(0)),
        min_ready: Duration::from_secs(min_ready.unwrap_or_default().into()),
        created_at: object.creation_timestamp().map(|time| from_api(time.0)),
        surplus: 0,
        revision: object.annotations().get("deployment.kubernetes.io/revision").and_then(|text| text.parse().ok()),
        progress_deadline: spec["progressDeadlineSeconds"].as_u64().map(Duration::from_secs),
        has_controller: object.owner_references().iter().any(|owner| owner.controller == Some(true)),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    #[rstest]
    #[case::replica_set(json!({"spec": {"replicas": 1}}), 1, Some(3))]
    #[case::empty_replica_set(json!({"spec": {"replicas": 0}}), 0, None)]
    #[case::daemon_set(json!({"status": {"desiredNumberScheduled": 2, "numberMisscheduled": 1}}), 3, Some(3))]
    fn replicas_are_read(#[case] mut object: Value, #[case] own: usize, #[case] of_controller: Option<usize>) {
        object["metadata"] = json!({"annotations": {DESIRED_REPLICAS[0]: "3"}});
        let view = view(&serde_json::from_value(object).unwrap(), true);
        assert_eq!((view.replicas, view.controller_replicas), (Some(own), of_controller));
    }
}
