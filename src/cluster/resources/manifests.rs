//! Reads many workloads of the cluster as they are stored, with one list for each kind.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::{DynamicObject, ListParams, TypeMeta};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use super::workloads::PAGE_SIZE;
use crate::cluster::ClusterError;
use crate::cluster::wire::partial_workload::resource;
use crate::core::model::workload::WorkloadRef;

/// Those of the `wanted` workloads that exist.
pub(crate) async fn list(
    client: &Client,
    wanted: &BTreeSet<WorkloadRef>,
) -> Result<BTreeMap<WorkloadRef, Value>, ClusterError> {
    let mut found = BTreeMap::new();
    for kind in wanted.iter().map(|workload| workload.kind).collect::<BTreeSet<_>>() {
        let resource = resource(kind);
        let api = Api::<DynamicObject>::all_with(client.clone(), &resource);
        let types = TypeMeta { api_version: resource.api_version, kind: resource.kind };
        let mut params = ListParams::default().limit(PAGE_SIZE);
        loop {
            let page = api.list(&params).await;
            let page = page.map_err(|error| ClusterError::of(format!("cannot list {}", kind.plural()), &error))?;
            for object in page.items {
                let namespace = object.namespace().unwrap_or_default();
                let workload = WorkloadRef { kind, namespace, name: object.name_any() };
                if wanted.contains(&workload) {
                    found.insert(workload, json!(DynamicObject { types: Some(types.clone()), ..object }));
                }
            }

            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break;
            }
        }
    }
    Ok(found)
}
