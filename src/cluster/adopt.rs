//! The API calls that put validated values into a pod template without replacing pods (adoption).

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderValue};
use k8s_openapi::api::apps::v1::ReplicaSet as KubeReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, Preconditions};
use kube::core::{Request as RequestBuilder, Resource as _};
use serde_json::Value;

use super::cache::pod_watch::list_pods;
use super::error_class::ApiErrorClass;
use super::persist::{get, send_json, workloads as workload_requests};
use super::resources::workloads;
use super::wire::convert::pod_view;
use super::wire::pods_api::PodsApi;
use super::{ClusterError, KubeCluster, errors};
use crate::core::adopt::{AdoptionWrite, ReplicaSet, WorkloadSnapshot};
use crate::core::model::workload::WorkloadRef;

/// The result of a write.
#[derive(Clone, PartialEq, Debug)]
pub enum WriteOutcome {
    /// The resulting object.
    Done(Value),
    /// A conflict, a deleted object or an overloaded server: read again and retry.
    Retry,
    /// Rejected by validation or admission, with the server's message. Not retryable.
    Refused(String),
}

/// The cluster operations that an adoption needs.
pub trait AdoptionApi: Send + Sync {
    /// The field manager of all writes to workloads.
    fn workload_manager(&self) -> &str;

    /// Reads the workload with its ReplicaSets or pods; `None` if it does not exist.
    fn snapshot<'a>(
        &'a self,
        workload: &'a WorkloadRef,
    ) -> BoxFuture<'a, Result<Option<WorkloadSnapshot>, ClusterError>>;

    /// The workload's `metadata.generation`; `None` if it cannot be read.
    fn generation<'a>(&'a self, workload: &'a WorkloadRef) -> BoxFuture<'a, Option<i64>>;

    /// Sends one write, without retries. After an error it is unknown whether it was applied.
    fn write<'a>(
        &'a self,
        workload: &'a WorkloadRef,
        write: &'a AdoptionWrite,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<WriteOutcome, ClusterError>>;
}

impl AdoptionApi for KubeCluster {
    fn workload_manager(&self) -> &str {
        &self.workload_manager
    }

    fn snapshot<'a>(
        &'a self,
        workload: &'a WorkloadRef,
    ) -> BoxFuture<'a, Result<Option<WorkloadSnapshot>, ClusterError>> {
        async move {
            let operation = format!("cannot read {workload}");
            let object = get(&self.read, workload_requests(workload).get(&workload.name, &GetParams::default())).await;
            let Some(object) = object.map_err(|error| ClusterError::of(&operation, &error))? else { return Ok(None) };
            // Read after `object`, so that the revision hash is at least as new.
            let Some(view) = workloads::read(&self.read, workload).await? else { return Ok(None) };
            let has_sets = workload.kind.has_replica_sets();
            let sets = if has_sets { replica_sets(&self.read, workload, &view.selector).await? } else { Vec::new() };
            let is_owned = |set: &Value| {
                let mut owners = set["metadata"]["ownerReferences"].as_array().into_iter().flatten();
                owners.any(|owner| owner["controller"] == true && owner["uid"] == view.uid.as_str())
            };
            let pods = if has_sets {
                Vec::new()
            } else {
                let api = PodsApi::new(&self.read, &workload.namespace);
                list_pods(&api, &view.selector, &self.names, pod_view).await?.pods
            };
            Ok(Some(WorkloadSnapshot {
                kind: workload.kind,
                replica_sets: sets.into_iter().filter(is_owned).map(ReplicaSet).collect(),
                update_revision: view.template_hash.clone(),
                pods: pods.into_iter().filter(|pod| view.owns(pod) && !pod.terminating).collect(),
                workload: object,
            }))
        }
        .boxed()
    }

    fn generation<'a>(&'a self, workload: &'a WorkloadRef) -> BoxFuture<'a, Option<i64>> {
        async move {
            let object = get(&self.read, workload_requests(workload).get(&workload.name, &GetParams::default())).await;
            object.ok()??["metadata"]["generation"].as_i64()
        }
        .boxed()
    }

    fn write<'a>(
        &'a self,
        workload: &'a WorkloadRef,
        write: &'a AdoptionWrite,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<WriteOutcome, ClusterError>> {
        async move {
            let (requests, name) = match write {
                AdoptionWrite::Workload(_) | AdoptionWrite::Status(_) => (workload_requests(workload), &workload.name),
                AdoptionWrite::ReplicaSet { name, .. } | AdoptionWrite::DeleteReplicaSet { name, .. } => {
                    (RequestBuilder::new(KubeReplicaSet::url_path(&(), Some(&workload.namespace))), name)
                }
                AdoptionWrite::Pod { name, .. } => {
                    (RequestBuilder::new(Pod::url_path(&(), Some(&workload.namespace))), name)
                }
            };
            let request = match write {
                AdoptionWrite::Workload(patch)
                | AdoptionWrite::Status(patch)
                | AdoptionWrite::ReplicaSet { patch, .. }
                | AdoptionWrite::Pod { patch, .. } => {
                    let manager = Some(self.workload_manager.clone());
                    let params = PatchParams { dry_run, field_manager: manager, ..PatchParams::default() };
                    let mut request = if matches!(write, AdoptionWrite::Status(_)) {
                        requests.patch_subresource("status", name, &params, &Patch::Merge(patch))
                    } else {
                        requests.patch(name, &params, &Patch::Merge(patch))
                    };
                    if let Ok(request) = &mut request {
                        // `Patch::Json` needs kube's own types, so build a merge patch and change the content type.
                        request
                            .headers_mut()
                            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json-patch+json"));
                    }
                    request
                }
                AdoptionWrite::DeleteReplicaSet { uid, version, .. } => {
                    let preconditions =
                        Some(Preconditions { uid: Some(uid.clone()), resource_version: Some(version.clone()) });
                    let params = DeleteParams { dry_run, preconditions, ..DeleteParams::default() };
                    requests.delete(name, &params)
                }
            };
            let operation = format!("cannot write {} of {workload}", target_name(write));
            match send_json(&self.write, request).await {
                Ok(written) => Ok(WriteOutcome::Done(written)),
                Err(kube::Error::Api(status)) => match ApiErrorClass::of(&status) {
                    ApiErrorClass::Conflict
                    | ApiErrorClass::NotFound
                    | ApiErrorClass::Retryable
                    | ApiErrorClass::WebhookUnavailable => Ok(WriteOutcome::Retry),
                    // The UID test failed: the pod was replaced by one with the same name.
                    ApiErrorClass::Invalid if matches!(write, AdoptionWrite::Pod { .. }) => Ok(WriteOutcome::Retry),
                    ApiErrorClass::Denied
                    | ApiErrorClass::Invalid
                    | ApiErrorClass::TooLarge
                    | ApiErrorClass::NamespaceTerminating => {
                        Ok(WriteOutcome::Refused(errors::one_line(&status.message)))
                    }
                    ApiErrorClass::Unauthorized | ApiErrorClass::UnknownOutcome => {
                        Err(ClusterError::of(operation, &kube::Error::Api(status)))
                    }
                },
                Err(error) => Err(ClusterError::of(operation, &error)),
            }
        }
        .boxed()
    }
}

const fn target_name(write: &AdoptionWrite) -> &'static str {
    match write {
        AdoptionWrite::Workload(_) => "the template",
        AdoptionWrite::Status(_) => "the status",
        AdoptionWrite::ReplicaSet { .. } | AdoptionWrite::DeleteReplicaSet { .. } => "a ReplicaSet",
        AdoptionWrite::Pod { .. } => "a pod",
    }
}

async fn replica_sets(client: &Client, workload: &WorkloadRef, selector: &str) -> Result<Vec<Value>, ClusterError> {
    let requests = RequestBuilder::new(KubeReplicaSet::url_path(&(), Some(&workload.namespace)));
    let list = get(client, requests.list(&ListParams::default().labels(selector))).await;
    let list = list.map_err(|error| ClusterError::of(format!("cannot list the ReplicaSets of {workload}"), &error))?;
    Ok(list.and_then(|list| list["items"].as_array().cloned()).unwrap_or_default())
}
