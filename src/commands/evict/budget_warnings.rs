//! Warnings about PDBs that block the selected pods, shown before any responder starts.

use std::collections::BTreeMap;

use super::loss_warnings::{MAX_NAMES, names};
use crate::cluster::resources::pdbs::PdbList;
use crate::commands::session::Session;
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::event::Mode;
use crate::core::eviction::objects::TargetPod;
use crate::render::term::text;

/// Warnings for the pods that are blocked now. Empty if PDBs cannot be listed; the eviction itself then reports them.
pub(crate) async fn warnings(session: &Session, pods: &[TargetPod], mode: Mode) -> Vec<String> {
    let budgets = PdbList::list(&session.connection.read, &session.connection.namespace).await.ok();
    let Some(budgets) = budgets.filter(PdbList::may_block) else { return Vec::new() };
    blocked_warnings(pods.iter().map(|pod| (pod, budgets.covering(&pod.labels))), mode)
}

fn blocked_warnings<'a>(pods: impl Iterator<Item = (&'a TargetPod, Vec<BudgetView>)>, mode: Mode) -> Vec<String> {
    let mut blocked = BTreeMap::<(String, &str), Vec<&TargetPod>>::new();
    for (pod, budgets) in pods {
        let reason = if pod.ready { reason(&budgets) } else { unhealthy_reason(pod, &budgets) };
        if let Some(reason) = reason {
            blocked.entry(reason).or_default().push(pod);
        }
    }
    let message = |((reason, remedy), pods): ((String, &str), Vec<&TargetPod>)| {
        let names = names(&pods);
        let has_responders = mode != Mode::Api && pods.iter().any(|pod| !pod.responders.is_empty());
        let responder_note = if has_responders { " Their responders would still run first." } else { "" };
        format!("{reason}: {names}.{remedy}{responder_note}")
    };
    blocked.into_iter().map(message).collect()
}

/// Why a pod that is not ready may be blocked. Budgets do not apply to pending, finished or terminating pods.
fn unhealthy_reason(pod: &TargetPod, budgets: &[BudgetView]) -> Option<(String, &'static str)> {
    let [budget @ BudgetView { name, healthy, needed, .. }] = budgets else { return None };
    let may_be_running = pod.node.is_some() && pod.terminated.is_none() && pod.deleting_at.is_none();
    (may_be_running && budget.blocks_unhealthy()).then(|| {
        let status = format!("it needs {needed} healthy and has {healthy}");
        let reason = format!("PodDisruptionBudget {name} also blocks running pods that are not ready ({status})");
        (reason, " Set its unhealthyPodEvictionPolicy to AlwaysAllow to evict them.")
    })
}

/// Why these PDBs block a ready pod, and the remedy if waiting will not help.
fn reason(budgets: &[BudgetView]) -> Option<(String, &'static str)> {
    let one = match budgets {
        [] => return None,
        [one] => one,
        many => {
            let names = text::list(many.iter().map(|budget| &*budget.name), MAX_NAMES);
            return Some((format!("Cannot evict pods with more than one PodDisruptionBudget ({names})"), ""));
        }
    };
    let BudgetView { name, healthy, needed, expected, sync_error, .. } = one;
    let never = format!("PodDisruptionBudget {name} can never allow an eviction");
    match one {
        _ if one.allowed > 0 => None,
        _ if !sync_error.is_empty() => {
            let remedy =
                if sync_error.ends_with(NO_SCALE_SUBRESOURCE) { " Set minAvailable to an integer." } else { "" };
            Some((format!("PodDisruptionBudget {name} allows no disruptions ({sync_error})"), remedy))
        }
        _ if one.always_blocks() && one.has_integer_min_available => {
            Some((format!("{never} (it needs {needed} healthy of {expected})"), " Add a replica."))
        }
        _ if one.always_blocks() => {
            Some((format!("{never} (it needs {needed} healthy of {expected})"), " Use maxUnavailable: 1 instead."))
        }
        _ => Some((
            format!(
                "PodDisruptionBudget {name} allows no disruptions now (it needs {needed} healthy and has {healthy})"
            ),
            "",
        )),
    }
}

/// The disruption controller needs the owner's scale unless `minAvailable` is an integer.
const NO_SCALE_SUBRESOURCE: &str = "does not implement the scale subresource";
