//! Reads the objects that describe pending evictions.

use std::collections::BTreeMap;

use k8s_openapi::api::lifecycle::v1alpha1::{Eviction, EvictionRequest};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use super::client::{PAGE_SIZE, is_served};
use super::{convert, partial_pod};
use crate::cluster::ClusterError;
use crate::cluster::cache::list_watch::list;
use crate::cluster::resources::pdbs::PdbList;
use crate::core::eviction::objects::{RequestView, TargetPod};
use crate::core::eviction::pending::EvictionObjects;

/// The objects of each namespace that has a request; `None` reads all namespaces. Empty without the API or the
/// permission, which most clusters and roles lack.
pub(crate) async fn read(client: &Client, namespace: Option<&str>) -> Result<Vec<EvictionObjects>, ClusterError> {
    let params = || ListParams::default().limit(PAGE_SIZE);
    let api = namespace.map_or_else(|| Api::all(client.clone()), |name| Api::namespaced(client.clone(), name));
    let view = |request: &EvictionRequest| Some((request.namespace()?, convert::request_view(request)?));
    let mut by_namespace = BTreeMap::<String, Vec<RequestView>>::new();
    let requests = match list(&api, params(), "evictionrequests", view).await {
        Err(error @ ClusterError::Unknown { .. }) if is_served(client).await? => return Err(error),
        listed => listed.unwrap_or_default(),
    };
    for (namespace, request) in requests {
        if request.wants_eviction() {
            by_namespace.entry(namespace).or_default().push(request);
        }
    }
    let mut out = Vec::new();
    for (namespace, requests) in by_namespace {
        let api = Api::<Eviction>::namespaced(client.clone(), &namespace);
        let evictions = list(&api, params(), "evictions", convert::eviction_view).await?;
        let is_requested = |pod: &TargetPod| requests.iter().any(|request| request.target == pod.target);
        let requested = |pod: &partial_pod::Pod| convert::target_pod(pod).filter(is_requested);
        let pods = list(&partial_pod::api(client, &namespace), params(), "pods", requested).await?;
        // Without the PDBs, the API server's message says what blocks a pod.
        let pdbs = PdbList::list(client, &namespace).await.ok();
        let with_budgets = |pod: TargetPod| {
            let budgets = pdbs.as_ref().map_or_default(|pdbs| pdbs.covering(&pod.labels));
            (pod, budgets)
        };
        out.push(EvictionObjects {
            namespace,
            pods: pods.into_iter().map(with_budgets).collect(),
            requests,
            evictions,
        });
    }
    Ok(out)
}
