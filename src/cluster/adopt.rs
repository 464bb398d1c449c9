//! The API calls that put validated values into a pod template without replacing pods (adoption).

use kube::Client;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Request as RequestBuilder;
use serde::Deserialize as _;
use serde_json::Value;

use super::cache::pod_watch::list_pods;
use super::error_class::ApiErrorClass;
use super::gitops::installed_release;
use super::json_api::{
    as_json_patch, core_requests, get_workload, list_items, send_json, send_json_opt, workload_requests,
};
use super::rbac::{missing_permissions, preparation_permissions};
use super::resources::workloads;
use super::wire::convert::pod_view;
use super::wire::partial_workload::PartialWorkload;
use super::wire::pods_api::PodsApi;
use super::{ClusterError, KubeCluster, errors};
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::rollout::adopt::{AdoptionWrite, ControllerRevision, ReplicaSet, WorkloadSnapshot, helm};

const REPLICA_SETS: &str = "ReplicaSets";
const REVISIONS: &str = "ControllerRevisions";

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
        let mut snapshot = WorkloadSnapshot::new(workload.kind, object);
        snapshot.update_revision.clone_from(&view.template_hash);
        if workload.kind.has_replica_sets() {
            snapshot.replica_sets = owned(&self.read, &view, REPLICA_SETS).await?.into_iter().map(ReplicaSet).collect();
            return Ok(Some(snapshot));
        }

        let api = PodsApi::new(&self.read, &workload.namespace);
        snapshot.pods = list_pods(&api, &view.selector, &self.interner, pod_view).await?.pods;
        snapshot.pods.retain(|pod| view.has_replica(pod));
        // Without the permission to list revisions, the view has none.
        if workload.kind == WorkloadKind::DaemonSet && view.template_hash.is_some() {
            let revisions = owned(&self.read, &view, REVISIONS).await?;
            snapshot.daemon_set.revisions = revisions.into_iter().map(ControllerRevision).collect();
        }
        Ok(Some(snapshot))
    }

    /// Like [`Self::snapshot`], with what decides whether a DaemonSet gets a prepared revision.
    pub(crate) async fn snapshot_for_manifest(
        &self,
        workload: &WorkloadRef,
    ) -> Result<Option<WorkloadSnapshot>, ClusterError> {
        let Some(mut snapshot) = self.snapshot(workload).await? else { return Ok(None) };
        if workload.kind == WorkloadKind::DaemonSet && helm::may_end_hold(&snapshot) {
            let manifest = Box::pin(self.manifest_in_release(workload, &snapshot)).await;
            snapshot.daemon_set.has_strategy_in_chart =
                manifest.is_some_and(|manifest| helm::sets_hold_field(workload, &manifest));
        }
        if snapshot.needs_preparation() {
            snapshot.daemon_set.access_problem = Box::pin(self.access_problem(&workload.namespace)).await;
        }
        Ok(Some(snapshot))
    }

    /// The workload as its Helm release has it, if the release can be read.
    pub(crate) async fn manifest_in_release(
        &self,
        workload: &WorkloadRef,
        snapshot: &WorkloadSnapshot,
    ) -> Option<Value> {
        let (namespace, name) = helm::release(snapshot)?;
        Some(installed_release(&self.read, namespace, name).await?.find(workload)?.manifest.clone())
    }

    async fn access_problem(&self, namespace: &str) -> Option<String> {
        match missing_permissions(&self.read, namespace, &preparation_permissions()).await {
            Ok(missing) if missing.is_empty() => None,
            Ok(missing) => {
                let names = missing.iter().map(ToString::to_string).collect::<Vec<_>>();
                Some(format!("needs permission to {}", names.join(", ")))
            }
            Err(error) => Some(format!("needs permissions that could not be checked: {error}")),
        }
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
                ("a ReplicaSet", json_patch(apps_requests(workload, REPLICA_SETS), name, patch))
            }
            AdoptionWrite::DeleteReplicaSet { name, uid, version } => {
                ("a ReplicaSet", apps_requests(workload, REPLICA_SETS).delete(name, &deletion(uid, version, dry_run)))
            }
            AdoptionWrite::CreateRevision { body } => {
                let params = PostParams { dry_run, field_manager: params.field_manager.clone() };
                ("a revision", apps_requests(workload, REVISIONS).create(&params, body.clone().into_bytes()))
            }
            AdoptionWrite::DeleteRevision { name, uid, version } => {
                ("a revision", apps_requests(workload, REVISIONS).delete(name, &deletion(uid, version, dry_run)))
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
                ApiErrorClass::Invalid if !dry_run && matches!(write, AdoptionWrite::Pod { .. }) => {
                    Ok(WriteOutcome::Retry)
                }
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

fn apps_requests(workload: &WorkloadRef, kinds: &str) -> RequestBuilder {
    RequestBuilder::new(format!("/apis/apps/v1/namespaces/{}/{}", workload.namespace, kinds.to_lowercase()))
}

fn deletion(uid: &str, version: &str, dry_run: bool) -> DeleteParams {
    let preconditions = Some(Preconditions { uid: Some(uid.to_owned()), resource_version: Some(version.to_owned()) });
    DeleteParams { dry_run, preconditions, ..DeleteParams::default() }
}

/// The objects of these `kinds` that the workload controls.
async fn owned(client: &Client, view: &WorkloadView, kinds: &str) -> Result<Vec<Value>, ClusterError> {
    let workload = &view.reference;
    let request = apps_requests(workload, kinds).list(&ListParams::default().labels(&view.selector));
    let list = send_json_opt(client, request).await;
    let list = list.map_err(|error| ClusterError::of(format!("cannot list the {kinds} of {workload}"), &error))?;

    let mut objects = list_items(list);
    objects.retain(|object| {
        let mut owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
        owners.any(|owner| owner["controller"] == true && owner["uid"] == view.uid.as_str())
    });
    Ok(objects)
}
