//! A pod's manifest and the `ConfigMap`s it references, for runtime detection. Secrets are never read.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{StreamExt as _, iter};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{ApiResource, DynamicObject};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::cluster::ClusterError;
use crate::core::preflight::runtime::ConfigMaps;

/// The pod as JSON. `None` if it does not exist.
pub(crate) async fn pod(client: &Client, namespace: &str, name: &str) -> Result<Option<Value>, ClusterError> {
    // Untyped, because a deserialization error could quote environment variables.
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &ApiResource::erase::<Pod>(&()));
    let object =
        api.get_opt(name).await.map_err(|error| ClusterError::of(format!("cannot read pod {name}"), &error))?;
    Ok(object.map(|object| json!(object)))
}

pub(crate) async fn config_maps(client: &Client, namespace: &str, names: BTreeSet<String>) -> ConfigMaps {
    const CONCURRENT_READS: usize = 8;
    let reads = iter(names).map(|name| async move {
        let map = config_map(client, namespace, &name).await;
        map.map(|map| (name, map))
    });
    reads.buffered(CONCURRENT_READS).filter_map(std::future::ready).collect().await
}

/// A `ConfigMap`'s data. `None` if it does not exist; `Some(None)` if it is unreadable.
pub(crate) async fn config_map(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Option<Option<BTreeMap<String, String>>> {
    match Api::<ConfigMap>::namespaced(client.clone(), namespace).get_opt(name).await {
        Ok(object) => object.map(|object| Some(object.data.unwrap_or_default())),
        Err(_) => Some(None),
    }
}
