//! Reads of the custom resources that own workloads and pods. kapr never writes one.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::discovery::{Scope, pinned_kind};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::workloads::{PAGE_SIZE, read_error};
use crate::cluster::ClusterError;
use crate::cluster::cache::list_watch::each_item;
use crate::core::analysis::series::pod_names::PodNames;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::operator_owner::OperatorOwner;

/// The longest chain of owners that is followed. Knative has three.
const MAX_OWNERS: usize = 4;

/// The manifest of [`pod_groups`] that has the kind and name of `reference`.
pub(super) async fn pods_as_workload(client: &Client, reference: &WorkloadRef) -> Result<Option<Value>, ClusterError> {
    let mut groups = pod_groups(client, &reference.namespace).await?.into_iter();
    let is_named = |own: &WorkloadRef| {
        own.name == reference.name
            && own.kind.name() == reference.kind.name()
            && own.kind.group() == reference.kind.group()
    };
    Ok(groups.find(|group| is_named(&group.reference)).map(|group| group.manifest))
}

/// The running pods that a custom resource owns directly, and whose names have one pattern.
pub(crate) struct PodGroup {
    /// It has the name of their row in `recommend`.
    pub reference: WorkloadRef,
    /// Like that of a workload, with one of the pods for its template.
    pub manifest: Value,
}

pub(crate) async fn pod_groups(client: &Client, namespace: &str) -> Result<Vec<PodGroup>, ClusterError> {
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &ApiResource::erase::<Pod>(&()));
    let params = ListParams::default().fields("status.phase=Running").limit(PAGE_SIZE);
    let mut by_owner = BTreeMap::<WorkloadRef, BTreeMap<PodNames, Vec<Value>>>::new();
    let listed = each_item(&api, params, |pod| {
        let owner = OperatorOwner::of(&json!(pod.metadata)).and_then(|owner| owner.reference(namespace));
        if let Some(owner) = owner
            && pod.metadata.deletion_timestamp.is_none()
        {
            let names = PodNames::like(pod.metadata.name.as_deref().unwrap_or_default());
            by_owner.entry(owner).or_default().entry(names).or_default().push(json!(pod));
        }
    });
    listed.await.map_err(|error| ClusterError::of("cannot list pods", &error))?;

    let mut groups = Vec::new();
    for (owner, by_pattern) in &by_owner {
        for (names, pods) in by_pattern {
            let name = names.group_name(&owner.name, by_pattern.len()).to_owned();
            let reference = WorkloadRef { name, ..owner.clone() };
            groups.extend(as_workload(&reference, pods).map(|manifest| PodGroup { reference, manifest }));
        }
    }
    Ok(groups)
}

fn as_workload(reference: &WorkloadRef, pods: &[Value]) -> Option<Value> {
    let pod = pods.first()?;
    let mut metadata = pod["metadata"].clone();
    let mut owners = metadata["ownerReferences"].as_array()?.iter();
    let mut owner = owners.find(|owner| owner["kind"] == reference.kind.name())?.clone();

    // Nothing else decides what these pods get.
    owner["controller"] = true.into();
    metadata["name"] = reference.name.as_str().into();
    metadata["uid"] = owner["uid"].clone();
    metadata["ownerReferences"] = json!([owner]);
    Some(json!({
        "apiVersion": reference.kind.api_version(),
        "kind": reference.kind.name(),
        "metadata": metadata,
        "spec": {"replicas": pods.len(), "template": {"spec": pod["spec"]}},
    }))
}

/// The custom resource that decides the resources of a workload: its owner, or the owner of that.
pub(crate) struct TopOwner {
    pub reference: WorkloadRef,
    pub object: Result<Value, ClusterError>,
}

/// `None` unless an operator sets the template of the workload with this `metadata`.
pub(crate) async fn top_owner(client: &Client, namespace: &str, metadata: &Value) -> Option<TopOwner> {
    let owner_of =
        |metadata: &Value| OperatorOwner::of(metadata).filter(OperatorOwner::decides_template)?.reference(namespace);
    let mut reference = owner_of(metadata)?;
    let mut object = custom_resource(client, &reference).await;
    for _ in 1..MAX_OWNERS {
        let Some(next) = object.as_ref().ok().and_then(|object| owner_of(&object["metadata"])) else { break };
        object = custom_resource(client, &next).await;
        reference = next;
    }
    Some(TopOwner { reference, object })
}

pub(crate) async fn custom_resource(client: &Client, reference: &WorkloadRef) -> Result<Value, ClusterError> {
    let kind = reference.kind;
    let gvk = GroupVersionKind::gvk(kind.group(), kind.version(), kind.name());
    let (resource, capabilities) = pinned_kind(client, &gvk).await.map_err(|error| read_error(reference, &error))?;
    let api = match capabilities.scope {
        Scope::Namespaced => Api::<DynamicObject>::namespaced_with(client.clone(), &reference.namespace, &resource),
        Scope::Cluster => Api::all_with(client.clone(), &resource),
    };
    let object = api.get(&reference.name).await.map_err(|error| read_error(reference, &error))?;
    Ok(json!(object))
}
