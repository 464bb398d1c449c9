//! Dry runs of a workload's future template and of a pod made from it.
//!
//! Both opt out of kapr's own admission policies, which a new revision or an adoption replaces.

use kube::api::{Patch, PatchParams, PostParams};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::error_class::ApiErrorClass;
use super::json_api::{as_json_patch, core_requests, get_resolved_workload, send_json, workload_requests};
use super::persist::pod_from_template;
use super::resources::workloads;
use super::wire::convert::pod_view;
use super::wire::partial_pod::PartialPod;
use super::{ClusterError, KubeCluster, errors};
use crate::core::model::pod::PodView;
use crate::core::model::quota_message::exceeds_quota;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::preflight::next_pod::{AdmissionObjection, Answer, DryRuns, NextPod, Object, TemplateChange};
use crate::core::record::persist::{OPT_OUT, Probe, TemplateResources};

/// The ordinal of a StatefulSet's dry-run pod. The name of an existing pod would be a conflict.
const UNUSED_ORDINAL: &str = "99999";

impl KubeCluster {
    /// Asks admission about the template after the change.
    pub(crate) async fn next_pod(
        &self,
        workload: &WorkloadView,
        change: &TemplateChange,
    ) -> Result<NextPod, ClusterError> {
        let TemplateChange { values: target, undone } = change;
        if target.is_empty() || workload.reference.kind.has_immutable_template() {
            return Ok(NextPod::default());
        }
        let object = self.with_pod_template(&workload.reference).await?;
        let Some(live) = TemplateResources::of(&object) else {
            return Ok(NextPod::unanswered("the pod template cannot be read"));
        };
        let today = live.with_values(undone);
        let future = today.with_values(target);
        let (future_template, today_template) = tokio::try_join!(
            self.dry_run_template(workload, &object, &future),
            self.dry_run_template(workload, &object, &today)
        )?;
        let future_source = as_admitted(&future_template, &future);
        let (future_pod, today_pod) = tokio::try_join!(
            self.dry_run_pod(workload, &object, future_source),
            self.dry_run_pod(workload, &object, as_admitted(&today_template, &today))
        )?;
        let pod = DryRuns { sent: future_source.values(), future: future_pod, today: today_pod };
        let template = DryRuns { sent: future.values(), future: future_template, today: today_template };
        Ok(NextPod::judge(target, &template, &pod))
    }

    /// Why admission rejects a pod from the template with these values. A full quota is no reason.
    pub(crate) async fn rejection_of_pod(
        &self,
        workload: &WorkloadView,
        values: &ContainerResources,
    ) -> Option<AdmissionObjection> {
        let object = self.with_pod_template(&workload.reference).await.ok()?;
        let template = TemplateResources::of(&object)?.with_values(values);
        let Answer::Rejected(reason) = self.dry_run_pod(workload, &object, &template).await.ok()? else { return None };
        Some(AdmissionObjection::Rejected { object: Object::Pod, reason })
    }

    /// The workload, with its pod template at `spec.template`.
    async fn with_pod_template(&self, workload: &WorkloadRef) -> Result<Value, ClusterError> {
        if workload.kind != WorkloadKind::CronJob {
            return Ok(get_resolved_workload(&self.read, workload).await?.unwrap_or_default());
        }
        let cron_job = workloads::manifest(&self.read, workload).await?.unwrap_or_default();
        Ok(json!({"metadata": cron_job["metadata"], "spec": cron_job["spec"]["jobTemplate"]["spec"]}))
    }

    async fn dry_run_template(
        &self,
        workload: &WorkloadView,
        object: &Value,
        template: &TemplateResources,
    ) -> Result<Answer<TemplateResources>, ClusterError> {
        let reference = &workload.reference;
        // kapr never writes a CronJob, so its roles need not allow that dry run.
        if reference.kind == WorkloadKind::CronJob {
            return Ok(Answer::Admitted(template.clone()));
        }
        if object["spec"]["workloadRef"].is_object() {
            return Ok(Answer::Unavailable("it belongs to another workload (workloadRef)".to_owned()));
        }
        let probe = Probe::without_own_policies(object, template);
        let field_manager = Some(self.workload_manager.clone());
        let params = PatchParams { dry_run: true, field_manager, ..PatchParams::default() };
        let request = workload_requests(reference).patch(&reference.name, &params, &Patch::Merge(&probe.0));
        let response = send_json(&self.read, as_json_patch(request)).await;
        let permission = format!("patch {}", reference.kind.plural());
        answer(response, permission, TemplateResources::of)
            .map_err(|error| ClusterError::of(format!("cannot dry-run the template of {reference}"), &error))
    }

    async fn dry_run_pod(
        &self,
        workload: &WorkloadView,
        object: &Value,
        template: &TemplateResources,
    ) -> Result<Answer<PodView>, ClusterError> {
        let reference = &workload.reference;
        let owner = workload.pod_owners.first().unwrap_or(&workload.uid);
        let mut pod = pod_from_template(object, reference, owner, Some(template));
        name_like_controller(&mut pod["metadata"], workload);
        pod["metadata"]["annotations"][OPT_OUT] = "off".into();
        let params = PostParams { dry_run: true, ..PostParams::default() };
        let request = core_requests(reference, "pods").create(&params, pod.to_string().into_bytes());
        let parse = |pod: &Value| pod_view(&PartialPod::deserialize(pod).ok()?, &self.interner);
        answer(send_json(&self.read, request).await, "create pods".to_owned(), parse)
            .map_err(|error| ClusterError::of(format!("cannot dry-run a new pod of {reference}"), &error))
    }
}

/// Adds the name and the labels that the controller gives a pod, because a policy may select pods by them.
fn name_like_controller(metadata: &mut Value, workload: &WorkloadView) {
    let name = &workload.reference.name;
    let hash = workload.template_hash.as_deref().unwrap_or("unknown");
    let labels = match workload.reference.kind {
        WorkloadKind::Deployment => vec![("pod-template-hash", hash.to_owned())],
        WorkloadKind::Rollout => vec![("rollouts-pod-template-hash", hash.to_owned())],
        WorkloadKind::DaemonSet => vec![("controller-revision-hash", hash.to_owned())],
        WorkloadKind::StatefulSet => vec![
            ("controller-revision-hash", hash.to_owned()),
            ("statefulset.kubernetes.io/pod-name", format!("{name}-{UNUSED_ORDINAL}")),
            ("apps.kubernetes.io/pod-index", UNUSED_ORDINAL.to_owned()),
        ],
        WorkloadKind::ReplicaSet | WorkloadKind::Job | WorkloadKind::CronJob | WorkloadKind::Custom(_) => Vec::new(),
    };
    for (label, value) in labels {
        metadata["labels"][label] = value.into();
    }
    if workload.reference.kind == WorkloadKind::StatefulSet {
        metadata["name"] = format!("{name}-{UNUSED_ORDINAL}").into();
    }
    let owner = if workload.reference.kind.has_replica_sets() { format!("{name}-{hash}") } else { name.clone() };
    metadata["generateName"] = format!("{owner}-").into();
    metadata["ownerReferences"][0]["name"] = owner.into();
}

/// The template that a controller would make its pods from.
fn as_admitted<'a>(answer: &'a Answer<TemplateResources>, sent: &'a TemplateResources) -> &'a TemplateResources {
    if let Answer::Admitted(admitted) = answer { admitted } else { sent }
}

/// An error means that a retry may get an answer.
fn answer<T>(
    response: kube::Result<Value>,
    permission: String,
    parse: impl Fn(&Value) -> Option<T>,
) -> kube::Result<Answer<T>> {
    let status = match response {
        Ok(object) => {
            let unreadable = || Answer::Unavailable("the API server's response cannot be read".to_owned());
            return Ok(parse(&object).map_or_else(unreadable, Answer::Admitted));
        }
        Err(kube::Error::Api(status)) => status,
        Err(error) => return Err(error),
    };
    let message = errors::one_line(&status.message);
    Ok(match ApiErrorClass::of(&status) {
        ApiErrorClass::Unauthorized => Answer::Forbidden(permission),
        ApiErrorClass::Denied if exceeds_quota(&message) => Answer::OverQuota(without_object(&message)),
        ApiErrorClass::Denied | ApiErrorClass::Invalid | ApiErrorClass::TooLarge => {
            Answer::Rejected(without_object(&message))
        }
        ApiErrorClass::WebhookUnavailable | ApiErrorClass::NamespaceTerminating | ApiErrorClass::NotFound => {
            Answer::Unavailable(message)
        }
        ApiErrorClass::Conflict | ApiErrorClass::Retryable | ApiErrorClass::UnknownOutcome => {
            return Err(kube::Error::Api(status));
        }
    })
}

/// Drops the `pods "NAME" is forbidden: ` of a message. The name is generated, and no such pod exists.
fn without_object(message: &str) -> String {
    let separators = ["\" is forbidden: ", "\" is invalid: "];
    let reason = separators.into_iter().find_map(|separator| Some(message.split_once(separator)?.1));
    reason.unwrap_or(message).to_owned()
}
