//! The final check: compares a workload and its pods, as they are now, with what its last run was asked to do.
//!
//! A run's result, `status` and `report` all take the present from here, never from the record.

mod again;
pub(crate) mod health;
mod result;
pub(crate) mod rollback;

use jiff::Timestamp;
use serde::Serialize;

pub(crate) use self::again::check_again;
use self::rollback::AffectedPods;
use crate::core::base::time::elapsed;
use crate::core::model::pod::resize;
use crate::core::model::pod::{ContainerView, PodView, has_older_template};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{UpdateScope, WorkloadKind, WorkloadView};
use crate::core::record::evidence::problem::{NamedPod, Problem};
use crate::core::record::evidence::recheck::{self, UnhealthyPod};
use crate::core::record::journal::{PodDisposition, Record, Run, RunStarted, RunSummary, Stage, StepRecord};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::{Todo, WorkloadFacts};

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "state", rename_all_fields = "camelCase")]
pub enum FinalCheck {
    /// The workload or its pods could not be read.
    Unknown { reason: String },
    /// The workload was deleted. Another one may have its name.
    WorkloadGone,
    Read {
        /// The pods that have not ended and are not terminating.
        pods: usize,
        /// Those that have the run's values.
        with_values: usize,
        /// The most serious first.
        problems: Vec<Problem>,
    },
}

/// A workload and its pods at one time.
pub(crate) struct Live<'a> {
    facts: &'a WorkloadFacts<'a>,
    workload: &'a WorkloadView,
    /// The replicas that count.
    pods: Vec<&'a PodView>,
    now: Timestamp,
}

impl FinalCheck {
    pub(crate) fn of(facts: &WorkloadFacts<'_>, now: Timestamp) -> Self {
        let record = facts.record;
        let live = Live::of(facts, now);
        let crashed = recheck::of_current_run(record, live.pods.iter().copied(), now);
        let (with_values, mut problems) = match &record.run {
            Some(run) => {
                let (with_values, mut problems) = live.compare(run, &crashed);
                problems.extend(live.standing_problems(run));
                problems.splice(..0, live.evicted());
                (with_values, problems)
            }
            None => (0, Vec::new()),
        };
        if !crashed.is_empty() {
            problems.insert(0, Problem::Crashed { pods: crashed });
        }
        Self::Read { pods: live.pods.len(), with_values, problems }
    }

    /// Whether the last run has validated exactly these values, and every pod is ready with them. Repeating it would
    /// change nothing.
    pub(crate) fn is_finished(facts: &WorkloadFacts<'_>, values: &ContainerResources, now: Timestamp) -> bool {
        let run = facts.record.run.as_ref().filter(|run| run.is_ended() && run.is_validated());
        let have_values = facts.replicas.iter().all(|pod| {
            pod.is_ready() && resize::reports_values(pod, values) && pod.desired_of(values.keys()).gives_all(values)
        });

        run.is_some_and(|run| run.started.target == *values)
            && have_values
            && !facts.replicas.is_empty()
            && facts.standing().unvalidated(values).is_empty()
            && Self::of(facts, now).problems().is_empty()
    }

    /// Adds that the workload is still paused, for a command that found it held and had to release it.
    #[must_use]
    pub(crate) fn expecting_release(mut self, workload: &WorkloadView) -> Self {
        if let Self::Read { problems, .. } = &mut self
            && is_paused(workload)
            && !problems.contains(&Problem::Held)
        {
            problems.push(Problem::Held);
        }
        self
    }

    pub fn problems(&self) -> &[Problem] {
        if let Self::Read { problems, .. } = self { problems } else { &[] }
    }

    /// The most serious problem that a scheduled check should report.
    pub(crate) fn alarm(&self) -> Option<&Problem> {
        self.problems().iter().find(|problem| problem.needs_attention())
    }

    /// The pods that have crashed at validated values, by name.
    pub(crate) fn crashed(&self) -> &[UnhealthyPod] {
        if let [Problem::Crashed { pods }, ..] = self.problems() { pods } else { &[] }
    }

    pub(crate) fn has_unhealthy_pods(&self) -> bool {
        !self.crashed().is_empty() || self.unready().is_some()
    }

    pub(crate) fn unready(&self) -> Option<&Problem> {
        self.problems().iter().find(|problem| matches!(problem, Problem::Unready { .. }))
    }

    /// Why repeating the last run is no success, although it would change nothing.
    pub(crate) fn lasting_failure(&self, record: &Record) -> Option<&Problem> {
        let is_outgrown = record.run.as_ref().is_some_and(|run| run.started.is_outgrown());
        if is_outgrown && !self.crashed().is_empty() {
            return self.problems().first();
        }
        self.unready().filter(|_| !self.has_only_earlier_trouble(record))
    }

    /// Whether some pods are ready, and the others were not before the last run either.
    fn has_only_earlier_trouble(&self, record: &Record) -> bool {
        let (Self::Read { pods: total, .. }, Some(Problem::Unready { pods }), Some(run)) =
            (self, self.unready(), &record.run)
        else {
            return false;
        };
        pods.len() < *total && pods.iter().all(|pod| run.pods.get(&pod.uid).is_some_and(|pod| pod.was_unwell))
    }

    /// The run whose memory request has got pods evicted.
    pub(crate) fn evicting_run(&self) -> Option<u32> {
        self.problems()
            .iter()
            .find_map(|problem| if let Problem::Evicted { run, .. } = problem { Some(*run) } else { None })
    }

    /// Whether pods have the values of a run that was rolled back.
    pub(crate) fn keeps_values(&self) -> bool {
        self.problems().iter().any(|problem| matches!(problem, Problem::KeepsValues { .. }))
    }

    /// Whether the pods or the template differ from the values that stand.
    pub(crate) fn has_other_values(&self) -> bool {
        let differs = |problem: &Problem| {
            matches!(
                problem,
                Problem::LacksValues { .. } | Problem::TemplateLacksValues | Problem::EarlierValuesLost { .. }
            )
        };
        self.problems().iter().any(differs) || self.keeps_values() || self.template_keeps_values()
    }

    pub(crate) fn template_keeps_values(&self) -> bool {
        self.problems().iter().any(|problem| matches!(problem, Problem::TemplateKeepsValues { .. }))
    }
}

/// The run with the values that every pod should have. A pod of a persisted template gets the injector's values for an
/// injected container.
fn expected(started: &RunStarted, outcome: Option<&RunOutcome>) -> RunStarted {
    let target =
        if outcome == Some(&RunOutcome::Persisted) { started.template_target() } else { started.target.clone() };
    RunStarted { target, ..started.clone() }
}

/// The other kinds have fields that users set for the same effect, so only the adoption itself can tell their hold.
fn is_paused(workload: &WorkloadView) -> bool {
    workload.reference.kind == WorkloadKind::Deployment && workload.is_paused
}

/// A new pod that is not ready yet.
pub(crate) fn starting_pod<'a>(workload: &WorkloadView, pods: &'a [PodView], now: Timestamp) -> Option<&'a PodView> {
    /// After this time, a pod is stuck. It is the default `progressDeadlineSeconds`.
    const MAX_AGE: std::time::Duration = std::time::Duration::from_mins(10);

    let mut unready = pods.iter().filter(|pod| workload.has_replica(pod) && !pod.is_ready());
    unready.find(|pod| pod.created_at.is_some_and(|created| elapsed(created, now) < MAX_AGE))
}

impl<'a> Live<'a> {
    pub(crate) fn of(facts: &'a WorkloadFacts<'a>, now: Timestamp) -> Self {
        Self { facts, workload: facts.workload, pods: facts.replicas.clone(), now }
    }

    /// The number of pods with the run's values, and the problems.
    fn compare(&self, run: &Run, crashed: &[UnhealthyPod]) -> (usize, Vec<Problem>) {
        let started = &expected(&run.started, run.outcome());
        let with_values = self.count_with_values(started);
        let Stage::Ended { outcome, .. } = &run.stage else { return (with_values, Vec::new()) };
        let problems = match outcome {
            RunOutcome::ValidatedWithoutPersistence
            | RunOutcome::ValidatedAwaitingPersistence
            | RunOutcome::Persisted => {
                let is_held = *outcome == RunOutcome::Persisted && run.adoption.is_some() && is_paused(self.workload);
                let problems = [
                    self.unready(started, run, crashed),
                    self.overwritten(&run.started, outcome),
                    self.lacking(started, &run.steps, with_values),
                    is_held.then_some(Problem::Held),
                ];
                problems.into_iter().flatten().collect()
            }
            RunOutcome::RolledBack { cause } | RunOutcome::RollbackIncomplete { cause } => {
                return self.after_rollback(run, cause, crashed);
            }
            RunOutcome::Aborted { .. } => {
                self.unready(&run.started, run, crashed).into_iter().chain(self.pending_resizes(run)).collect()
            }
            RunOutcome::Superseded { .. } => Vec::new(),
        };
        (with_values, problems)
    }

    fn count_with_values(&self, started: &RunStarted) -> usize {
        self.pods.iter().filter(|pod| resize::reports_values(pod, &started.target)).count()
    }

    /// The pods that match; `None` if there are none.
    fn named(&self, matches: impl Fn(&PodView) -> bool) -> Option<Vec<NamedPod>> {
        let mut pods = self.pods.iter().filter(|pod| matches(pod)).map(|pod| NamedPod::of(pod)).collect::<Vec<_>>();
        pods.sort_by(|a, b| a.name.cmp(&b.name));
        (!pods.is_empty()).then_some(pods)
    }

    /// The unready pods with the values of `started`. One that the last run did not resize gets time to start, unless it
    /// has crashed.
    fn unready(&self, started: &RunStarted, run: &Run, crashed: &[UnhealthyPod]) -> Option<Problem> {
        let is_starting = |pod: &PodView| {
            !run.pods.contains_key(&pod.uid)
                && pod.created_at.is_some_and(|at| elapsed(at, self.now) < run.started.policy.resize_timeout)
                && !crashed.iter().any(|unhealthy| unhealthy.pod == pod.name)
        };
        let is_unready = |pod: &PodView| {
            !pod.is_ready() && !pod.is_node_unready && resize::reports_values(pod, &started.target) && !is_starting(pod)
        };
        self.named(is_unready).map(|pods| Problem::Unready { pods })
    }

    /// Injected containers are in no template. Without pods, nothing runs with the other values, or can validate them.
    fn overwritten(&self, started: &RunStarted, outcome: &RunOutcome) -> Option<Problem> {
        let mut values = started.target.clone();
        values.retain(|name, _| self.workload.template.contains_key(name));
        (*outcome == RunOutcome::Persisted && self.workload.replicas > 0 && !self.workload.template.gives_all(&values))
            .then_some(Problem::TemplateLacksValues)
    }

    fn lacking(&self, started: &RunStarted, steps: &[StepRecord], with_values: usize) -> Option<Problem> {
        let (policy, total) = (&started.policy, self.pods.len());
        let last_share = policy.steps.shares().last()?;
        // A last step that does not cover every pod leaves the others unchanged on purpose.
        let validated = steps.last().map_or(total, |step| step.pods);
        if last_share.of(total + 1) <= total && with_values >= validated.min(last_share.of(total)) {
            return None;
        }
        let is_excluded =
            |pod: &PodView| policy.only_current && has_older_template(pod, self.workload.current_template());
        let pods = self.named(|pod| !resize::reports_values(pod, &started.target) && !is_excluded(pod))?;
        Some(Problem::LacksValues { pods })
    }

    /// A resize that the kubelet has accepted completes by itself.
    fn pending_resizes(&self, run: &Run) -> Option<Problem> {
        let is_pending = |pod: &PodView| {
            let is_unapplied = |container: &ContainerView| resize::applied_resources(container) != container.desired;
            let mut containers = run.started.target.keys().filter_map(|name| pod.containers.get(name.as_str()));
            run.pods.get(&pod.uid).is_some_and(|recorded| recorded.disposition != PodDisposition::Foreign)
                && !resize::is_accepted(pod)
                && (containers.any(is_unapplied) || resize::shows_withdrawn_resize(pod))
        };
        self.named(is_pending).map(|pods| Problem::ResizePending { pods })
    }

    fn after_rollback(&self, run: &Run, cause: &Cause, crashed: &[UnhealthyPod]) -> (usize, Vec<Problem>) {
        let plan = self.facts.undo_plan(run);
        let values = AffectedPods::of(run, self.workload, &plan);
        let is_requested = matches!(cause, Cause::Requested { .. });
        let kept = self.named(|pod| values.includes(pod));
        let from_before = self
            .named(|pod| resize::reports_values(pod, &run.started.target) && !values.includes(pod))
            .filter(|_| is_requested);
        let with_values = kept.iter().chain(&from_before).map(Vec::len).sum();
        let is_restored = |pod: &&PodView| values.were_changed_on(pod) && !values.includes(pod);
        let earlier =
            self.facts.record.compacted.runs.iter().rfind(|run| run.leaves_values()).filter(|run| run.is_validated());
        let brings_values = is_requested && values.any_is_in_template() && self.awaits_new_pods();
        let problems = [
            kept.map(|pods| Problem::KeepsValues { pods }),
            earlier.and_then(|earlier| self.unready(&earlier.started, run, crashed)),
            from_before.map(|pods| Problem::HadValuesBefore { pods, any_restored: self.pods.iter().any(is_restored) }),
            brings_values.then_some(Problem::UpdateBringsValues),
        ];
        (with_values, problems.into_iter().flatten().collect())
    }

    /// Whether the controller will create pods without any further change: missing ones, or those of a rolling update.
    fn awaits_new_pods(&self) -> bool {
        let workload = self.workload;
        let uses_template = !workload.is_paused || matches!(workload.update_scope, UpdateScope::FromOrdinal(_));
        self.pods.iter().any(|pod| self.is_due(pod)) || uses_template && (self.pods.len() as u64) < workload.replicas
    }

    /// Whether a changed template has replaced any of the `earlier` pods, or is about to. A scale-down replaces none.
    pub(crate) fn is_replacing(&self, earlier: &[PodView]) -> bool {
        let earlier = earlier.iter().filter(|pod| pod.is_live()).collect::<Vec<_>>();
        let kept = self.pods.iter().filter(|pod| pod.is_live() && earlier.iter().any(|old| old.uid == pod.uid));
        let has_lost_pods = (kept.count() as u64) < self.workload.replicas.min(earlier.len() as u64);

        // The controller has not named the new template yet.
        let is_unobserved = self.workload.template_hash.is_none() && !self.workload.is_paused;
        has_lost_pods || self.pods.iter().any(|pod| is_unobserved || self.is_due(pod))
    }

    /// Whether the controller will replace the pod.
    fn is_due(&self, pod: &PodView) -> bool {
        self.workload.update_scope.includes(&pod.name) && has_older_template(pod, self.workload.current_template())
    }

    /// What is wrong with the values that stand, apart from those that the last run has just validated.
    fn standing_problems(&self, last: &Run) -> Vec<Problem> {
        let Some(outcome) = last.outcome() else { return Vec::new() };
        let (record, standing) = (self.facts.record, self.facts.standing());
        // An abort leaves the pods as they are on purpose.
        let is_expected = |run: &&RunSummary| {
            (last.is_validated() || outcome.cause().is_some())
                && (run.started.run != last.started.run || !outcome.is_validated())
        };
        let is_lost = |run: &&RunSummary| {
            if let Some(values) = standing.validated.get(&run.started.run) {
                let started =
                    expected(&RunStarted { target: values.clone(), ..run.started.clone() }, Some(&run.outcome));
                return self.lacking(&started, &run.steps, self.count_with_values(&started)).is_some();
            }
            let is_last_validated = record.validated().is_some_and(|started| started.run == run.started.run);
            is_last_validated && matches!(standing.todo, Todo::Accept(_)) && !self.pods.is_empty()
        };
        let lost = record.all_runs().iter().filter(is_expected).rfind(is_lost).map(|run| run.started.run);
        let source = self.workload.managed_by.map(|tool| tool.source().to_owned());
        let rejected =
            standing.restored.as_ref().map(|restored| Problem::TemplateKeepsValues { run: restored.run, source });
        lost.map(|run| Problem::EarlierValuesLost { run }).into_iter().chain(rejected).collect()
    }
}

#[cfg(test)]
mod tests;
