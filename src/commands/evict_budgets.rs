//! Warnings about PDBs that block the selected pods, shown before any responder starts.

use std::collections::BTreeMap;

use super::evict_losses::{NAMED, names};
use super::session::Session;
use crate::cluster::budgets::Budgets;
use crate::core::eviction::event::{BudgetView, Mode};
use crate::core::eviction::objects::TargetPod;
use crate::render::text;

/// Warnings for the pods that are blocked now. Empty if PDBs cannot be listed; the eviction itself then reports them.
pub(super) async fn warnings(session: &Session, pods: &[TargetPod], mode: Mode) -> Vec<String> {
    let budgets = Budgets::list(&session.connection.read, &session.connection.namespace).await.ok();
    let Some(budgets) = budgets.filter(Budgets::may_block) else { return Vec::new() };
    sentences(pods.iter().map(|pod| (pod, budgets.covering(&pod.labels))), mode)
}

fn sentences<'a>(pods: impl Iterator<Item = (&'a TargetPod, Vec<BudgetView>)>, mode: Mode) -> Vec<String> {
    let mut blocked = BTreeMap::<(String, &str), Vec<&TargetPod>>::new();
    for (pod, budgets) in pods {
        let reason = if pod.ready { reason(&budgets) } else { unhealthy_reason(pod, &budgets) };
        if let Some(reason) = reason {
            blocked.entry(reason).or_default().push(pod);
        }
    }
    let sentence = |((reason, remedy), pods): ((String, &str), Vec<&TargetPod>)| {
        let names = names(&pods);
        let has_responders = mode != Mode::Api && pods.iter().any(|pod| !pod.responders.is_empty());
        let responder_note = if has_responders { " Their responders would still run first." } else { "" };
        format!("{reason}: {names}.{remedy}{responder_note}")
    };
    blocked.into_iter().map(sentence).collect()
}

/// Why a pod that is not ready may be blocked. Budgets do not apply to pending, finished or terminating pods.
fn unhealthy_reason(pod: &TargetPod, budgets: &[BudgetView]) -> Option<(String, &'static str)> {
    let [budget @ BudgetView { name, healthy, needed, .. }] = budgets else { return None };
    let may_be_running = pod.node.is_some() && pod.ended.is_none() && pod.deleting_at.is_none();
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
            let names = text::list(many.iter().map(|budget| &*budget.name), NAMED);
            return Some((format!("Cannot evict pods with more than one PodDisruptionBudget ({names})"), ""));
        }
    };
    let BudgetView { name, healthy, needed, expected, trouble, .. } = one;
    let never = format!("PodDisruptionBudget {name} can never allow an eviction");
    match one {
        _ if one.allowed > 0 => None,
        _ if !trouble.is_empty() => {
            let remedy = if trouble.ends_with(UNSCALED) { " Set minAvailable to an integer." } else { "" };
            Some((format!("PodDisruptionBudget {name} allows no disruptions ({trouble})"), remedy))
        }
        _ if one.is_hopeless() && one.counts_pods => {
            Some((format!("{never} (it needs {needed} healthy of {expected})"), " Add a replica."))
        }
        _ if one.is_hopeless() => {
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
const UNSCALED: &str = "does not implement the scale subresource";
