//! Refusals that follow from one part of the preflight.

use std::collections::BTreeMap;

use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::recommendation::steps::Steps;
use crate::core::model::resources::{ResourceKey, Setting, format_set_flags};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::team_settings::min_gap;
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::error::{EvictionFallbackError, PreflightError};
use crate::core::preflight::next_pod::NextPod;
use crate::core::preflight::plan::Plan;
use crate::core::preflight::{PersistPreflight, RunSpec};
use crate::core::record::persist::{self};
use crate::core::record::run::pause::Pause;
use crate::core::record::run::policy::Policy;

/// The error if the plan has no eligible pod or cannot be rolled back.
pub(super) fn plan_error(plan: &Plan, spec: &RunSpec) -> Option<PreflightError> {
    if plan.eligible().next().is_none() {
        let mut reasons = BTreeMap::new();
        for (pod, reason) in plan.ineligible() {
            reasons.entry(reason.to_string()).or_insert_with(|| (pod.name.clone(), 0, reason.clone())).1 += 1;
        }
        let workload = spec.recommendation.workload.clone();
        let corrected = plan.ineligible().find_map(|(_, reason)| within_qos_class(spec, reason)).map(Box::new);
        return Some(PreflightError::NoEligiblePods { workload, reasons: reasons.into_values().collect(), corrected });
    }
    plan.irreversible_changes()
        .pop_first()
        .filter(|_| !spec.policy.allow_one_way)
        .cloned()
        .map(PreflightError::Irreversible)
}

/// The error if the workload does not support persistence, or if admission objects to the values.
pub(super) fn persist_error(
    workload: &WorkloadRef,
    persist_preflight: &PersistPreflight,
    next_pod: &NextPod,
) -> Option<PreflightError> {
    if let Some(reason) = persist::unsupported_reason(workload.kind, &persist_preflight.template) {
        return Some(PreflightError::NotPersistable { workload: workload.clone(), reason });
    }
    if let Some(error) = &persist_preflight.adopt_error {
        return Some(PreflightError::NotAdoptable(Box::new(error.clone())));
    }
    let objection = next_pod.objection.clone()?;
    Some(PreflightError::NotAdmitted { workload: workload.clone(), objection, is_on_pods: false })
}

/// The error if an evicted pod could be recreated from an older template.
pub(crate) fn stale_template_error(workload: &WorkloadView) -> Option<PreflightError> {
    workload.is_paused.then(|| {
        PreflightError::EvictionFallback(EvictionFallbackError::TemplateNotRolledOut(workload.reference.clone()))
    })
}

/// The error if the budget can never allow the pod's restart.
pub(crate) fn restart_blocked(pod: Box<str>, budget: &DisruptionBudget) -> Option<PreflightError> {
    budget.permanent_block().map(|reason| PreflightError::RestartBlocked { pod, reason })
}

fn within_qos_class(spec: &RunSpec, reason: &IneligibleReason) -> Option<Suggestion> {
    let IneligibleReason::QosWouldChange { from, to } = reason else { return None };

    let mut values = spec.recommendation.containers().clone();
    match (*from, *to) {
        ("Guaranteed", _) => {
            for container in values.values_mut() {
                for (request, limit) in ResourceKey::PAIRS {
                    let amount = container.get(request).max(container.get(limit));
                    container.set(request, amount);
                    container.set(limit, amount);
                }
            }
        }
        ("Burstable", "Guaranteed") => {
            let first = values.settings().next()?;
            let gap = min_gap(first.slot.key);
            let amount = if first.slot.key.is_limit() { first.amount + gap } else { first.amount.checked_sub(gap)? };
            values.set(Setting { amount, ..first });
        }
        _ => return None,
    }

    let rollout = command("rollout", &spec.recommendation.workload).with_flags(&format_set_flags(&values));
    spec.branch.is_none().then(|| rollout.with_flags(&safeguards(&spec.policy)))
}

/// The flags without which a corrected command would reach more pods, or check less.
fn safeguards(policy: &Policy) -> String {
    let steps = (policy.steps != Steps::default()).then(|| format!(" --steps {}", policy.steps));
    let approval = (policy.pause == Pause::Manual).then(|| " --pause manual".to_owned());
    let has_checks = policy.verify || policy.analysis.is_enabled() || policy.verify_startup.is_some();
    let checks =
        has_checks.then(|| format!(" --verify{}", policy.analysis.prometheus.as_url_flag().unwrap_or_default()));
    [steps, approval, checks].into_iter().flatten().collect()
}
