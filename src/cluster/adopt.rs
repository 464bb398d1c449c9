//! The API calls that put validated values into a pod template without replacing pods (adoption).

use kube::Client;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::core::Request as RequestBuilder;
use serde::Deserialize as _;
use serde_json::Value;

use super::cache::pod_watch::list_pods;
use super::error_class::ApiErrorClass;
use super::json_api::{
    as_json_patch, core_requests, get_workload, list_items, send_json, send_json_opt, workload_requests,
};
use super::resources::workloads;
use super::wire::convert::pod_view;
use super::wire::partial_workload::PartialWorkload;
use super::wire::pods_api::PodsApi;
use super::{ClusterError, KubeCluster, errors};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::rollout::adopt::{AdoptionWrite, ReplicaSet, WorkloadSnapshot};

/// The result of a write.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum WriteOutcome {
    /// The resulting object.
    Done(Value),
    /// A conflict, a deleted object or an overloaded server: read again and retry.
    Retry,
    /// Rejected by validation or admission, with the server's message. Not retryable.
    Refused(String),
}

impl KubeCluster {
    /// Reads the workload with its ReplicaSets or, for a kind that has none, its pods. `None` if it does not exist.
    pub(crate) async fn snapshot(&self, workload: &WorkloadRef) -> Result<Option<WorkloadSnapshot>, ClusterError> {
        let Some(object) = get_workload(&self.read, workload).await? else { return Ok(None) };
        let view = if workload.kind == WorkloadKind::Deployment {
            // Its adoption finds the current revision among the ReplicaSets.
            PartialWorkload::deserialize(&object).ok().as_ref().and_then(workloads::deployment_view)
        } else {
            // Read after `object`, so that `view.template_hash` is at least as new as the template in `object`.
            workloads::read(&self.read, workload).await?
        };
        let Some(view) = view else { return Ok(None) };
        let has_replica_sets = workload.kind.has_replica_sets();
        let sets =
            if has_replica_sets { replica_sets(&self.read, workload, &view.selector).await? } else { Vec::new() };
        let is_owned = |set: &Value| {
            let mut owners = set["metadata"]["ownerReferences"].as_array().into_iter().flatten();
            owners.any(|owner| owner["controller"] == true && owner["uid"] == view.uid.as_str())
        };
        let pods = if has_replica_sets {
            Vec::new()
        } else {
            let api = PodsApi::new(&self.read, &workload.namespace);
            list_pods(&api, &view.selector, &self.interner, pod_view).await?.pods
        };
        Ok(Some(WorkloadSnapshot {
            kind: workload.kind,
            replica_sets: sets.into_iter().filter(is_owned).map(ReplicaSet).collect(),
            update_revision: view.template_hash.clone(),
            pods: pods.into_iter().filter(|pod| view.has_replica(pod)).collect(),
            workload: object,
        }))
    }

    /// Sends one write, without retries. After an error it is unknown whether it was applied.
    pub(crate) async fn write(
        &self,
        workload: &WorkloadRef,
        write: &AdoptionWrite,
        dry_run: bool,
    ) -> Result<WriteOutcome, ClusterError> {
        let field_manager = Some(self.workload_manager.clone());
        let params = PatchParams { dry_run, field_manager, ..PatchParams::default() };
        let json_patch = |requests: RequestBuilder, name: &str, patch: &Value| {
            as_json_patch(requests.patch(name, &params, &Patch::Merge(patch)))
        };
        let (target, request) = match write {
            AdoptionWrite::Workload(patch) => {
                ("the template", json_patch(workload_requests(workload), &workload.name, patch))
            }
            AdoptionWrite::Status(patch) => {
                let requests = workload_requests(workload);
                let request = requests.patch_subresource("status", &workload.name, &params, &Patch::Merge(patch));
                ("the status", as_json_patch(request))
            }
            AdoptionWrite::ReplicaSet { name, patch } => {
                ("a ReplicaSet", json_patch(replica_set_requests(workload), name, patch))
            }
            AdoptionWrite::DeleteReplicaSet { name, uid, version } => {
                let preconditions =
                    Some(Preconditions { uid: Some(uid.clone()), resource_version: Some(version.clone()) });
                let params = DeleteParams { dry_run, preconditions, ..DeleteParams::default() };
                ("a ReplicaSet", replica_set_requests(workload).delete(name, &params))
            }
            AdoptionWrite::Pod { name, patch } => ("a pod", json_patch(core_requests(workload, "pods"), name, patch)),
        };
        let operation = format!("cannot write {target} of {workload}");
        match send_json(&self.write, request).await {
            Ok(written) => Ok(WriteOutcome::Done(written)),
            Err(kube::Error::Api(status)) => match ApiErrorClass::of(&status) {
                ApiErrorClass::Conflict
                | ApiErrorClass::NotFound
                | ApiErrorClass::Retryable
                | ApiErrorClass::WebhookUnavailable => Ok(WriteOutcome::Retry),
                // The patch's `test` of the UID failed: the pod was replaced by one with the same name.
                ApiErrorClass::Invalid if matches!(write, AdoptionWrite::Pod { .. }) => Ok(WriteOutcome::Retry),
                ApiErrorClass::Denied
                | ApiErrorClass::Invalid
                | ApiErrorClass::TooLarge
                | ApiErrorClass::NamespaceTerminating => Ok(WriteOutcome::Refused(errors::one_line(&status.message))),
                ApiErrorClass::Unauthorized | ApiErrorClass::UnknownOutcome => {
                    Err(ClusterError::of(operation, &kube::Error::Api(status)))
                }
            },
            Err(error) => Err(ClusterError::of(operation, &error)),
        }
    }
}

fn replica_set_requests(workload: &WorkloadRef) -> RequestBuilder {
    RequestBuilder::new(format!("/apis/apps/v1/namespaces/{}/replicasets", workload.namespace))
}

async fn replica_sets(client: &Client, workload: &WorkloadRef, selector: &str) -> Result<Vec<Value>, ClusterError> {
    let list =
        send_json_opt(client, replica_set_requests(workload).list(&ListParams::default().labels(selector))).await;
    let list = list.map_err(|error| ClusterError::of(format!("cannot list the ReplicaSets of {workload}"), &error))?;
    Ok(list_items(list))
}
