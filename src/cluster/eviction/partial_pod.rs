//! A partial Pod type with the fields that eviction reads.

use k8s_openapi::api::core::v1::{self as kubernetes, EvictionResponder};
use kube::api::ApiResource;
use kube::core::Object;
use kube::{Api, Client};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::cluster::wire::partial_pod::{Container, Status};

pub(crate) type Pod = Object<Spec, Status>;

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    pub node_name: Option<String>,
    pub containers: Option<Vec<Container>>,
    pub init_containers: Option<Vec<Container>>,
    pub volumes: Option<Vec<Volume>>,
    pub eviction_responders: Option<Vec<EvictionResponder>>,
    pub scheduling_group: Option<IgnoredAny>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volume {
    pub name: String,
    pub empty_dir: Option<IgnoredAny>,
    pub persistent_volume_claim: Option<kubernetes::PersistentVolumeClaimVolumeSource>,
}

pub(crate) fn api(client: &Client, namespace: &str) -> Api<Pod> {
    Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<kubernetes::Pod>(&()))
}
