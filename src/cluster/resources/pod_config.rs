//! A pod's manifest and the `ConfigMap`s it references, for runtime detection. Secrets are never read.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{ApiResource, DynamicObject};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::cluster::ClusterError;

/// The pod as JSON. `None` if it does not exist.
pub(crate) async fn pod(client: &Client, namespace: &str, name: &str) -> Result<Option<Value>, ClusterError> {
    // Untyped, because a deserialization error could quote environment variables.
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &ApiResource::erase::<Pod>(&()));
    let object =
        api.get_opt(name).await.map_err(|error| ClusterError::of(format!("cannot read pod {name}"), &error))?;
    Ok(object.map(|object| json!(object)))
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
