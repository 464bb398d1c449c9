//! Which pods have values because of a run, including pods that it never selected, and what a rollback restores on them.

use std::sync::Arc;

use crate::core::model::pod::PodView;
use crate::core::model::pod::pod_health::restart_counts;
use crate::core::model::pod::resize;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{PodDisposition, RecordedPod, Run, Stage};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::standing::{UndoPlan, WorkloadFacts, is_part_deliberate, within_limits};
use crate::core::rollout::undo::stuck_deploy::StuckDeploy;

/// Finds the pods that have the values of a run.
pub(crate) struct AffectedPods<'a> {
    run: &'a Run,
    workload: &'a WorkloadView,
    /// For the pods that were created later, and so have no baseline of their own.
    plan: &'a UndoPlan,
}

/// One changed request or limit: its container, its key, the run's value and the old one.
type Change<'a> = (&'a String, ResourceKey, u64, Option<u64>);

impl<'a> AffectedPods<'a> {
    pub(crate) const fn of(run: &'a Run, workload: &'a WorkloadView, plan: &'a UndoPlan) -> Self {
        Self { run, workload, plan }
    }

    /// Those of the `values` that the plan replaces on a new pod.
    fn planned(&self, values: &'a ContainerResources) -> impl Iterator<Item = Change<'a>> {
        let all = values.iter().flat_map(|(name, values)| values.present().map(move |(key, value)| (name, key, value)));
        all.filter_map(|(name, key, value)| {
            let old = self.plan.for_new_pod(&Slot { container: name.clone(), key })?.old;
            (old != Some(value)).then_some((name, key, value, old))
        })
    }

    /// The values that the run set on the pod.
    fn own_changes(&self, pod: &PodView) -> impl Iterator<Item = Change<'_>> {
        self.run.pods.get(&pod.uid).into_iter().flat_map(|pod| changes(&self.run.started.target, &pod.baseline))
    }

    /// The values that a template can have given the pod.
    fn usual_changes(&self, pod: &PodView) -> impl Iterator<Item = Change<'_>> {
        // An older pod had its values before. Creation times are in whole seconds.
        let is_newer = pod.created_at.is_none_or(|at| at.as_second() >= self.run.at.as_second());
        let has_moved =
            self.run.outcome().is_some_and(|outcome| self.run.started.only_lacked_room(outcome, &self.run.steps));
        self.planned(&self.run.started.target).filter(move |_| is_newer && !has_moved)
    }

    /// The run's values that the pod was created with, and still has. So too the undone edits on a pod that the run has not
    /// reached.
    fn inherited(&self, pod: &PodView) -> Vec<Change<'_>> {
        let is_inherited = |change @ (name, key, value, _): &Change<'_>| {
            let recorded = self.run.pods.get(&pod.uid).map(|pod| pod.baseline.get(*name).and_then(|old| old.get(*key)));
            has(pod, *change) && recorded.is_none_or(|old| old == Some(*value))
        };
        if self.run.started.task.returns_to().is_some() && pod.node.is_some() {
            return self.since_run(pod);
        }
        if pod.node.is_none() || self.keeps_some_on_purpose(pod) {
            return Vec::new();
        }
        let all = self.usual_changes(pod).chain(self.planned(&self.run.undone_edits));
        let mut inherited = all.filter(is_inherited).collect::<Vec<_>>();

        let old: ContainerResources = inherited.iter().filter_map(old_setting).collect();
        let current = pod.desired_of(old.keys());
        let restorable = within_limits(old, &current);
        inherited.retain(|change| old_setting(change).is_none_or(|old| restorable.has(&old)));
        inherited
    }

    /// `--to-run` replaces any amount that a pod has during it. Afterwards, only the amounts that it has found count.
    fn since_run(&self, pod: &PodView) -> Vec<Change<'_>> {
        let started = &self.run.started;
        let all = self.planned(&started.target).filter_map(|(name, key, tried, old)| {
            let amount = pod.containers.get(name.as_str())?.desired.get(key)?;
            let was_found =
                amount == tried || started.template.given(&Slot { container: name.clone(), key }) == Some(amount);
            let is_restored = self.run.pods.contains_key(&pod.uid);
            (Some(amount) != old && !is_restored && (was_found || !self.run.is_ended()))
                .then_some((name, key, amount, old))
        });
        all.collect()
    }

    /// Whether the run selected the pod and changed a value.
    pub(super) fn were_changed_on(&self, pod: &PodView) -> bool {
        self.own_changes(pod).next().is_some()
    }

    pub(crate) fn includes(&self, pod: &PodView) -> bool {
        self.own_changes(pod).any(|change| has(pod, change)) || !self.inherited(pod).is_empty()
    }

    pub(super) fn any_is_in_template(&self) -> bool {
        self.planned(&self.run.started.target).any(|(name, key, value, _)| {
            self.workload
                .template
                .get(name)
                .is_some_and(|resources| resources.with_implied_requests().get(key) == Some(value))
        })
    }

    /// Whether the pod's template has kept some of a rolled-back run's values on purpose, because it has put back another.
    /// A value that a release has changed, and a container that is injected or gone, show no such choice.
    fn keeps_some_on_purpose(&self, pod: &PodView) -> bool {
        let is_put_back = |change @ (name, key, _, old): Change<'_>| {
            let Some(container) = pod.containers.get(name.as_str()) else { return false };
            let earlier = [old, self.run.started.template.get(name).and_then(|values| values.get(key))];
            self.workload.template.contains_key(name)
                && !has(pod, change)
                && earlier.contains(&container.desired.get(key))
        };
        let Stage::Ended { outcome: RunOutcome::RolledBack { .. }, at, .. } = self.run.stage else { return false };
        let revisions = self.workload.revisions.as_deref().unwrap_or_default();
        self.usual_changes(pod).any(is_put_back)
            && is_part_deliberate(&self.run.summary(self.run.started.run, at), revisions)
    }

    /// The pods that were created with some of the run's values, each with the values to restore. If the run selected
    /// such a pod, its recorded baseline has them too.
    pub(crate) fn inheriting_pods<'p>(
        &self,
        pods: impl Iterator<Item = &'p PodView>,
    ) -> Vec<(&'p PodView, ContainerResources)> {
        let with_baseline = |pod: &'p PodView| {
            let inherited = Some(self.inherited(pod)).filter(|inherited| !inherited.is_empty())?;
            let mut baseline = match self.run.pods.get(&pod.uid) {
                None => pod.desired_of(self.run.started.target.keys()),
                Some(pod) if matches!(pod.disposition, PodDisposition::Foreign | PodDisposition::Evicted) => {
                    return None;
                }
                Some(pod) => (*pod.baseline).clone(),
            };
            for (name, key, _, old) in inherited {
                baseline.entry(name.clone()).and_modify(|resources| resources.set(key, old));
            }
            Some((pod, baseline))
        };
        pods.filter(|pod| self.workload.has_replica(pod)).filter_map(with_baseline).collect()
    }
}

fn changes<'a>(target: &'a ContainerResources, baseline: &'a ContainerResources) -> impl Iterator<Item = Change<'a>> {
    let containers = target.iter().filter_map(|(name, values)| Some((name, values, baseline.get(name)?)));
    let all = containers
        .flat_map(|(name, values, old)| values.present().map(move |(key, value)| (name, key, value, old.get(key))));
    all.filter(|(_, _, value, old)| *old != Some(*value))
}

fn old_setting(&(name, key, _, old): &Change<'_>) -> Option<Setting> {
    Some(Setting { slot: Slot { container: name.clone(), key }, amount: old? })
}

fn has(pod: &PodView, (name, key, value, _): Change<'_>) -> bool {
    pod.containers.get(name.as_str()).is_some_and(|container| {
        [container.desired, resize::applied_resources(container)].iter().any(|values| values.get(key) == Some(value))
    })
}

/// Whether the pod's spec or status has the value.
pub(crate) fn has_value(pod: &PodView, Setting { slot, amount }: &Setting) -> bool {
    has(pod, (&slot.container, slot.key, *amount, None))
}

/// Whether a rollback would restore any of these pods.
pub(crate) fn has_pods_to_restore(run: &Run, facts: &WorkloadFacts<'_>) -> bool {
    let plan = facts.undo_plan(run);
    facts.replicas.iter().any(|pod| AffectedPods::of(run, facts.workload, &plan).includes(pod))
}

/// The run as its rollback will find it, for the prompt and the capacity check: with the newer pods that have its
/// values, and without those that are gone.
pub(crate) fn with_current_pods(run: &Run, facts: &WorkloadFacts<'_>) -> Run {
    let WorkloadFacts { workload, pods, .. } = facts;
    let plan = &facts.undo_plan(run);
    let spared =
        StuckDeploy::of_rollback(run, plan, workload, pods.iter().copied()).filter(|deploy| !deploy.is_writable);
    let to_resize = pods.iter().copied().filter(|pod| !spared.as_ref().is_some_and(|deploy| deploy.spares(pod)));
    let inheriting = AffectedPods::of(run, workload, plan).inheriting_pods(to_resize);

    let mut current = run.clone();
    current.pods = pods.iter().filter_map(|pod| Some((pod.uid.clone(), run.pods.get(&pod.uid)?.clone()))).collect();
    current.pods.extend(inheriting.into_iter().map(|(pod, baseline)| {
        let recorded = RecordedPod {
            is_from_adoption: false,
            is_late: true,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
            name: pod.name.clone(),
            baseline: Arc::new(baseline),
            restarts: restart_counts(pod),
            disposition: PodDisposition::Selected { step: run.last_step() },
            ready_at_target: None,
        };
        (pod.uid.clone(), recorded)
    }));
    current
}
