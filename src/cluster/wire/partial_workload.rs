//! The workload fields that kapr decodes, for all kinds, and the kube `Api` that returns them. The full k8s-openapi
//! types would increase binary size and build time.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::api::{ApiResource, GroupVersionKind};
use kube::core::{DynamicResourceScope, Object};
use kube::{Api, Client, Resource};
use serde::Deserialize;

use super::partial_pod;
use crate::core::model::workload::WorkloadKind;

/// Generic over the status, which differs for an Argo Rollout.
pub(crate) type PartialWorkload<S = Status> = Object<Spec, S>;

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    pub replicas: Option<i32>,
    /// A Job's equivalent of `replicas`.
    pub parallelism: Option<i32>,
    pub selector: Option<LabelSelector>,
    pub template: Option<Template>,
    pub paused: Option<bool>,
    pub suspend: Option<bool>,
    pub update_strategy: Option<UpdateStrategy>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Template {
    pub metadata: Option<ObjectMeta>,
    pub spec: Option<partial_pod::Spec>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UpdateStrategy {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub rolling_update: Option<RollingUpdate>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct RollingUpdate {
    pub partition: Option<i32>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Status {
    pub observed_generation: Option<i64>,
    pub current_revision: Option<String>,
    pub update_revision: Option<String>,
    pub desired_number_scheduled: Option<i32>,
    pub conditions: Option<Vec<partial_pod::Condition>>,
}

pub(crate) fn resource(kind: WorkloadKind) -> ApiResource {
    let gvk = GroupVersionKind::gvk(kind.group(), kind.version(), kind.name());
    ApiResource::from_gvk_with_plural(&gvk, kind.plural())
}

pub(crate) fn api<S: Clone>(client: &Client, kind: WorkloadKind, namespace: &str) -> Api<PartialWorkload<S>> {
    Api::namespaced_with(client.clone(), namespace, &resource(kind))
}

/// For one namespace, or for all.
pub(crate) fn scoped_api<K>(client: &Client, kind: WorkloadKind, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>,
{
    match namespace {
        Some(name) => Api::namespaced_with(client.clone(), name, &resource(kind)),
        None => Api::all_with(client.clone(), &resource(kind)),
    }
}
