//! How the last change of a workload's values is taken back.
//!
//! The last change is not always the last run: a deploy may have made it, or several runs of one pull request together.
//! By now the change may also have reached the template and git, which a resize does not restore. This module finds the
//! change in the timelines of the values, and derives the remaining steps from what the template and the pods have now.
//! `UndoPlan` has the amount to which each value returns.
//!
//! In this example, a request was lowered from 300m to 150m, and Argo CD deploys the template:
//!
//! | after | template | pods | `Rollback` | remaining steps |
//! |---|---|---|---|---|
//! | the merge | 150m | 150m | `LastRun`, or `NewRun` without a canary | |
//! | `rollback`, with one pod on a full node | 150m | 300m, 150m | `LastRun` | `commit`, `adopt`, `evict` |
//! | `commit` and `adopt` | 300m | 300m, 150m | `NewRun` | `evict` |
//! | `evict` | 300m | 300m | `Nothing` | |

mod decreases;
mod obstacle;
mod start;
mod steps;
pub(crate) mod stuck_deploy;
pub(crate) mod to_run;
mod write;

use jiff::Timestamp;

pub(crate) use self::decreases::Decrease;
use self::decreases::LoweredValue;
pub(crate) use self::obstacle::Obstacle;
pub(crate) use self::obstacle::TemplateFate;
pub(crate) use self::start::{RollbackScope, SelectedRollback};
pub(crate) use self::steps::{UndoStep, is_stuck};
pub(crate) use self::write::rollback_write;
use super::final_check::rollback::{AffectedPods, has_value};
use crate::core::model::pod::PodView;
use crate::core::model::pod::resize::reports_values;
use crate::core::model::resources::restrict_to_keys;
use crate::core::model::resources::{ContainerResources, Setting, contains_values, format_set_flags};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::start_decision::can_roll_back;
use crate::core::record::journal::{PodDisposition, Run};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::{Change, Changes, Cut, ReplacedEdits, UndoProgress};
use crate::core::record::standing::within_limits;
use crate::core::record::standing::{Standing, WorkloadFacts, lowered};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Undo {
    workload: WorkloadRef,
    /// Which values go back, and to which amounts.
    pub(crate) change: Option<Change>,
    pub(crate) rollback: Rollback,
    /// What is left of an undo that has begun, in order.
    pub(crate) steps: Vec<UndoStep>,
    /// Why `rollback WORKLOAD` refuses.
    pub(crate) obstacle: Option<Obstacle>,
    pub(crate) template_fate: Option<TemplateFate>,
    /// Neither a pod nor the template has the last change.
    pub(crate) is_traceless: bool,
    /// The cuts by releases since the last run that a later release has reverted. Git may still have them.
    pub(crate) reverted_cuts: ContainerResources,
    /// The values of the decreases that are in effect.
    lowered: Vec<LoweredValue>,
    /// The values of one pod, or else of the template.
    current: ContainerResources,
    /// A release has replaced the values of the last run by a cut of its own.
    is_overtaken: bool,
    /// The template, if its deploy is stuck.
    stuck_template: Option<ContainerResources>,
    branch_edits: Option<ReplacedEdits>,
}

/// What `rollback WORKLOAD` does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rollback {
    LastRun,
    /// It records the change as a run, and rolls that back.
    NewRun,
    Nothing,
}

/// A workload as it is now.
struct Situation<'a> {
    facts: &'a WorkloadFacts<'a>,
    last_run: Option<&'a Run>,
    standing: &'a Standing,
    workload: &'a WorkloadView,
    /// Its replicas.
    pods: &'a [&'a PodView],
}

impl Undo {
    pub(crate) fn of(facts: &WorkloadFacts<'_>, now: Timestamp) -> Self {
        let (workload, standing, last_run) = (facts.workload, facts.standing(), facts.record.run.as_ref());
        let situation = Situation { facts, last_run, standing, workload, pods: &facts.replicas };
        let change = situation.last_change(now);
        let obstacle = change.and_then(|change| situation.obstacle(change));
        let is_traceless = change.is_none_or(|change| situation.is_traceless(change));

        Self {
            workload: workload.reference.clone(),
            change: change.cloned(),
            rollback: if obstacle.is_some() { Rollback::Nothing } else { situation.rollback(change) },
            steps: situation.steps(),
            obstacle,
            template_fate: situation.template_fate(),
            is_traceless,
            reverted_cuts: situation.reverted_cuts(now),
            lowered: situation.lowered_values(is_traceless, now),
            current: situation.current_values(),
            is_overtaken: situation.is_overtaken(),
            stuck_template: (!stuck_deploy::blocking_pods(workload, situation.pods.iter().copied()).is_empty())
                .then(|| workload.template.clone()),
            branch_edits: last_run.and_then(|run| standing.timelines.edits_replaced_by(&run.started)),
        }
    }

    pub(crate) fn can_roll_back(&self) -> bool {
        self.rollback != Rollback::Nothing
    }

    /// Whether a user has rolled back a change that may have been committed. The cluster does not show that.
    pub(crate) fn may_be_in_git(&self) -> bool {
        self.change.as_ref().is_some_and(|change| change.progress == UndoProgress::TakenBack)
    }

    /// The values of such a change.
    pub(crate) fn withdrawn_values(&self) -> ContainerResources {
        self.change.as_ref().filter(|_| self.may_be_in_git()).map_or_default(Change::new_values)
    }

    /// The amounts to which the last change has been rolled back.
    pub(crate) fn restored_values(&self) -> ContainerResources {
        self.change.as_ref().filter(|change| change.is_undone()).map_or_default(Change::old_values)
    }

    /// What the last change has added beside the values that its rollback restores.
    pub(crate) fn unremovable_values(&self) -> ContainerResources {
        let added = self.change.as_ref().map_or_default(Change::added_values);
        added.settings().filter(|value| self.current.has(value)).collect()
    }

    /// The command that takes these cuts back: `rollback` if that does so and lowers nothing, or else a rollout of `values`.
    pub(crate) fn of_cuts(&self, cuts: &[&Cut], values: &ContainerResources) -> Option<Suggestion> {
        let is_stuck =
            self.stuck_template.as_ref().is_some_and(|template| cuts.iter().any(|cut| template.gives(&cut.setting())));
        if is_stuck && let Some(step) = self.commands().into_iter().next() {
            return Some(step);
        }

        let change = self.change.as_ref().filter(|_| self.can_roll_back() && !cuts.is_empty());
        let old = change.map_or_default(Change::old_values);
        let restores_all = cuts.iter().all(|cut| cut.old.is_some() && old.amount(&cut.slot) >= cut.old);

        if restores_all && change.is_some_and(|change| lowered(&old, [&change.new_values()]).is_empty()) {
            return Some(command("rollback", &self.workload));
        }
        // A rollout would advance the deploy. `status` has the change of the template.
        if is_stuck { Some(command("status", &self.workload)) } else { rollout_of(&self.workload, values) }
    }
}

fn rollout_of(workload: &WorkloadRef, values: &ContainerResources) -> Option<Suggestion> {
    (!values.is_empty()).then(|| command("rollout", workload).with_flags(&format_set_flags(values)))
}

/// Whether another client has resized the pod to more than these values.
pub(crate) fn has_hotfix(pod: &PodView, values: &ContainerResources) -> bool {
    pod.resized_by.is_some()
        && !pod.is_resized_by_kapr()
        && !lowered(values, [&pod.desired_of(values.keys())]).is_empty()
}

fn has_any(pod: &PodView, values: &ContainerResources) -> bool {
    values.settings().any(|value| has_value(pod, &value))
}

impl<'a> Situation<'a> {
    const fn changes(&self) -> &'a Changes {
        &self.standing.timelines.changes
    }

    fn is_running(&self) -> bool {
        self.last_run.is_some_and(|run| !run.is_ended())
    }

    /// Whether a pod or the template has any value of the change.
    fn has(&self, change: &Change) -> bool {
        let values = change.new_values();
        values.settings().any(|value| self.workload.template.gives(&value))
            || self.pods.iter().any(|pod| has_any(pod, &values))
    }

    fn last_released_cut(&self) -> Option<&'a Change> {
        self.changes().by_releases.iter().rfind(|change| self.has(change))
    }

    fn last_change(&self, now: Timestamp) -> Option<&'a Change> {
        let unfinished = self.changes().by_run.as_ref().filter(|change| {
            change.progress == UndoProgress::TakenBack && self.standing.restored.is_some() && self.has(change)
        });
        // An added limit does not keep the pods of an earlier rollback from being restored.
        let counts_added = self.unrestored_pods().is_empty();
        let mut releases = self.changes().by_releases.iter();
        let released =
            releases.rfind(|change| self.has(change) || (counts_added && !self.added_in_template(change).is_empty()));
        let released = released.filter(|change| change.is_recent(now) && !self.is_running());
        unfinished.or(released).or(self.changes().by_run.as_ref())
    }

    /// Whether the change is gone without an undo of its deploy, so that a user may mean the one before it.
    fn is_traceless(&self, change: &Change) -> bool {
        let is_of_branch = self.last_run.is_some_and(|run| run.started.is_from_git() && run.adoption.is_none());
        (change.progress != UndoProgress::TakenBack || is_of_branch) && !self.has(change)
    }

    fn rollback(&self, change: Option<&Change>) -> Rollback {
        let number = self.last_run.map(|run| run.started.run);
        let of_another = change.filter(|change| !self.is_running() && (change.run.is_none() || change.run != number));
        let unrestored = self.unrestored_pods();
        if let Some(change) = of_another {
            let is_left = if change.is_undone() {
                unrestored.iter().any(|pod| has_any(pod, &change.new_values()))
            } else {
                self.has(change) || self.was_adopted_last(change)
            };
            return if is_left { Rollback::NewRun } else { Rollback::Nothing };
        }

        let Some(run) = self.last_run.filter(|_| !self.is_overtaken()) else { return Rollback::Nothing };
        // A run leaves a pod alone once another client has changed any of the run's values.
        let mut recorded = unrestored.iter().filter_map(|pod| run.pods.get(&pod.uid));
        if recorded.any(|pod| pod.disposition == PodDisposition::Foreign)
            && change.is_some_and(|change| self.has(change))
        {
            Rollback::NewRun
        } else if can_roll_back(run) || !unrestored.is_empty() {
            Rollback::LastRun
        } else {
            Rollback::Nothing
        }
    }

    /// Git may then have the change even if the cluster has lost it, as after `helm rollback`. `commit` takes it out only
    /// once a rollback is recorded.
    fn was_adopted_last(&self, change: &Change) -> bool {
        let adoption = self.last_run.filter(|run| run.started.task.is_adoption());
        let finished = adoption.filter(|run| run.outcome() == Some(&RunOutcome::Persisted));
        let values = change.new_values();
        finished.is_some_and(|run| !values.is_empty() && contains_values(&run.started.target, &values))
    }

    /// The pods that have values which were rolled back.
    fn unrestored_pods(&self) -> Vec<&'a PodView> {
        let Some(run) = self.last_run.filter(|run| run.is_ended()) else { return Vec::new() };
        let pods = self.pods.iter().copied();
        if run.outcome().and_then(RunOutcome::cause).is_some() && !run.started.task.is_adoption() {
            let plan = self.facts.undo_plan(run);
            return pods.filter(|pod| AffectedPods::of(run, self.workload, &plan).includes(pod)).collect();
        }

        let undone = self.changes().by_run.as_ref().filter(|change| change.is_undone());
        let restorable = within_limits(undone.map_or_default(Change::old_values), &self.workload.template);
        let values = restrict_to_keys(&undone.map_or_default(Change::new_values), &restorable);
        // The undo has left such an increase in the template, so new pods are meant to have it.
        let is_kept =
            |value: &Setting| self.workload.template.is_return_from_cut(restorable.amount(&value.slot), value);
        let values = values.settings().filter(|value| !run.started.target.has(value) && !is_kept(value)).collect();
        pods.filter(|pod| {
            let is_left_behind = run.started.task.is_stuck(&pod.uid) && !reports_values(pod, &run.started.target);
            has_any(pod, &values) || (is_left_behind && !has_hotfix(pod, &run.started.target))
        })
        .collect()
    }

    fn is_overtaken(&self) -> bool {
        let Some(run) = self.last_run.filter(|run| run.is_ended() && run.is_validated()) else { return false };
        let is_cut_further = self.last_released_cut().is_some_and(|release| {
            release.values.iter().any(|cut| run.started.target.amount(&cut.new.slot) > Some(cut.new.amount))
        });
        is_cut_further && !self.changes().by_run.as_ref().is_some_and(|change| self.has(change))
    }

    fn reverted_cuts(&self, now: Timestamp) -> ContainerResources {
        let recent = self.changes().by_releases.iter().filter(|change| change.is_recent(now));
        let values = recent.flat_map(|change| &change.values);
        let reverted = values.filter(|value| value.restored().is_some_and(|old| self.workload.template.gives(&old)));
        reverted.map(|value| value.new.clone()).collect()
    }

    fn current_values(&self) -> ContainerResources {
        let Some(pod) = self.pods.first() else { return self.workload.template.clone() };
        pod.containers.iter().map(|(name, container)| (name.to_string(), container.desired)).collect()
    }
}

#[cfg(test)]
mod tests;
