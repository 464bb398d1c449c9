//! The commands for the pods that an eviction leaves.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::EvictionLoop;
use crate::cluster::eviction::Lifecycle;
use crate::core::base::level::Level;
use crate::core::eviction::command::EvictCommand;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::requester::DesiredEviction;
use crate::core::eviction::surge::PodMove;
use crate::core::eviction::surge::route::{Route, SurgePolicy};
use crate::core::model::suggestion::Purpose;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::engine::eviction::pod_slot::PodSlot;

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    pub(super) fn next_commands(&self) -> Vec<Suggestion> {
        let mut others = self
            .remaining()
            .filter(|slot| !self.cannot_surge(slot) && !self.spec.refused.contains_key(&slot.eviction.target.uid))
            .collect::<Vec<_>>();
        // Pods that have only waited for one without a node are left too.
        if !self.lacks_node() {
            others.retain(|slot| self.is_held_by_failure(slot));
        }

        let policy = self.spec.surge_policy();
        let endangered = self.remaining().filter(|slot| self.is_kept(slot)).collect::<Vec<_>>();
        let anyway = self.eviction_of(&endangered, policy).map(|evict| evict.with_purpose(Purpose::Force));
        [self.eviction_of_left_pods(), self.eviction_of(&others, policy), anyway].into_iter().flatten().collect()
    }

    /// An eviction without a surge does not help these pods yet.
    pub(super) fn strict_budget_warnings(&self) -> impl Iterator<Item = String> {
        let left = self.remaining().filter(|slot| self.cannot_surge(slot));
        let budgets = left.filter_map(|slot| self.spec.verdicts.get(&slot.eviction.target.uid)?.strict_budget.as_ref());
        budgets.collect::<BTreeSet<_>>().into_iter().map(|name| {
            format!(
                "PodDisruptionBudget {name} allows no eviction without an extra pod: make room for one, or relax it"
            )
        })
    }

    fn is_kept(&self, slot: &PodSlot) -> bool {
        self.spec.verdicts.get(&slot.eviction.target.uid).is_some_and(|verdict| verdict.is_kept)
    }

    pub(super) fn report_missing_nodes(&mut self, now: Timestamp) {
        let mut waiting = Vec::new();
        for slot in self.pods.values_mut() {
            let is_due = slot.pod_move.as_mut().is_some_and(|pod_move| pod_move.node_wait.take_report(now));
            if is_due && slot.is_moving() && slot.eviction.desired == DesiredEviction::Queued {
                waiting.push(slot.eviction.target.name.clone());
            }
        }

        if !waiting.is_empty()
            && let Some(evict) = self.eviction_of_left_pods()
        {
            let names = waiting.join(", ");
            let advice = hint!["to finish without a surge, press Ctrl-C and run: ", evict];
            self.notice(Level::Warning, hint![format!("no node takes the replacement of {names}; "), advice]);
        }
    }

    fn eviction_of_left_pods(&self) -> Option<Suggestion> {
        let left = self.remaining().filter(|slot| self.cannot_surge(slot)).collect::<Vec<_>>();
        // Another surge would wait for a node again.
        let tries_again = !self.lacks_node() && self.spec.surge_policy() != Some(SurgePolicy::WhereNeeded);
        let evict = self.eviction_of(&left, tries_again.then_some(SurgePolicy::Preferred))?;
        Some(evict.with_purpose(Purpose::WithoutSurge))
    }

    fn remaining(&self) -> impl Iterator<Item = &PodSlot> {
        self.eviction_order()
            .filter_map(|uid| self.pods.get(uid))
            .filter(|slot| !slot.is_evicted() && !slot.eviction.was_accepted())
    }

    fn moves(&self) -> impl Iterator<Item = &PodMove> {
        self.pods.values().filter_map(|slot| slot.pod_move.as_ref())
    }

    fn lacks_node(&self) -> bool {
        self.spec.surge.is_some() && self.moves().any(PodMove::has_found_no_node)
    }

    /// Whether the pod stays because it, or another of its Deployment, could not surge.
    fn cannot_surge(&self, slot: &PodSlot) -> bool {
        let Some(surge) = &self.spec.surge else { return false };
        let mut refused = self.moves().filter(|pod_move| pod_move.is_refused() || pod_move.has_found_no_node());
        let was_refused_later =
            slot.pod_move.as_ref().is_some_and(|own| refused.any(|other| other.deployment == own.deployment));
        was_refused_later || matches!(surge.routes.get(&slot.eviction.target.uid), Some(Route::Stay(_)))
    }

    fn eviction_of(&self, pods: &[&PodSlot], surge: Option<SurgePolicy>) -> Option<Suggestion> {
        let uses_eviction_api = self.spec.mode == Mode::Api;
        let command = EvictCommand { surge, uses_eviction_api, on_responder_failure: self.spec.on_responder_failure };

        let names = pods.iter().map(|slot| &*slot.eviction.target.name);
        Some(command.for_pods(&self.runner.namespace, names)).filter(Suggestion::has_operands)
    }
}
