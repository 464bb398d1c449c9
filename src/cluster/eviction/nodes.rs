//! The reads that go beyond one namespace: a node, its pods, and the pods that are detached.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, GetParams, ListParams};
use kube::core::Request;
use kube::{Api, Client};

use super::client::PAGE_SIZE;
use super::{convert, partial_pod};
use crate::cluster::ClusterError;
use crate::cluster::cache::list_watch::list;
use crate::cluster::json_api::send_json_opt;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::detachment::DETACHED;

pub(crate) struct NamespacedPod {
    pub namespace: String,
    pub pod: TargetPod,
}

/// `None` if there is no such node.
pub(crate) async fn is_cordoned(client: &Client, node: &str) -> Result<Option<bool>, ClusterError> {
    let read = send_json_opt(client, Request::new("/api/v1/nodes").get(node, &GetParams::default())).await;
    let object = read.map_err(|error| ClusterError::of(format!("cannot read node {node}"), &error))?;
    Ok(object.map(|object| object["spec"]["unschedulable"] == true))
}

pub(crate) async fn pods_on(
    client: &Client,
    node: &str,
    namespace: Option<&str>,
    labels: &str,
) -> Result<Vec<NamespacedPod>, ClusterError> {
    pods(client, namespace, ListParams::default().labels(labels).fields(&format!("spec.nodeName={node}"))).await
}

pub(crate) async fn detached_pods(client: &Client, namespace: Option<&str>) -> Result<Vec<TargetPod>, ClusterError> {
    let labeled = pods(client, namespace, ListParams::default().labels(DETACHED)).await?;
    Ok(labeled.into_iter().map(|one| one.pod).filter(|pod| pod.detachment.is_some() && pod.is_active()).collect())
}

pub(crate) async fn pods_in(client: &Client, namespace: &str) -> Result<Vec<TargetPod>, ClusterError> {
    let listed = pods(client, Some(namespace), ListParams::default()).await?;
    Ok(listed.into_iter().map(|one| one.pod).collect())
}

async fn pods(
    client: &Client,
    namespace: Option<&str>,
    params: ListParams,
) -> Result<Vec<NamespacedPod>, ClusterError> {
    let api = match namespace {
        Some(namespace) => partial_pod::api(client, namespace),
        None => Api::all_with(client.clone(), &ApiResource::erase::<Pod>(&())),
    };
    let view = |pod: &partial_pod::Pod| {
        Some(NamespacedPod { namespace: pod.metadata.namespace.clone()?, pod: convert::target_pod(pod)? })
    };
    list(&api, params.limit(PAGE_SIZE), "pods", view).await
}
