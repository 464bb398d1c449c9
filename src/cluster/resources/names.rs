//! Names of objects and containers, for shell completion and `--set`. Object names come from the first page of a list
//! request; if that request fails, no names are returned.

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use kube::api::ListParams;
use kube::{Api, Resource};
use serde::de::DeserializeOwned;

use crate::cluster::ClusterError;
use crate::cluster::client::connection::Connection;
use crate::cluster::json_api::{get_resolved_workload, get_workload};
use crate::cluster::wire::partial_workload::{Status, api};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// Maximum number of completion candidates per kind.
const MAX_NAMES: u32 = 500;

pub(crate) async fn namespaces(connection: Connection) -> Vec<String> {
    list_names(&Api::<Namespace>::all(connection.read), "").await
}

/// Names such as `deployment/web`, in the connection's namespace.
pub(crate) async fn workloads(connection: Connection) -> Vec<String> {
    use WorkloadKind::{DaemonSet, Deployment, Job, Rollout, StatefulSet};
    let lists = [Deployment, StatefulSet, DaemonSet, Job, Rollout].map(|kind| {
        let api = api::<Status>(&connection.read, kind, &connection.namespace);
        async move { list_names(&api, &format!("{}/", kind.singular())).await }
    });
    futures::future::join_all(lists).await.concat()
}

/// Names such as `pod/web-0`, in the connection's namespace.
pub(crate) async fn pods(connection: Connection) -> Vec<String> {
    list_names(&Api::<Pod>::namespaced(connection.read, &connection.namespace), "pod/").await
}

/// The containers of a workload's template, excluding init containers and injected sidecars.
pub(crate) async fn containers(connection: &Connection, workload: &WorkloadRef) -> Result<Vec<String>, ClusterError> {
    let manifest = get_resolved_workload(&connection.read, workload).await?.unwrap_or_default();
    let containers = manifest["spec"]["template"]["spec"]["containers"].as_array().cloned().unwrap_or_default();
    Ok(containers.iter().filter_map(|container| container["name"].as_str()).map(str::to_owned).collect())
}

async fn list_names<K>(api: &Api<K>, prefix: &str) -> Vec<String>
where
    K: Resource + Clone + DeserializeOwned + std::fmt::Debug,
{
    let list = api.list_metadata(&ListParams::default().limit(MAX_NAMES)).await;
    let items = list.map_or_default(|list| list.items);
    items.into_iter().filter_map(|item| item.metadata.name).map(|name| format!("{prefix}{name}")).collect()
}

pub(crate) async fn nodes(connection: Connection) -> Vec<String> {
    list_names(&Api::<Node>::all(connection.read), "").await
}

pub(crate) async fn exists(connection: &Connection, workload: &WorkloadRef) -> Result<bool, ClusterError> {
    Ok(get_workload(&connection.read, workload).await?.is_some())
}
