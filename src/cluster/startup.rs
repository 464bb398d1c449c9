//! The API calls of `--verify-startup`: they create, read and delete the trial pod, and delete failed replacements.

use std::time::Duration;

use futures::future::try_join_all;
use jiff::Timestamp;
use kube::api::{DeleteParams, GetParams, ListParams, PostParams, Preconditions};
use serde::Deserialize as _;
use serde_json::Value;

use super::error_class::ApiErrorClass;
use super::json_api::{core_requests, resolve_workload_ref, send_json, send_json_opt, workload_requests};
use super::resources::node_autoscalers;
use super::wire::convert::pod_view;
use super::wire::partial_pod::PartialPod;
use super::{ClusterError, KubeCluster, WriteMode, errors};
use crate::core::model::quota_message::exceeds_quota;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::startup::{TrialContext, claim_names};
use crate::core::record::startup::trial::{Action, Request, Response, TRIAL, load_balancer_gate, manifest, pod_name};

impl KubeCluster {
    /// Performs one request. Writes are not retried.
    pub(crate) async fn startup_request(&self, request: &Request, now: Timestamp) -> Response {
        let response = self.perform(request).await.unwrap_or_else(|error| error_response(&error, Response::Retry));
        self.with_held_room(response, request, now).await
    }

    pub(crate) async fn trial_context(&self, workload: &WorkloadRef) -> Result<TrialContext, ClusterError> {
        let context = self.read_trial_context(workload).await;
        context
            .map_err(|error| ClusterError::of(format!("cannot check whether {workload} may run a trial pod"), &error))
    }

    async fn read_trial_context(&self, reference: &WorkloadRef) -> kube::Result<TrialContext> {
        let params = GetParams::default();
        let workload = send_json(&self.read, workload_requests(reference).get(&reference.name, &params)).await?;
        let workload = resolve_workload_ref(&self.read, reference, workload).await?;
        let services = send_json(&self.read, core_requests(reference, "services").list(&ListParams::default())).await?;
        let claim_requests = core_requests(reference, "persistentvolumeclaims");
        let claims = claim_names(&workload)
            .into_iter()
            .map(|name| send_json_opt(&self.read, claim_requests.get(name, &params)))
            .collect::<Vec<_>>();
        let claims = try_join_all(claims).await?.into_iter().flatten().collect();
        Ok(TrialContext { workload, services: services["items"].as_array().cloned().unwrap_or_default(), claims })
    }

    async fn perform(&self, request: &Request) -> kube::Result<Response> {
        let trial_name = pod_name(&request.workload, &request.workload_uid);
        match &request.action {
            Action::CreateTrial { values, deadline } => self.create_trial(&request.workload, values, *deadline).await,
            Action::DeleteReplacement(pod) => self.delete_pod(&request.workload, &pod.name, Some(&pod.uid.0)).await,
            Action::GetTrial | Action::DeleteTrial => {
                let get_pod = core_requests(&request.workload, "pods").get(&trial_name, &GetParams::default());
                let pod = send_json_opt(&self.read, get_pod).await?;
                // A pod with this name but without this workload's trial label counts as not found, so it is never
                // deleted.
                match pod.filter(|pod| pod["metadata"]["labels"][TRIAL] == *request.workload_uid) {
                    None => Ok(Response::NotFound),
                    Some(pod) if pod["metadata"]["deletionTimestamp"].is_string() => Ok(Response::Terminating),
                    Some(pod) if request.action == Action::GetTrial => self.pod_response(&pod).await,
                    Some(pod) => self.delete_pod(&request.workload, &trial_name, pod["metadata"]["uid"].as_str()).await,
                }
            }
        }
    }

    /// The Leases in the workload's namespace; none if they cannot be listed.
    pub(crate) async fn leases(&self, workload: &WorkloadRef) -> Vec<Value> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", workload.namespace);
        let list = send_json(&self.read, kube::core::Request::new(path).list(&ListParams::default())).await;
        list.ok().and_then(|list| list["items"].as_array().cloned()).unwrap_or_default()
    }

    /// Why a trial pod with these values is unsafe or would not be admitted. Sends only a dry run.
    pub(crate) async fn trial_rejection(
        &self,
        workload: &WorkloadRef,
        context: &TrialContext,
        values: &ContainerResources,
    ) -> Option<String> {
        match self.checked_manifest(workload, context, values, Duration::from_secs(1)).await {
            Ok(checked) => checked.err(),
            Err(error) => match error_response(&error, Response::Retry) {
                Response::Rejected(message) if exceeds_quota(&message) && self.has_trial_pods(workload).await => None,
                Response::Rejected(message) => Some(message),
                _ => None,
            },
        }
    }

    async fn has_trial_pods(&self, workload: &WorkloadRef) -> bool {
        let list = core_requests(workload, "pods").list(&ListParams::default().labels(TRIAL).limit(1));
        send_json(&self.read, list).await.is_ok_and(|pods| pods["items"][0].is_object())
    }

    /// The trial pod's manifest, or why it must not be created.
    async fn checked_manifest(
        &self,
        workload: &WorkloadRef,
        context: &TrialContext,
        values: &ContainerResources,
        deadline: Duration,
    ) -> kube::Result<Result<Value, String>> {
        if let Some(blocker) = context.blocker(workload.kind, values) {
            return Ok(Err(blocker.message(workload)));
        }
        let Some(pod) = manifest(workload, &context.workload, values, deadline) else {
            return Ok(Err(format!("cannot parse the pod template of {workload}")));
        };
        // Admission webhooks add readiness gates, so only a dry run reveals them.
        Ok(match load_balancer_gate(&self.create_pod(workload, &pod, WriteMode::DryRun).await?) {
            Some(gate) => Err(format!(
                "a load balancer would send traffic to the trial pod (readiness gate {gate}); use --verify-startup=replace"
            )),
            None => Ok(pod),
        })
    }

    async fn create_pod(&self, workload: &WorkloadRef, pod: &Value, mode: WriteMode) -> kube::Result<Value> {
        let params = PostParams { dry_run: mode == WriteMode::DryRun, field_manager: Some(self.field_manager.clone()) };
        send_json(&self.write, core_requests(workload, "pods").create(&params, pod.to_string().into_bytes())).await
    }

    async fn create_trial(
        &self,
        workload: &WorkloadRef,
        values: &ContainerResources,
        deadline: Duration,
    ) -> kube::Result<Response> {
        // Check for blockers again, because `resume` skips this preflight check.
        let context = self.read_trial_context(workload).await?;
        let pod = match self.checked_manifest(workload, &context, values, deadline).await? {
            Ok(pod) => pod,
            Err(reason) => return Ok(Response::Rejected(reason)),
        };
        match self.create_pod(workload, &pod, WriteMode::Real).await {
            Ok(pod) => self.pod_response(&pod).await,
            Err(error) => Ok(error_response(&error, Response::Lost)),
        }
    }

    /// Whether the scheduler preempts for the pod, or a node autoscaler may add a node for it.
    async fn may_get_node(&self, pod: &Value) -> bool {
        let created = pod["metadata"]["creationTimestamp"].as_str().and_then(|text| text.parse().ok());
        let params = ListParams::default().labels("karpenter.sh/nodepool").limit(1);
        let karpenter_nodes =
            async { send_json(&self.read, kube::core::Request::new("/api/v1/nodes").list(&params)).await };
        pod["status"]["nominatedNodeName"].is_string()
            || node_autoscalers::of_cluster(&self.read, created.unwrap_or_default()).await.is_some()
            || karpenter_nodes.await.is_ok_and(|nodes| nodes["items"][0].is_object())
    }

    async fn delete_pod(&self, workload: &WorkloadRef, name: &str, uid: Option<&str>) -> kube::Result<Response> {
        let preconditions = Some(Preconditions { uid: uid.map(str::to_owned), resource_version: None });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        let deleted = send_json_opt(&self.write, core_requests(workload, "pods").delete(name, &params)).await?;
        Ok(deleted.map_or(Response::NotFound, |_| Response::Terminating))
    }

    async fn pod_response(&self, pod: &Value) -> kube::Result<Response> {
        let condition_field = |kind: &str, status: &str, field: &str| {
            let condition = pod["status"]["conditions"]
                .as_array()?
                .iter()
                .find(|condition| condition["type"] == kind && condition["status"] == status);
            condition?[field].as_str().map(errors::one_line)
        };
        // `status.reason` is set if the pod was stopped from outside, for example by a kubelet eviction.
        let reason = pod["status"]["reason"].as_str().map(str::to_owned);
        if let Some(reason) = reason.or_else(|| condition_field("DisruptionTarget", "True", "reason")) {
            return Ok(Response::Disrupted(reason));
        }
        let unschedulable = condition_field("PodScheduled", "False", "message");
        let awaits_node = unschedulable.is_some() && self.may_get_node(pod).await;
        let view = pod_view(&PartialPod::deserialize(pod).map_err(kube::Error::SerdeError)?, &self.interner);
        Ok(view.map_or(Response::NotFound, |pod| Response::Found { pod: Box::new(pod), unschedulable, awaits_node }))
    }
}

/// Classifies an error. `unknown` builds the response for a request that may have taken effect.
fn error_response(error: &kube::Error, unknown: fn(String) -> Response) -> Response {
    let message = errors::format_error(error);
    let kube::Error::Api(status) = error else { return unknown(message) };
    match ApiErrorClass::of(status) {
        ApiErrorClass::UnknownOutcome => unknown(message),
        ApiErrorClass::Conflict | ApiErrorClass::Retryable | ApiErrorClass::WebhookUnavailable => {
            Response::Retry(message)
        }
        ApiErrorClass::Unauthorized
        | ApiErrorClass::Denied
        | ApiErrorClass::Invalid
        | ApiErrorClass::TooLarge
        | ApiErrorClass::NamespaceTerminating
        | ApiErrorClass::NotFound => Response::Rejected(message),
    }
}
