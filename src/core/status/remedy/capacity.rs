//! The next step when a workload has too few pods, or a raise has no room.

use serde_json::{Map, Value, json};

use super::{Diagnosis, Raise, Remedy};
use crate::core::model::quota_message::QuotaExcess;
use crate::core::model::resources::{format_set_flags, format_values};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::status::reports::SaturatedHpa;
use crate::core::status::trouble::{Trouble, TroubleKind};

impl Diagnosis<'_> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other findings name pods")]
    pub(super) fn remedy_without_pod(&self, trouble: &Trouble) -> Option<Remedy> {
        let reference = &self.workload.reference;
        let missing = match &trouble.kind {
            TroubleKind::HpaAtMaximum { .. } => {
                return self.reports.hpa.as_ref().map(|hpa| raise_maximum(hpa, reference));
            }
            TroubleKind::JobFailed { job } => return Some(self.inspect_job(job)),
            TroubleKind::MissingPods { missing } => *missing,
            _ => self.workload.replicas,
        };

        let excess = trouble.cause.message.as_deref().and_then(QuotaExcess::parse);
        let of_quota = excess.map(|excess| self.quota_remedy(&excess, missing.max(1)));
        of_quota.or_else(|| Some(Remedy::Inspect(Suggestion::kubectl("describe").on(reference))))
    }

    /// The message may be older than the quota's last change, so the amounts come from the quota as it is now.
    fn quota_remedy(&self, excess: &QuotaExcess<'_>, pods: u64) -> Remedy {
        let namespace = &self.workload.reference.namespace;
        let Some(hard) = self.facts.quota.as_ref().and_then(|quota| quota.raised_limits(excess, pods)) else {
            return Remedy::Inspect(Suggestion::kubectl("describe resourcequotas").in_namespace(namespace));
        };
        if hard.is_empty() {
            return Remedy::Retry(self.retry());
        }
        Remedy::RaiseQuota(vec![patch_quota(excess.quota, hard, namespace), self.retry()])
    }

    /// A controller that has failed waits for up to 17 minutes, unless its object changes.
    fn retry(&self) -> Suggestion {
        let reference = &self.workload.reference;
        let annotation = format!(" --overwrite retried-at={}", self.facts.now.as_second());
        if reference.kind.has_replica_sets() && !self.workload.selector.is_empty() {
            let flags = format!(" -l '{}'{annotation}", self.workload.selector);
            return Suggestion::kubectl("annotate replicasets").in_namespace(&reference.namespace).with_flags(&flags);
        }
        Suggestion::kubectl("annotate").on(reference).with_flags(&annotation)
    }

    fn inspect_job(&self, job: &str) -> Remedy {
        if self.workload.pod_owners.is_empty() {
            return Remedy::Inspect(Suggestion::kubectl("describe").on(&self.workload.reference));
        }

        let last_pod = self.pods.iter().filter(|pod| !pod.is_live()).max_by_key(|pod| pod.created_at);
        let log = last_pod.and_then(|pod| pod.containers.iter().find_map(|(name, _)| self.log_of_failure(pod, name)));
        let describe = Suggestion::kubectl("describe job").operand(job);
        log.unwrap_or_else(|| Remedy::Inspect(describe.in_namespace(&self.workload.reference.namespace)))
    }
}

impl Raise {
    /// What takes its place if the preflight of its `rollout` refuses it.
    pub(crate) fn if_refused(&self, report: &PreflightReport, spec: &RunSpec) -> Option<Remedy> {
        let workload = &report.workload.reference;
        let errors = report.errors(spec);
        if let [PreflightError::QuotaExceeded { shortage, .. }] = &errors[..]
            && let Some((quota, hard)) = shortage.sufficient_quota(&report.quotas)
        {
            let amounts = hard.present().map(|(key, amount)| (key.path().to_owned(), key.exact(amount).into()));
            let commands = vec![patch_quota(quota, amounts.collect(), &workload.namespace), self.command.clone()];
            return Some(Remedy::Refused { reason: shortage.to_string(), commands, is_cured: true });
        }

        let reason = format!("a rollout of {} would be refused: {}", format_values(&self.values), errors.first()?);
        let plan = command("plan", workload).with_flags(&format_set_flags(&self.values));
        Some(Remedy::Refused { reason, commands: vec![plan], is_cured: false })
    }
}

/// At most twice the maximum, because a metric need not fall with more pods.
fn raise_maximum(hpa: &SaturatedHpa, workload: &WorkloadRef) -> Remedy {
    let replicas = hpa.wanted_replicas.min(hpa.max_replicas.saturating_mul(2));
    let (object, field) = match &hpa.scaled_object {
        Some(name) => (format!("scaledobject/{name}"), "maxReplicaCount"),
        None => (format!("hpa/{}", hpa.name), "maxReplicas"),
    };
    Remedy::RaiseMaxReplicas {
        patch: patch(&object, &json!({field: replicas}), &workload.namespace),
        recommend: hpa.is_far_above_request_target.then(|| Box::new(command("recommend", workload))),
    }
}

fn patch_quota(name: &str, hard: Map<String, Value>, namespace: &str) -> Suggestion {
    patch(&format!("resourcequota/{name}"), &json!({"hard": Value::Object(hard)}), namespace)
}

fn patch(object: &str, spec: &Value, namespace: &str) -> Suggestion {
    let flags = format!(" --type merge -p '{}'", json!({"spec": spec}));
    Suggestion::kubectl("patch").operand(object).in_namespace(namespace).with_flags(&flags)
}
