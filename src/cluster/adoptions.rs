//! The API calls of an adoption.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderValue};
use k8s_openapi::api::apps::v1::ReplicaSet as Set;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, Preconditions};
use kube::core::{Request as Calls, Resource as _};
use serde_json::Value;

use super::answer::Meaning;
use super::kube_cluster::list_pods;
use super::pods_api::PodsApi;
use super::policies::{ask, get, workloads as calls};
use super::translate::pod_view;
use super::{ClusterError, KubeCluster, explain, workloads};
use crate::core::adopt::{ReplicaSet, Scene, Write};
use crate::core::workload::WorkloadRef;

/// The result of a write.
#[derive(Clone, PartialEq, Debug)]
pub enum Wrote {
    /// The resulting object.
    Done(Value),
    /// A conflict, a deleted object or an overloaded server: read again and retry.
    Again,
    /// Rejected by validation or admission, with the server's message. Not retryable.
    Refused(String),
}

/// The cluster operations that an adoption needs.
pub trait Adoptions: Send + Sync {
    /// The field manager of all writes to workloads.
    fn workload_manager(&self) -> &str;

    /// Reads the workload with its ReplicaSets or pods; `None` if it does not exist.
    fn scene<'a>(&'a self, workload: &'a WorkloadRef) -> BoxFuture<'a, Result<Option<Scene>, ClusterError>>;

    /// The workload's `metadata.generation`; `None` if it cannot be read.
    fn generation<'a>(&'a self, workload: &'a WorkloadRef) -> BoxFuture<'a, Option<i64>>;

    /// Sends one write, without retries. After an error it is unknown whether it was applied.
    fn write<'a>(
        &'a self,
        workload: &'a WorkloadRef,
        write: &'a Write,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Wrote, ClusterError>>;
}

impl Adoptions for KubeCluster {
    fn workload_manager(&self) -> &str {
        &self.workload_manager
    }

    fn scene<'a>(&'a self, workload: &'a WorkloadRef) -> BoxFuture<'a, Result<Option<Scene>, ClusterError>> {
        async move {
            let what = format!("cannot read {workload}");
            let found = get(&self.read, calls(workload).get(&workload.name, &GetParams::default())).await;
            let Some(found) = found.map_err(|error| ClusterError::of(&what, &error))? else { return Ok(None) };
            // Read second, so that the revision hash is at least as new as the object.
            let Some(view) = workloads::read(&self.read, workload).await? else { return Ok(None) };
            let has_sets = workload.kind.has_replica_sets();
            let sets = if has_sets { replica_sets(&self.read, workload, &view.selector).await? } else { Vec::new() };
            let owned = |set: &Value| {
                let mut owners = set["metadata"]["ownerReferences"].as_array().into_iter().flatten();
                owners.any(|owner| owner["controller"] == true && owner["uid"] == view.uid.as_str())
            };
            let pods = if has_sets {
                Vec::new()
            } else {
                let api = PodsApi::new(&self.read, &workload.namespace);
                list_pods(&api, &view.selector, &self.names, pod_view).await?.pods
            };
            Ok(Some(Scene {
                kind: workload.kind,
                sets: sets.into_iter().filter(owned).map(ReplicaSet).collect(),
                newest: view.template_hash.clone(),
                pods: pods.into_iter().filter(|pod| view.owns(pod) && !pod.terminating).collect(),
                workload: found,
            }))
        }
        .boxed()
    }

    fn generation<'a>(&'a self, workload: &'a WorkloadRef) -> BoxFuture<'a, Option<i64>> {
        async move {
            let found = get(&self.read, calls(workload).get(&workload.name, &GetParams::default())).await;
            found.ok()??["metadata"]["generation"].as_i64()
        }
        .boxed()
    }

    fn write<'a>(
        &'a self,
        workload: &'a WorkloadRef,
        write: &'a Write,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Wrote, ClusterError>> {
        async move {
            let (calls, name) = match write {
                Write::Workload(_) | Write::Status(_) => (calls(workload), &workload.name),
                Write::ReplicaSet { name, .. } | Write::ForgetReplicaSet { name, .. } => {
                    (Calls::new(Set::url_path(&(), Some(&workload.namespace))), name)
                }
                Write::Pod { name, .. } => (Calls::new(Pod::url_path(&(), Some(&workload.namespace))), name),
            };
            let request = match write {
                Write::Workload(patch)
                | Write::Status(patch)
                | Write::ReplicaSet { patch, .. }
                | Write::Pod { patch, .. } => {
                    let manager = Some(self.workload_manager.clone());
                    let params = PatchParams { dry_run, field_manager: manager, ..PatchParams::default() };
                    let mut request = if matches!(write, Write::Status(_)) {
                        calls.patch_subresource("status", name, &params, &Patch::Merge(patch))
                    } else {
                        calls.patch(name, &params, &Patch::Merge(patch))
                    };
                    if let Ok(request) = &mut request {
                        // `Patch::Json` takes only kube's own types; the request differs in nothing but this header.
                        request
                            .headers_mut()
                            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json-patch+json"));
                    }
                    request
                }
                Write::ForgetReplicaSet { uid, version, .. } => {
                    let only = Preconditions { uid: Some(uid.clone()), resource_version: Some(version.clone()) };
                    calls.delete(name, &DeleteParams { dry_run, preconditions: Some(only), ..DeleteParams::default() })
                }
            };
            let operation = format!("cannot write {} of {workload}", object(write));
            match ask(&self.write, request).await {
                Ok(written) => Ok(Wrote::Done(written)),
                Err(kube::Error::Api(status)) => match Meaning::of(&status) {
                    Meaning::Conflict | Meaning::Gone | Meaning::Busy | Meaning::WebhookSilent => Ok(Wrote::Again),
                    // The UID test failed: the pod was replaced by one with the same name.
                    Meaning::Invalid if matches!(write, Write::Pod { .. }) => Ok(Wrote::Again),
                    Meaning::Denied | Meaning::Invalid | Meaning::TooLarge | Meaning::NamespaceEnds => {
                        Ok(Wrote::Refused(explain::one_line(&status.message)))
                    }
                    Meaning::NoRight | Meaning::Lost => Err(ClusterError::of(operation, &kube::Error::Api(status))),
                },
                Err(error) => Err(ClusterError::of(operation, &error)),
            }
        }
        .boxed()
    }
}

const fn object(write: &Write) -> &'static str {
    match write {
        Write::Workload(_) => "the template",
        Write::Status(_) => "the status",
        Write::ReplicaSet { .. } | Write::ForgetReplicaSet { .. } => "a ReplicaSet",
        Write::Pod { .. } => "a pod",
    }
}

async fn replica_sets(client: &Client, workload: &WorkloadRef, selector: &str) -> Result<Vec<Value>, ClusterError> {
    let calls = Calls::new(Set::url_path(&(), Some(&workload.namespace)));
    let found = get(client, calls.list(&ListParams::default().labels(selector))).await;
    let found =
        found.map_err(|error| ClusterError::of(format!("cannot list the ReplicaSets of {workload}"), &error))?;
    Ok(found.and_then(|list| list["items"].as_array().cloned()).unwrap_or_default())
}
