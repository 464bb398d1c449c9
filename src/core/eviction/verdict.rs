//! What `evict` does with one pod, what blocks that, and what the user should know first. Every pod gets the same
//! checks, whether or not it surges.

use super::budget::{BudgetBlock, BudgetView, budget_block};
use super::objects::{ControllerRef, TargetPod};
use super::places::{Place, Surroundings};
use super::surge::route::Route;

pub(crate) struct PodFacts<'a> {
    /// Set for a Deployment's pod under `--surge`.
    pub route: Option<&'a Route>,
    /// Why the command leaves it alone, whatever its route.
    pub refusal: Option<&'a str>,
    /// Those that select it.
    pub budgets: &'a [BudgetView],
    /// `staying` has only other pods.
    pub surroundings: Surroundings<'a>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Verdict {
    pub movement: Movement,
    /// What keeps the Eviction API from deleting it now.
    pub block: Option<BudgetBlock>,
    /// `None` if no scheduler has to find a node for its replacement.
    pub place: Option<Place>,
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
        let movement = Movement::of(pod, facts.route, facts.refusal);
        let is_evicted = matches!(movement, Movement::Evicted(_));
        let is_surging = movement == Movement::ReplacedFirst;

        // A pod that surges holds its own place until its replacement runs.
        let staying = facts.surroundings.staying.iter().copied().chain(is_surging.then_some(pod)).collect::<Vec<_>>();
        let surroundings = Surroundings { staying: &staying, ..facts.surroundings };
        let needs_place = (is_evicted || is_surging) && needs_new_place(pod);

        // The replacement ends the other blocks of a pod that surges.
        let block = budget_block(pod, facts.budgets);
        let is_blocked = is_evicted || (is_surging && matches!(block, Some(BudgetBlock::SyncFailed(_))));

        Self { movement, block: block.filter(|_| is_blocked), place: needs_place.then(|| surroundings.place_for(pod)) }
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
