//! The failure policy of a Job, which determines the effect of evicting its pods.

use k8s_openapi::api::batch::v1::{PodFailurePolicy, PodFailurePolicyRule};
use kube::core::Object;
use kube::{Api, Client};
use serde::Deserialize;

use crate::cluster::ClusterError;
use crate::cluster::wire::partial_workload::resource;
use crate::core::eviction::job::JobView;
use crate::core::model::workload::WorkloadKind;

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    backoff_limit: Option<i32>,
    backoff_limit_per_index: Option<i32>,
    pod_failure_policy: Option<PodFailurePolicy>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct Status {
    failed: Option<i32>,
}

/// The default of `spec.backoffLimit`.
const DEFAULT_BACKOFF_LIMIT: i32 = 6;

/// Returns `None` if the Job does not exist.
pub(crate) async fn read(client: &Client, namespace: &str, name: &str) -> Result<Option<JobView>, ClusterError> {
    let api = Api::<Object<Spec, Status>>::namespaced_with(client.clone(), namespace, &resource(WorkloadKind::Job));
    let job = api.get_opt(name).await;
    let job = job.map_err(|error| ClusterError::of(format!("cannot read job {name}"), &error))?;
    Ok(job.map(view))
}

fn view(job: Object<Spec, Status>) -> JobView {
    let spec = job.spec;
    let failed = job.status.and_then(|status| status.failed).unwrap_or_default();
    let rules = spec.pod_failure_policy.map_or_default(|policy| policy.rules);
    // The first matching rule applies.
    let rule = rules.iter().find(|rule| matches_disruption(rule));
    let per_index_limit = spec.backoff_limit_per_index;
    let backoff_limit = per_index_limit.or(spec.backoff_limit).unwrap_or(DEFAULT_BACKOFF_LIMIT);
    // With a per-index limit, failures of other indexes do not count.
    let failed = if per_index_limit.is_some() { 0 } else { failed };
    JobView {
        backoff_limit: backoff_limit.into(),
        failed: failed.into(),
        per_index: per_index_limit.is_some(),
        ignores_disruptions: rule.is_some_and(|rule| rule.action == "Ignore"),
        fails_on_disruption: rule.is_some_and(|rule| rule.action == "FailJob"),
        may_fail_on_exit: rules
            .iter()
            .take_while(|rule| !matches_disruption(rule))
            .any(|rule| rule.action == "FailJob" && rule.on_exit_codes.is_some()),
    }
}

/// Whether the rule applies to evicted pods, which all have the condition `DisruptionTarget`.
fn matches_disruption(rule: &PodFailurePolicyRule) -> bool {
    rule.on_pod_conditions.iter().flatten().any(|condition| condition.type_ == "DisruptionTarget")
}
