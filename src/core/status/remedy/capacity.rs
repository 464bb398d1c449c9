//! The next step when a workload has too few pods, or a raise has no room.

use serde_json::{Map, Value, json};

use super::{Diagnosis, Raise, Remedy};
use crate::core::model::quantity::{Bytes, Millicores};
use crate::core::model::resources::{ResourceKey, format_set_flags, format_values};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::status::reports::SaturatedHpa;
use crate::core::status::trouble::{Trouble, TroubleKind};

impl Diagnosis<'_> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other findings name pods")]
    pub(super) fn remedy_without_pod(&self, trouble: &Trouble) -> Option<Remedy> {
        let reference = &self.workload.reference;
        let namespace = &reference.namespace;
        let missing = match &trouble.kind {
            TroubleKind::HpaAtMaximum { .. } => {
                return self.reports.hpa.as_ref().map(|hpa| raise_maximum(hpa, namespace));
            }
            TroubleKind::JobFailed { job } => return Some(self.inspect_job(job)),
            TroubleKind::MissingPods { missing } => *missing,
            _ => self.workload.replicas,
        };

        let of_quota =
            trouble.cause.message.as_deref().and_then(|message| raise_quota(message, missing.max(1), namespace));
        of_quota.or_else(|| Some(Remedy::Inspect(Suggestion::kubectl("describe").on(reference))))
    }

    fn inspect_job(&self, job: &str) -> Remedy {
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
fn raise_maximum(hpa: &SaturatedHpa, namespace: &str) -> Remedy {
    let replicas = hpa.wanted_replicas.min(hpa.max_replicas.saturating_mul(2));
    let (object, field) = match &hpa.scaled_object {
        Some(name) => (format!("scaledobject/{name}"), "maxReplicaCount"),
        None => (format!("hpa/{}", hpa.name), "maxReplicas"),
    };
    Remedy::RaiseMaxReplicas(patch(&object, &json!({field: replicas}), namespace))
}

/// From `exceeded quota: NAME, requested: pods=1, used: pods=2, limited: pods=2`. The limits are those that this many
/// more pods need.
fn raise_quota(message: &str, pods: u64, namespace: &str) -> Option<Remedy> {
    let (_, details) = message.split_once("exceeded quota: ")?;
    let (quota, details) = details.split_once(", requested: ")?;
    let (requested, details) = details.split_once(", used: ")?;
    let (used, _) = details.split_once(", limited: ")?;

    let mut hard = Map::new();
    for (requested, used) in requested.split(',').zip(used.split(',')) {
        let ((resource, each), (_, used)) = (requested.split_once('=')?, used.split_once('=')?);
        hard.insert(resource.to_owned(), total(resource, used, each, pods)?.into());
    }
    // An admission webhook may write any text.
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-./_".contains(c));
    (is_plain(quota) && hard.keys().all(|name| is_plain(name)))
        .then(|| Remedy::RaiseQuota(patch_quota(quota, hard, namespace)))
}

/// The quantity `used + pods * each`.
fn total(resource: &str, used: &str, each: &str, pods: u64) -> Option<String> {
    let is_cpu = resource.ends_with("cpu");
    let [used, each] = [used, each].map(|text| {
        if is_cpu { Millicores::parse(text).ok().map(Millicores::get) } else { Bytes::parse(text).ok().map(Bytes::get) }
    });
    let amount = used?.checked_add(each?.checked_mul(pods)?)?;
    Some(if is_cpu { ResourceKey::LimitsCpu } else { ResourceKey::LimitsMemory }.exact(amount))
}

fn patch_quota(name: &str, hard: Map<String, Value>, namespace: &str) -> Suggestion {
    patch(&format!("resourcequota/{name}"), &json!({"hard": Value::Object(hard)}), namespace)
}

fn patch(object: &str, spec: &Value, namespace: &str) -> Suggestion {
    let flags = format!(" --type merge -p '{}'", json!({"spec": spec}));
    Suggestion::kubectl("patch").operand(object).in_namespace(namespace).with_flags(&flags)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("requests.memory=512Mi", "requests.memory=1Gi", r#"{"requests.memory":"2Gi"}"#)]
    #[case("limits.cpu=250m,pods=1", "limits.cpu=1,pods=4", r#"{"limits.cpu":"1500m","pods":"6"}"#)]
    fn the_quota_gets_room_for_the_missing_pods(#[case] requested: &str, #[case] used: &str, #[case] hard: &str) {
        let message = format!(
            r#"pods "web-x" is forbidden: exceeded quota: team, requested: {requested}, used: {used}, limited: {used}"#
        );
        let command = raise_quota(&message, 2, "shop").unwrap().commands()[0].to_data();
        assert_eq!(
            command,
            format!(r#"kubectl patch resourcequota/team -n shop --type merge -p '{{"spec":{{"hard":{hard}}}}}'"#)
        );
    }
}
