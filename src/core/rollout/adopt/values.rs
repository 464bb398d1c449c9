//! The run by which an adoption writes the values that stand, and the pods that it must resize first.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use crate::core::model::pod::PodView;
use crate::core::model::pod::resize::reports_values;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::recommendation::steps::Steps;
use crate::core::model::resources::{ContainerResources, Setting, contains_values};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::{AdoptionError, PreflightError};
use crate::core::preflight::plan::plan;
use crate::core::preflight::recommender::injected;
use crate::core::record::journal::{Record, RecordedPod, Run, RunStarted, RunTask, Stage, outcome_name};
use crate::core::record::persist::drop_injected;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::{Standing, lowered};
use crate::core::rollout::undo::has_hotfix;
use crate::core::rollout::undo::is_stuck;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct AdoptableValues {
    /// What the template gets.
    pub values: ContainerResources,
    /// The part of `values` that the run gives to a pod that lacks it.
    target: ContainerResources,
    pub revision: Revision,
    /// The number of the last run, and when it ended.
    last_run: (u32, Timestamp),
    /// Whether that run ended with the values in the template.
    pub ended_as_persisted: bool,
    /// The template still has values that were rolled back.
    pub finishes_undo: bool,
    /// The cuts of a pull request among `values`, which the manifest may lack.
    pub unmerged_cuts: ContainerResources,
    /// The run to record, if the last one cannot be reopened because not all of its values stand.
    pub new_run: Option<Box<RunStarted>>,
    /// An older pod has lost the values, or never got them.
    since: Timestamp,
    /// Says that injected containers are left out.
    pub note: Option<String>,
}

fn ending(run: &Run) -> Option<(u32, Timestamp)> {
    if let Stage::Ended { at, .. } = run.stage { Some((run.started.run, at)) } else { None }
}

impl AdoptableValues {
    /// `pods` are the workload's own.
    pub(crate) fn of<'a>(
        record: &Record,
        standing: &Standing,
        workload: &WorkloadView,
        pods: impl Iterator<Item = &'a PodView>,
    ) -> Result<Self, PreflightError> {
        let (reference, none_stand) =
            (&workload.reference, || PreflightError::Values(standing.refusal(&workload.reference)));
        let run = record.run.as_ref().ok_or_else(none_stand)?;
        let (number, refuse) = (run.started.run, |error| Err(PreflightError::Adoption(Box::new(error))));
        let Some((outcome, last_run)) = run.outcome().zip(ending(run)) else {
            return refuse(AdoptionError::RunUnfinished { workload: reference.clone(), run: number });
        };
        let pods = pods.collect::<Vec<_>>();
        let finishes_undo = standing.is_undoing;
        let wanted = standing.values();
        let stuck =
            pods.iter().filter(|pod| (is_stuck(run, pod) && !reports_values(pod, &wanted)) || has_hotfix(pod, &wanted));
        let stuck_pods = stuck.filter(|_| finishes_undo).map(|pod| pod.uid.clone()).collect();
        let is_restored = outcome.cause().is_some() && (finishes_undo || !pods.iter().any(|pod| is_stuck(run, pod)));
        // Some pods have values that no run has validated.
        if !run.is_validated() && !is_restored {
            let (workload, outcome) = (reference.clone(), outcome_name(outcome));
            return refuse(AdoptionError::RunNotValidated { workload, run: number, outcome });
        }
        let mut values = Some(standing.values())
            .filter(|values| !values.is_empty())
            .unwrap_or_else(|| restored_by(run, standing, workload));
        let injected = injected(&workload.template, pods.into_iter());
        let note = drop_injected(reference, &mut values, &injected).map_err(PreflightError::Values)?;
        let recommendation = Recommendation::new(reference.clone(), values.clone()).map_err(|_| none_stand())?;
        let mut own = run.started.template_target();
        own.retain(|name, _| !injected.contains_key(name));
        let is_whole = if run.started.task.is_adoption() {
            values == own
        } else {
            contains_values(&values, &own) && standing.left_out.is_empty()
        };
        let unmerged = standing
            .unmerged
            .settings()
            .filter(|value| values.has(value) && (!own.has(value) || standing.restored.is_some()))
            .collect();
        let reopened = Self {
            unmerged_cuts: lowered(&unmerged, [&workload.template]),
            values,
            target: own,
            revision: run.started.revision.clone(),
            last_run,
            ended_as_persisted: *outcome == RunOutcome::Persisted || run.keeps_adoption(),
            finishes_undo,
            new_run: None,
            since: run.at,
            note,
        };
        if run.is_validated() && is_whole && !finishes_undo {
            return Ok(reopened);
        }

        let mut new_run = record.start_of(RunTask::Adoption { stuck_pods }, workload, &recommendation, origin(run));
        if finishes_undo {
            // Like a rollback, it needs no canary.
            new_run.policy.steps = Steps::at_once();
            new_run.policy.pause = Duration::ZERO.into();
        }
        Ok(reopened.by_new_run(new_run, record, standing))
    }

    fn by_new_run(self, new_run: RunStarted, record: &Record, standing: &Standing) -> Self {
        let first = record.compacted.runs.iter().find(|run| standing.validated.contains_key(&run.started.run));
        Self {
            target: self.values.clone(),
            revision: new_run.revision.clone(),
            new_run: Some(Box::new(new_run)),
            since: first.map_or(self.since, |run| run.at),
            ..self
        }
    }

    /// Whether no command has changed the record since the values were chosen.
    pub(crate) fn is_current(&self, record: &Record) -> bool {
        record.run.as_ref().and_then(ending) == Some(self.last_run)
    }

    pub(crate) fn is_on(&self, pod: &PodView) -> bool {
        contains_values(&pod.desired_of(self.values.keys()), &self.values)
    }

    /// The number of pods that were created since the run and have to be resized first. Any other pod without the values
    /// is an error: it would count as up to date and keep its old values.
    pub(crate) fn count_pods_to_resize<'a>(
        &self,
        record: &Record,
        workload: &WorkloadView,
        pods: impl Iterator<Item = &'a PodView>,
        server_minor: u32,
    ) -> Result<usize, PreflightError> {
        let pods =
            pods.filter(|pod| self.new_run.as_ref().is_none_or(|run| !run.task.is_stuck(&pod.uid))).collect::<Vec<_>>();
        let plan = plan(workload, pods.iter().copied(), &self.values, &Policy::default(), server_minor);
        if self.finishes_undo {
            // No pod keeps the template from getting its old values.
            return Ok(plan.eligible().filter(|(_, eligible)| !eligible.at_target).count());
        }

        let reopened = record.run.as_ref().filter(|_| self.new_run.is_none());
        let others: ContainerResources =
            self.values.settings().filter(|one| self.target.amount(&one.slot).is_none()).collect();
        let can_get_values = |pod: &&&PodView| {
            reopened.and_then(|run| run.pods.get(&pod.uid)).is_none_or(RecordedPod::was_restored_by_adoption)
                && pod.created_at.is_some_and(|at| at.as_second() >= self.since.as_second())
                && contains_values(&pod.desired_of(others.keys()), &others)
        };
        let new = pods.iter().filter(can_get_values).map(|pod| &pod.uid).collect::<BTreeSet<_>>();
        let outdated = plan.eligible().filter(|(_, eligible)| !eligible.at_target || eligible.is_pending);
        let (resizable, blocking): (Vec<_>, Vec<_>) =
            outdated.partition(|(pod, eligible)| new.contains(&pod.uid) && !eligible.is_pending);
        let unready = pods.iter().filter(|pod| !pod.is_ready() && plan.ineligible().any(|(own, _)| own.uid == pod.uid));
        let unready = unready.collect::<Vec<_>>();
        if let Some(pod) = unready.first() {
            return Err(PreflightError::Adoption(Box::new(AdoptionError::PodNotReady {
                workload: workload.reference.clone(),
                pod: pod.name.clone(),
                count: unready.len(),
                has_values: unready.iter().all(|pod| self.is_on(pod)),
            })));
        }

        let ineligible = plan.ineligible().map(|(pod, reason)| (pod, Some(reason)));
        let mut lacking = blocking.iter().map(|(pod, _)| (*pod, None)).chain(ineligible);
        let Some((pod, reason)) = lacking.next() else { return Ok(resizable.len()) };
        Err(PreflightError::Adoption(Box::new(AdoptionError::PodsLackValues {
            workload: workload.reference.clone(),
            values: self.values.clone(),
            pod: pod.name.clone(),
            reason: reason.cloned().map(Box::new),
            count: 1 + lacking.count(),
            is_managed: workload.managed_by.is_some(),
        })))
    }
}

/// Where the values of an adoption come from, if they are not simply those of the last run.
fn origin(last: &Run) -> String {
    let number = last.started.run;
    if last.is_validated() {
        format!("the remaining validated values of run {number}")
    } else {
        format!("what run {number} was undone to")
    }
}

/// What the rollback of `run` has restored on its pods, unless a release has replaced it. The template usually has it.
fn restored_by(run: &Run, standing: &Standing, workload: &WorkloadView) -> ContainerResources {
    let restored = standing.all_restored().filter(|restored| restored.run == run.started.run && !run.pods.is_empty());
    let values = restored.map_or_default(|restored| restored.values);
    let is_unreplaced = |Setting { slot, amount }: &Setting| {
        [Some(*amount), run.started.template.given(slot)].contains(&workload.template.given(slot))
    };
    let unreplaced: ContainerResources = values.settings().filter(is_unreplaced).collect();
    // No release replaces the values of an injected container. If only they are left, the release is why nothing stands.
    let is_for_template = |values: &ContainerResources| values.keys().any(|name| workload.template.contains_key(name));
    let is_replaced = is_for_template(&run.started.target) && !is_for_template(&unreplaced);
    if is_replaced { ContainerResources::new() } else { unreplaced }
}
