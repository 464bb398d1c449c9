//! How many pods a resize may restart now, within `--max-unavailable` and the PDBs.

use std::collections::BTreeMap;

use super::counts::PodCounts;
use super::evictions;
use super::patches::PatchBlockers;
use super::state::{PodProgress, TrackedRunPod};
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::record::journal::Run;
use crate::core::record::startup::StartupCheck;
use crate::core::rollout::observation::Observation;

/// The restarts that each limit still allows.
#[derive(Clone, Copy, Debug)]
struct RemainingRestarts {
    by_pdb: usize,
    by_max_unavailable: usize,
}

#[derive(Debug)]
pub(super) struct RestartLimits {
    /// For a pod with no restart pending. Every pending restart counts, because a Deferred one can begin at any time.
    not_pending: RemainingRestarts,
    /// For a pod whose restart is Deferred. New values may fit at once, so the limits apply to it again, but Deferred
    /// restarts do not count against each other.
    deferred: RemainingRestarts,
}

impl RestartLimits {
    pub(super) fn of(
        run: &Run,
        pods: &BTreeMap<PodUid, TrackedRunPod>,
        counts: &PodCounts,
        observation: &Observation<'_>,
    ) -> Self {
        let disruptions_allowed = match &observation.budget {
            DisruptionBudget::Unknown | DisruptionBudget::Unreadable { .. } | DisruptionBudget::AlwaysBlocks { .. } => {
                0
            }
            DisruptionBudget::Unlimited => usize::MAX,
            DisruptionBudget::Limited { allowed, .. } => *allowed,
        };
        let is_deferred = |(uid, pod): &(&PodUid, &TrackedRunPod)| {
            pod.unavailable && observation.pods.get(*uid).is_some_and(|view| is_restart_deferred(pod, view))
        };
        let deferred_pods = if counts.about_to_restart == 0 { 0 } else { pods.iter().filter(is_deferred).count() };
        let remaining_without = |ignored_pods: usize| RemainingRestarts {
            // The PDB still counts a pod that is about to restart as healthy.
            by_pdb: disruptions_allowed.saturating_sub(counts.about_to_restart.saturating_sub(ignored_pods)),
            by_max_unavailable: restart_slots(run, pods, counts.unavailable.saturating_sub(ignored_pods), observation),
        };
        Self { not_pending: remaining_without(0), deferred: remaining_without(deferred_pods) }
    }

    /// Whether this ready pod may restart now. Counts the restart if so, and otherwise sets the limit in `blockers`.
    pub(super) fn admit(&mut self, pod: &TrackedRunPod, view: &PodView, blockers: &mut PatchBlockers) -> bool {
        // A ready pod counts as unavailable once its restart is pending.
        let remaining = match (pod.unavailable, is_restart_deferred(pod, view)) {
            (false, _) => self.not_pending,
            (true, true) => self.deferred,
            // Its restart is imminent with or without this patch.
            (true, false) => return true,
        };
        if remaining.by_pdb == 0 {
            blockers.by_budget = true;
            return false;
        }
        if remaining.by_max_unavailable == 0 {
            blockers.by_unavailable = true;
            return false;
        }
        self.deferred.decrement();
        if !pod.unavailable {
            self.not_pending.decrement();
        }
        true
    }
}

impl RemainingRestarts {
    const fn decrement(&mut self) {
        self.by_pdb = self.by_pdb.saturating_sub(1);
        self.by_max_unavailable = self.by_max_unavailable.saturating_sub(1);
    }
}

/// Whether the pod is ready, and the kubelet has seen its latest resize without admitting it.
fn is_restart_deferred(pod: &TrackedRunPod, view: &PodView) -> bool {
    let is_patching = matches!(pod.progress, PodProgress::PatchSent { .. });
    pod.observed.ready && view.resize_pending.is_some() && !view.has_unobserved_spec() && !is_patching
}

/// How many more pods may restart within `--max-unavailable`.
fn restart_slots(
    run: &Run,
    pods: &BTreeMap<PodUid, TrackedRunPod>,
    unavailable: usize,
    observation: &Observation<'_>,
) -> usize {
    // No restarts while an evicted pod awaits its replacement.
    let is_replacing = !run.is_rolling_back() && evictions::awaited_eviction(run, pods, observation).is_some();
    let mut slots = if is_replacing { 0 } else { run.started.policy.max_unavailable.saturating_sub(unavailable) };
    if run.is_rolling_back() {
        // A replacement may need capacity that only the rollback frees, so missing pods never take the last slot
        // while no other pod is restarting.
        let missing =
            evictions::missing_replicas(run, pods, observation) + usize::from(lacks_replacement(run, observation));
        let min_slots = if unavailable == 0 { slots.min(1) } else { 0 };
        slots = slots.saturating_sub(missing).max(min_slots);
    }
    slots
}

/// Whether the pod that the startup check evicted has no ready replacement.
fn lacks_replacement(run: &Run, observation: &Observation<'_>) -> bool {
    let Some(StartupCheck::Replacing(replacement)) = &run.startup else { return false };
    !observation
        .pods
        .values()
        .any(|pod| pod.is_ready() && (pod.uid == replacement.uid || replacement.is_new(pod)) && pod.is_live())
}
