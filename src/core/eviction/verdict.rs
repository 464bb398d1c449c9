//! What `evict` does with one pod, what blocks that, and what the user should know first. Every pod gets the same
//! checks, whether or not it surges.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::budget::{BudgetBlock, BudgetView, budget_block};
use super::danger::{Danger, describe};
use super::job::JobView;
use super::objects::{ControllerRef, TargetPod};
use super::places::{Place, Surroundings};
use super::surge::route::Route;
use crate::core::record::startup::trial::TRIAL;

pub(crate) struct PodFacts<'a> {
    /// Set for a Deployment's pod that is meant to surge.
    pub route: Option<&'a Route>,
    /// Those that select it.
    pub budgets: &'a [BudgetView],
    /// `staying` has only other pods.
    pub surroundings: Surroundings<'a>,
    /// Its Job, if that is known.
    pub job: Option<JobView>,
    /// How many other pods of that Job go.
    pub evicted_of_job: i64,
    /// The user has named it, or has passed `--force`.
    pub accepts_danger: bool,
    pub now: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Verdict {
    pub movement: Movement,
    /// What keeps the Eviction API from deleting it now.
    pub block: Option<BudgetBlock>,
    /// `None` if no scheduler has to find a node for its replacement.
    pub place: Option<Place>,
    /// The budget that would never allow its eviction without a surge.
    pub strict_budget: Option<String>,
    pub dangers: Vec<Danger>,
    /// It stays because of those.
    pub is_kept: bool,
    /// An autoscaler may add a node for its replacement.
    pub may_get_node: bool,
    /// See [`Surroundings::destinations`].
    pub destinations: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Movement {
    /// With the reason against a surge, if one was asked for.
    Evicted(Option<String>),
    ReplacedFirst,
    Stays(String),
}

impl Movement {
    pub(crate) fn of(pod: &TargetPod, route: Option<&Route>, refusal: Option<&str>) -> Self {
        match (refusal, route) {
            (Some(reason), _) => Self::Stays(reason.to_owned()),
            (None, Some(Route::Stay(reason))) => Self::Stays(super::surge::route::stay_message(reason)),
            (None, Some(Route::Surge(_))) => Self::ReplacedFirst,
            (None, _) if pod.detachment.is_some() => Self::ReplacedFirst,
            (None, Some(Route::Evict(reason))) => Self::Evicted(Some(reason.clone())),
            (None, Some(Route::AlreadyDown(_)) | None) => Self::Evicted(None),
        }
    }
}

impl Verdict {
    pub(crate) fn of(pod: &TargetPod, facts: &PodFacts<'_>) -> Self {
        let may_get_node = facts.surroundings.may_add_node_for(pod);
        let place = needs_new_place(pod).then(|| facts.surroundings.place_for(pod));
        let dangers = facts.dangers(pod, place.as_ref().filter(|_| !may_get_node));
        let is_kept = !dangers.is_empty() && !facts.accepts_danger;

        let movement = if is_kept { Movement::Stays(describe(&dangers)) } else { Movement::of(pod, facts.route, None) };
        let place = match movement {
            Movement::Evicted(_) => place,
            Movement::ReplacedFirst => place.map(|_| facts.place_beside(pod)),
            Movement::Stays(_) => None,
        };
        let destinations =
            if place == Some(Place::Found) { facts.surroundings.destinations(pod) } else { BTreeSet::new() };

        let block = budget_block(pod, facts.budgets);
        let strict_budget = match &block {
            Some(BudgetBlock::AlwaysBlocks(budget)) => Some(budget.name.clone()),
            _ => None,
        };
        // The replacement ends the other blocks of a pod that surges.
        let block = block.filter(|block| match movement {
            Movement::Evicted(_) => true,
            Movement::ReplacedFirst => matches!(block, BudgetBlock::SyncFailed(_)),
            Movement::Stays(_) => false,
        });
        Self { movement, block, place, strict_budget, dangers, is_kept, may_get_node, destinations }
    }
}

impl PodFacts<'_> {
    /// A pod that surges holds its own place until its replacement runs.
    fn place_beside(&self, pod: &TargetPod) -> Place {
        let staying = self.surroundings.staying.iter().copied().chain([pod]).collect::<Vec<_>>();
        Surroundings { staying: &staying, ..self.surroundings }.place_for(pod)
    }

    /// The move of a detached pod was agreed to when it began, and a static pod cannot be evicted at all.
    fn dangers(&self, pod: &TargetPod, final_place: Option<&Place>) -> Vec<Danger> {
        if !pod.is_active() || pod.is_mirror || pod.detachment.is_some() {
            return Vec::new();
        }

        let mut dangers = Vec::new();
        if let Some(Place::Nowhere(obstacles)) = final_place {
            dangers.push(Danger::NoNode(obstacles.clone()));
        }
        // A pod without a node has begun no work, and a trial pod is meant to go.
        if pod.node.is_some() && !pod.labels.contains_key(TRIAL) {
            let effective = pod.protections.iter().filter(|one| one.until.is_none_or(|until| self.now < until));
            dangers.extend(effective.map(|one| Danger::Protected { annotation: one.annotation.clone() }));
            dangers.extend(pod.is_bare().then_some(Danger::NoController));
        }
        if let Some((name, job)) = pod.job.clone().zip(self.job)
            && job.fails_if_evicting(self.evicted_of_job + 1)
        {
            dangers.push(Danger::FailsJob { name, job });
        }
        dangers
    }
}

/// Whether a controller replaces the pod on whichever node accepts it. A detached pod has its replacement already.
pub(crate) fn needs_new_place(pod: &TargetPod) -> bool {
    let is_per_node =
        matches!(&pod.controller, Some(ControllerRef::Workload(workload)) if workload.kind.runs_per_node());
    let is_replaced = pod.controller.is_some() || pod.job.is_some();
    is_replaced && !is_per_node && pod.is_active() && pod.node.is_some() && pod.detachment.is_none()
}

#[cfg(test)]
mod tests;
