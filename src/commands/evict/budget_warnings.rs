//! Warnings about PDBs that block the selected pods, shown before any responder starts.

use std::collections::BTreeMap;

use super::loss_warnings::{MAX_NAMES, format_pod_names};
use super::selection::SelectedPods;
use crate::core::eviction::budget::{BudgetBlock, BudgetView};
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::TargetPod;
use crate::render::term::text;

/// Warnings for the pods that are blocked now.
pub(super) fn warnings(selected: &SelectedPods, mode: Mode) -> Vec<String> {
    let mut blocked = BTreeMap::<_, Vec<&TargetPod>>::new();
    for (pod, verdict) in selected.with_verdicts() {
        if let Some(block) = &verdict.block {
            blocked.entry(reason_and_remedy(block, pod)).or_default().push(pod);
        }
    }
    let warnings = blocked.into_iter().map(|((reason, remedy), pods)| {
        let has_responders = mode != Mode::Api && pods.iter().any(|pod| !pod.responders.is_empty());
        let responder_note = if has_responders { " Their responders would still run first." } else { "" };
        format!("{reason}: {}.{remedy}{responder_note}", format_pod_names(&pods))
    });
    warnings.collect()
}

/// The remedy is empty, or a sentence with a leading space.
fn reason_and_remedy(block: &BudgetBlock, pod: &TargetPod) -> (String, &'static str) {
    match block {
        BudgetBlock::MultipleBudgets(budgets) => {
            let names = text::list(budgets.iter().map(|budget| &*budget.name), MAX_NAMES);
            (format!("Cannot evict pods with more than one PodDisruptionBudget ({names})"), "")
        }
        BudgetBlock::UnhealthyPod(BudgetView { name, healthy, needed, .. }) => {
            let status = match needed {
                0 => "it has no healthy pods".to_owned(),
                _ => format!("it needs {needed} healthy and has {healthy}"),
            };
            let reason = format!("PodDisruptionBudget {name} also blocks running pods that are not ready ({status})");
            (reason, " Set its unhealthyPodEvictionPolicy to AlwaysAllow to evict them.")
        }
        BudgetBlock::SyncFailed(budget) => (format!("{}, so it allows no disruptions", budget.sync_failure()), ""),
        BudgetBlock::AlwaysBlocks(budget @ BudgetView { name, needed, expected, .. }) => (
            format!("PodDisruptionBudget {name} can never allow an eviction (it needs {needed} healthy of {expected})"),
            remedy_for_good(budget, pod),
        ),
        BudgetBlock::Exhausted(BudgetView { name, healthy, needed, .. }) => {
            let status = format!("it needs {needed} healthy and has {healthy}");
            (format!("PodDisruptionBudget {name} allows no disruptions now ({status})"), "")
        }
    }
}

/// A further replica of a StatefulSet has its own data, so it takes over nothing.
fn remedy_for_good(budget: &BudgetView, pod: &TargetPod) -> &'static str {
    match (budget.expected, budget.has_integer_min_available, pod.deployment()) {
        (1, true, Some(_)) => " Add a replica, or set maxUnavailable: 1 and accept the downtime.",
        (1, ..) => " Set maxUnavailable: 1 instead, and accept the downtime.",
        (_, true, Some(_)) => " Add a replica.",
        _ => " Use maxUnavailable: 1 instead.",
    }
}
