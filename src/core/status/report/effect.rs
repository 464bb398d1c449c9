//! The change in resource requests that a run made, and how much of it is still in effect.
//!
//! The record alone would overstate a saving, because pods may have lost the values since the run. This module
//! therefore counts the live pods that have the values, and compares what the scheduler reserves for them with their
//! baselines. If earlier validated runs have led to those baselines, the change counts from before those runs. A change
//! that is unknown has a variant of its own, and never counts as zero.
//!
//! For example, one run lowers the CPU request of two pods from 400m to 100m, and the next run corrects it to 120m. The
//! report shows a saving of 560m, and not a cost of 40m.

use std::cell::Cell;

use super::pods::LiveWorkload;
use crate::core::analysis::usage::WHOLE;
use crate::core::model::pod::pod_level;
use crate::core::model::pod::{ContainerView, PodView};
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{Amounts, ContainerResources, Resources};
use crate::core::model::workload::{ConflictingController, WorkloadView};
use crate::core::record::journal::{Run, RunSummary};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::ValueTimelines;
use crate::core::status::followup::MeanPods;
use crate::core::status::history::HistoryEntry;

/// Total CPU and memory requests, before and after a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RequestsChange {
    pub pods: usize,
    /// How many of them an HPA has added. They count for nothing in `before`.
    pub added_pods: usize,
    pub before: Amounts,
    pub after: Amounts,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RunEffect {
    /// The change over the pods that were observed at the new values.
    Changed(RequestsChange),
    /// Every resized pod was observed back at its old values, or none was resized.
    Unchanged,
    /// No running pod has the values any more.
    Lost,
    Unknown(UnknownEffect),
}

/// Why a run's change is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UnknownEffect {
    /// The run is still active.
    Unfinished,
    /// The superseding run reports these pods.
    Superseded { by_run: u32 },
    /// The rollback did not restore this many pods.
    NotRestored { pods: usize },
    /// Aborted while resizes were in flight.
    AbortedInFlight,
    /// The workload was deleted. Its pods may have been orphaned with the values.
    WorkloadGone,
    /// The workload or its pods could not be read.
    PodsNotRead,
    /// Only `at_target` of the `selected` pods with a baseline reached the target (others were deleted or skipped), and
    /// the baselines differ between pods.
    MixedBaselines { at_target: usize, selected: usize },
}

impl RunEffect {
    /// The change that is still in effect: what the scheduler reserves for the pods that have the run's values,
    /// compared with their baselines. `run` has the baseline of each pod, and is known only for the last run.
    ///
    /// The baselines go back through the `earlier` runs that led to them. Also returns the first of those.
    pub(crate) fn current(
        history_entry: &HistoryEntry,
        earlier: &[HistoryEntry],
        run: Option<&Run>,
        live: &LiveWorkload,
        timelines: &ValueTimelines,
    ) -> (Self, Option<u32>) {
        if let Some(standing) = run.and_then(|_| Self::before_rollback(history_entry, earlier, live, timelines)) {
            return standing;
        }
        // It has only restored what the pods had before.
        if history_entry.is_finished_undo() {
            return (Self::Unchanged, None);
        }
        let first_run = Cell::new(None::<u32>);
        let effect = Self::from_baselines(history_entry, run, live, |mut values| {
            let first = return_to_origins(&mut values, timelines, &history_entry.summary);
            first_run.set(first_run.get().into_iter().chain(first).min());
            values
        });
        (effect, first_run.get())
    }

    /// The change of the validated runs to whose values a rollback returned, if pods still have them.
    fn before_rollback(
        last: &HistoryEntry,
        earlier: &[HistoryEntry],
        live: &LiveWorkload,
        timelines: &ValueTimelines,
    ) -> Option<(Self, Option<u32>)> {
        let is_undone = |entry: &HistoryEntry| {
            let is_rolled_back = matches!(entry.summary.outcome, RunOutcome::RolledBack { .. });
            entry.ended.is_some() && (is_rolled_back || entry.is_finished_undo())
        };
        let index = earlier.iter().rposition(|entry| !is_undone(entry)).filter(|_| is_undone(last))?;
        let standing = earlier.get(index).filter(|entry| entry.summary.outcome.is_validated())?;
        let (effect, first_run) = Self::current(standing, &earlier[..index], None, live, timelines);
        effect.change().is_some().then_some((effect, first_run.or(Some(standing.summary.started.run))))
    }

    /// `original` maps a pod's resources before the run to those that the change is counted from.
    fn from_baselines(
        history_entry: &HistoryEntry,
        run: Option<&Run>,
        live: &LiveWorkload,
        original: impl Fn(ContainerResources) -> ContainerResources,
    ) -> Self {
        let resized_count = match Self::at_end(history_entry) {
            Self::Changed(change) => change.pods,
            Self::Unknown(UnknownEffect::MixedBaselines { at_target, .. }) if run.is_some() => at_target,
            effect @ (Self::Unchanged | Self::Lost | Self::Unknown(_)) => return effect,
        };
        let (all_pods, workload) = match live {
            LiveWorkload::Present { pods, workload } => (pods, workload),
            LiveWorkload::Gone => return Self::Unknown(UnknownEffect::WorkloadGone),
            LiveWorkload::Unreadable(_) => return Self::Unknown(UnknownEffect::PodsNotRead),
        };
        let (target, baselines) = (&history_entry.summary.started.target, &history_entry.summary.baselines);
        let recorded = |pod: &PodView| run.and_then(|run| run.pods.get(&pod.uid));
        let pod_level_template = &workload.pod_level;
        let mut pods = all_pods.values().filter(|pod| reserves_values(pod, target)).collect::<Vec<_>>();
        // Pods that the run resized come first.
        pods.sort_by_key(|pod| recorded(pod).is_none());
        // A replacement pod counts in place of a resized one, with the lowest baseline.
        let changes = pods.into_iter().take(resized_count).filter_map(|pod| {
            let change = |baseline| {
                RequestsChange::of_pod(pod, pod_level_template, &original(before_run(pod, baseline, target)))
            };
            let lowest = || {
                let candidates = baselines.iter().map(|(baseline, _)| change(baseline));
                candidates.min_by_key(|change| (change.before.cpu, change.before.memory))
            };
            recorded(pod).map(|recorded| change(&recorded.baseline)).or_else(lowest)
        });
        let Some(change) = changes.reduce(RequestsChange::plus) else { return Self::Lost };
        // A lower request makes an HPA add pods. Replicas that a person has added are no effect of the run.
        let may_scale = change.moves_an_hpa(workload);
        let added = all_pods.values().filter(|pod| may_scale && occupies_node(pod));
        let added = added.skip(history_entry.summary.started.eligible.max(resized_count));
        Self::Changed(
            added.map(|pod| RequestsChange::of_added_pod(pod, pod_level_template)).fold(change, RequestsChange::plus),
        )
    }

    /// The change in the resized containers when the run ended, from the record alone.
    pub(crate) fn at_end(history_entry: &HistoryEntry) -> Self {
        let summary = &history_entry.summary;
        if history_entry.ended.is_none() {
            return Self::Unknown(UnknownEffect::Unfinished);
        }
        match &summary.outcome {
            RunOutcome::Aborted { .. } if summary.steps.last().is_some_and(|step| step.at_target.is_none()) => {
                Self::Unknown(UnknownEffect::AbortedInFlight)
            }
            RunOutcome::ValidatedWithoutPersistence
            | RunOutcome::ValidatedAwaitingPersistence
            | RunOutcome::Persisted
            | RunOutcome::Aborted { .. } => change_at_target(summary),
            RunOutcome::RolledBack { .. } => Self::Unchanged,
            RunOutcome::RollbackIncomplete { .. } => {
                Self::Unknown(UnknownEffect::NotRestored { pods: summary.not_restored.len() })
            }
            RunOutcome::Superseded { by_run } => Self::Unknown(UnknownEffect::Superseded { by_run: *by_run }),
        }
    }

    pub(crate) const fn change(&self) -> Option<&RequestsChange> {
        match self {
            Self::Changed(change) => Some(change),
            Self::Unchanged | Self::Lost | Self::Unknown(_) => None,
        }
    }
}

/// The resources of all of the pod's containers, with the baseline in place of each value of the run.
fn before_run(pod: &PodView, baseline: &ContainerResources, target: &ContainerResources) -> ContainerResources {
    let containers = pod.containers.iter().map(|(name, container)| (name.to_string(), container.desired));
    let mut values = containers.collect();
    restore(&mut values, baseline, target);
    values
}

fn restore(values: &mut ContainerResources, baseline: &ContainerResources, target: &ContainerResources) {
    for (name, resources) in values {
        let Some((target, baseline)) = target.get(name).zip(baseline.get(name)) else { continue };
        target.present().for_each(|(key, _)| resources.set(key, baseline.get(key)));
    }
}

/// Replaces each of `values` that runs before this one have led to with the amount before them. Returns the number of the
/// oldest.
fn return_to_origins(values: &mut ContainerResources, timelines: &ValueTimelines, run: &RunSummary) -> Option<u32> {
    let mut runs = Vec::new();
    for timeline in timelines.iter() {
        if let Some(resources) = values.get_mut(&timeline.slot.container)
            && let Some(origin) = timeline.origin(resources.get(timeline.slot.key), run.started.run, run.at)
        {
            resources.set(timeline.slot.key, origin.amount);
            runs.push(origin.run);
        }
    }
    runs.into_iter().min()
}

/// Whether the pod's spec has the target values and the pod occupies a node.
fn reserves_values(pod: &PodView, target: &ContainerResources) -> bool {
    let has_values = target.iter().all(|(name, values)| {
        pod.containers.get(name.as_str()).is_some_and(|container| values.changes_from(&container.desired).is_empty())
    });
    has_values && occupies_node(pod)
}

const fn occupies_node(pod: &PodView) -> bool {
    pod.node.is_some() && pod.is_live()
}

/// The change over the pods that were last observed at target.
fn change_at_target(run: &RunSummary) -> RunEffect {
    let at_target = run.steps.iter().rfind(|step| step.at_target.is_some()).map_or(0, |step| step.pods);
    if at_target == 0 {
        return RunEffect::Unchanged;
    }
    let selected = run.baselines.iter().fold(0_usize, |sum, (_, pods)| sum.saturating_add(*pods));
    let target = &run.started.target;
    let change = |baseline: &ContainerResources, pods| RequestsChange::of_containers(baseline, target, pods);
    match &run.baselines[..] {
        // All pods had the same baseline, so it does not matter which ones remain.
        [(baseline, _)] => RunEffect::Changed(change(baseline, at_target)),
        baselines if at_target == selected => {
            let changes = baselines.iter().map(|(baseline, pods)| change(baseline, *pods));
            RunEffect::Changed(changes.fold(RequestsChange::default(), RequestsChange::plus))
        }
        _ => RunEffect::Unknown(UnknownEffect::MixedBaselines { at_target, selected }),
    }
}

impl RequestsChange {
    /// Whether an HPA follows a utilization target on a request that has changed.
    fn moves_an_hpa(&self, workload: &WorkloadView) -> bool {
        // The added pods are in `after` only.
        let per_pod = |total: Amounts, pods: usize, key| total.get(key).map(|total| total / pods.max(1) as u64);
        let has_changed =
            |key| per_pod(self.before, self.pods - self.added_pods, key) != per_pod(self.after, self.pods, key);
        workload.conflicting_controllers.iter().any(|controller| {
            let ConflictingController::Hpa(hpa) = controller else { return false };
            hpa.targets.iter().any(|target| has_changed(target.key) && hpa.follows(target))
        })
    }

    /// The change in one pod's effective requests, so that init containers and pod-level resources count as they do for
    /// the scheduler. `template` is the pod-level resources of the workload's template.
    fn of_pod(pod: &PodView, template: &Resources, before: &ContainerResources) -> Self {
        // Until a resize is complete, the scheduler reserves the largest of the spec and status values.
        let current = |_: &str, container: &ContainerView| {
            let status = container.allocated.into_iter().chain(container.actual.map(|actual| actual.requests));
            let requests = status.fold(container.desired.requests, |largest, next| largest.combine(next, u64::max));
            Resources { requests, ..container.desired }
        };
        let previous = |name: &str, container: &ContainerView| {
            let changed = before.get(name).filter(|before| **before != container.desired);
            changed.copied().unwrap_or_else(|| current(name, container))
        };
        let before = pod_level::effective(pod, template, previous).requests;
        Self { pods: 1, added_pods: 0, before, after: pod_level::effective(pod, template, current).requests }
    }

    fn of_added_pod(pod: &PodView, template: &Resources) -> Self {
        Self { added_pods: 1, before: Amounts::default(), ..Self::of_pod(pod, template, &ContainerResources::new()) }
    }

    /// The same change for the mean numbers of pods. The present counts all pods, also those that lack the values.
    pub(super) fn for_mean_pods(&self, mean: MeanPods, live: &LiveWorkload, has_added_pods: bool) -> Option<Self> {
        let LiveWorkload::Present { workload, pods } = live else { return None };
        let running = pods.values().filter(|pod| occupies_node(pod));
        let now = running.map(|pod| Self::of_added_pod(pod, &workload.pod_level)).reduce(Self::plus)?;
        // Pods that a person or another metric adds or removes are neither a cost nor a saving of the run.
        let common = mean.before.min(mean.after);
        let mean = if has_added_pods || self.moves_an_hpa(workload) {
            mean
        } else {
            MeanPods { before: common, after: common }
        };
        let scaled = |total: Amounts, counted: usize, mean: u64| {
            let divisor = (counted.max(1) as u128) * u128::from(WHOLE);
            let scale = |amount, _| u64::try_from(u128::from(amount) * u128::from(mean) / divisor).unwrap_or(u64::MAX);
            total.combine(total, scale)
        };
        Some(Self {
            pods: usize::try_from((mean.after + WHOLE / 2) / WHOLE).ok()?,
            added_pods: 0,
            before: scaled(self.before, self.pods - self.added_pods, mean.before),
            after: scaled(now.after, now.pods, mean.after),
        })
    }

    /// The change in the requests of the containers in `baseline`, summed over `pods` pods.
    fn of_containers(baseline: &ContainerResources, target: &ContainerResources, pods: usize) -> Self {
        let after = baseline.iter().map(|(name, resources)| {
            let desired = target.get(name).map_or(*resources, |desired| resources.overlaid(desired));
            (name.clone(), desired)
        });
        Self {
            pods,
            added_pods: 0,
            before: total_requests(baseline, pods),
            after: total_requests(&after.collect(), pods),
        }
    }

    /// The sum of both changes.
    #[must_use]
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            pods: self.pods.saturating_add(other.pods),
            added_pods: self.added_pods.saturating_add(other.added_pods),
            before: self.before.combine(other.before, u64::saturating_add),
            after: self.after.combine(other.after, u64::saturating_add),
        }
    }

    /// The change in requested millicores, negative if freed. `None` if there are no CPU requests.
    pub(crate) fn cpu(&self) -> Option<i64> {
        difference(self.before.cpu.map(Millicores::get), self.after.cpu.map(Millicores::get))
    }

    /// The change in requested bytes of memory.
    pub(crate) fn memory(&self) -> Option<i64> {
        difference(self.before.memory.map(Bytes::get), self.after.memory.map(Bytes::get))
    }
}

fn difference(before: Option<u64>, after: Option<u64>) -> Option<i64> {
    before.or(after)?;
    let wide = |amount: Option<u64>| i128::from(amount.unwrap_or(0));
    let delta = wide(after) - wide(before);
    Some(i64::try_from(delta).unwrap_or(if delta < 0 { i64::MIN } else { i64::MAX }))
}

/// The total requests of `pods` pods with these containers.
fn total_requests(containers: &ContainerResources, pods: usize) -> Amounts {
    let per_pod = containers.values().fold(Amounts::default(), |sum, resources| {
        sum.combine(resources.with_implied_requests().requests, u64::saturating_add)
    });
    let pods = u64::try_from(pods).unwrap_or(u64::MAX);
    // `combine` serves as a map here: it multiplies each amount that is set.
    per_pod.combine(per_pod, |amount, _| amount.saturating_mul(pods))
}
