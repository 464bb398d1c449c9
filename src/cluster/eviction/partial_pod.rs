//! A partial Pod type with the fields that eviction reads.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{self as kubernetes, EvictionResponder};
use kube::api::ApiResource;
use kube::core::Object;
use kube::{Api, Client};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::cluster::wire::partial_pod::{Container, Status};
use crate::core::eviction::places::{Constraints, HostPort};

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
    pub node_selector: Option<BTreeMap<String, String>>,
    pub tolerations: Option<Vec<Value>>,
    pub affinity: Option<Value>,
}

impl Spec {
    pub(crate) fn constraints(&self) -> Constraints {
        let ports = self.containers.iter().flatten().flat_map(|container| container.ports.iter().flatten());
        let host_ports = ports.filter_map(|port| {
            let number = port.number.filter(|number| *number > 0)?;
            let address = port.address.clone().filter(|address| !["", "0.0.0.0"].contains(&&**address));
            Some(HostPort { port: format!("{number}/{}", port.protocol.as_deref().unwrap_or("TCP")), address })
        });
        Constraints {
            node_selector: self.node_selector.clone().unwrap_or_default(),
            tolerations: self.tolerations.clone().unwrap_or_default(),
            affinity: self.affinity.clone().unwrap_or_default(),
            host_ports: host_ports.collect(),
        }
    }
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
