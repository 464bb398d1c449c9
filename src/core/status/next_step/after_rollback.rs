//! The next step once a rollback has ended.

use super::{CurrentState, Next, NextStep, admission_objection};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, format_set_flags, format_values};
use crate::core::model::suggestion::template_change::TemplateChange;
use crate::core::model::suggestion::{Purpose, Suggestion, Verb, from_git};
use crate::core::preflight::capacity::NodeCapacity;
use crate::core::record::journal::Run;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::{WorkloadFacts, lowered, raised};
use crate::core::rollout::undo::stuck_deploy::StuckDeploy;
use crate::core::status::remedy::RemedyFacts;

impl CurrentState<'_> {
    pub(super) fn rest_of_undo(&self, run: &Run) -> Next {
        let mut commands = self.undo.commands();
        if let [first @ Suggestion { verb: Verb::Rollback, .. }, ..] = &commands[..] {
            // Its result has the further steps.
            return NextStep::Undo(vec![first.clone()]).into();
        }

        // A replacement must not get the values from git again.
        let only_evicts = commands.first().is_some_and(|first| first.verb == Verb::Evict);
        let git_step = self.git_step(run).or_else(|| self.manifest_update(run));
        commands.splice(..0, git_step.filter(|_| only_evicts));

        // A pod that does not fit may do so later.
        let retry = self.undo.eviction().map(|_| self.command("rollback").with_purpose(Purpose::Retry));
        NextStep::Undo(commands).or(retry)
    }

    pub(super) fn after_rollback(&self, run: &Run, outcome: &RunOutcome, facts: &RemedyFacts) -> Next {
        let started = &run.started;
        let cause = outcome.cause();
        let history = self.command("history").with_flags(&format!(" --run {}", started.run));
        let is_requested = matches!(cause, Some(Cause::Requested { .. }));
        let history = if is_requested { history } else { history.with_purpose(Purpose::Explain) };

        let fits_no_node = self.fits_no_node(run, facts);
        let change = self.template_change(run, outcome).filter(|_| !fits_no_node);
        let way_around = if cause.is_some_and(Cause::needs_new_pods) {
            // Only new pods can get the values.
            Some(self.command("export").with_flags(&format_set_flags(&started.target)))
        } else if let Some([only]) = change.as_ref().map(|change| &change.commands[..]) {
            Some(only.clone())
        } else {
            self.observed.record.denial(&started.revision).map(|_| self.command("allow").operand(&started.revision))
        };

        let next = match (self.git_step(run), self.earlier_values(run, facts)) {
            (Some(commit), None) => NextStep::CheckGit(commit).or(Some(history)),
            (Some(commit), Some(step)) if started.is_from_git() => {
                NextStep::CheckGit(commit).or(step.commands().first().cloned())
            }
            (commit, Some(step)) => step.or(commit.or(way_around)),
            (None, None) => NextStep::Review(history).or(way_around),
        };
        let move_advice = change.map(|change| format!("only if another node has room for the values, {change}"));
        let move_advice =
            move_advice.or_else(|| fits_no_node.then(|| "no node is large enough for these values".to_owned()));
        Next { edit: self.revert_advice(run).or(move_advice), ..next }
    }

    pub(super) fn stuck_deploy_advice(&self) -> Option<String> {
        let workload = self.observed.workload;
        let restored = self.standing.restored.as_ref()?;
        let record = self.observed.record;
        let run = record.run.as_ref().filter(|run| run.is_ended())?;
        StuckDeploy::of(run, &WorkloadFacts::of(workload, self.replicas(), record))?;

        let change = TemplateChange::of(workload, &restored.values, &self.pods);
        Some(format!("the deploy is stuck, and resizing its unready pods would let it delete healthy ones; {change}"))
    }

    /// What is left to do about the values to which the pods have returned.
    fn earlier_values(&self, run: &Run, facts: &RemedyFacts) -> Option<NextStep> {
        if self.is_harmful(run) || admission_objection(self.observed.record, &self.standing).is_some() {
            return None;
        }

        let mut step = self.validation().or_else(|| self.keeping(run, facts))?.step;
        if let Some(first) = step.first_keeping_command() {
            if self.would_lower_after_undo() {
                return None;
            }
            first.purpose = Purpose::KeepEarlier;
        }
        Some(step)
    }

    /// The steps after a rollback, and after its adoption, must not lower a value, unless `--to-run` has asked for it.
    pub(super) fn would_lower_after_undo(&self) -> bool {
        let runs = self.observed.record.all_runs();
        let last = runs.iter().rfind(|run| !run.started.task.is_adoption() || run.outcome.cause().is_some());
        let is_undo = last.is_some_and(|run| {
            matches!(run.outcome.cause(), Some(Cause::Requested { .. })) && run.started.task.returns_to().is_none()
        });
        is_undo && !self.unkept_cuts().is_empty()
    }

    /// The pod for which the last run has asked more than its node has.
    pub(crate) fn infeasible_pod(&self) -> Option<&PodView> {
        let cause = self.observed.record.run.as_ref()?.outcome()?.cause()?;
        let Cause::Infeasible { pod: name, .. } = cause else { return None };
        self.replicas().find(|pod| *pod.name == **name).filter(|_| cause.is_insufficient_capacity())
    }

    /// Whether no other node is large enough either. An autoscaler may add a larger one.
    fn fits_no_node(&self, run: &Run, facts: &RemedyFacts) -> bool {
        let own_name = self.infeasible_pod().and_then(|pod| pod.node.as_ref());
        let Some(own) = facts.nodes.iter().find(|node| Some(&node.name) == own_name) else { return false };

        let may_hold = |node: &NodeCapacity| {
            let is_larger =
                ResourceKey::REQUESTS.into_iter().any(|key| node.allocatable.get(key) > own.allocatable.get(key));
            is_larger && run.started.target.values().all(|values| node.exceeds_allocatable(values).is_none())
        };
        facts.nodes.iter().all(|node| node.autoscaler.is_none() && !may_hold(node))
    }

    /// For an increase that has not fitted its node.
    fn template_change(&self, run: &Run, outcome: &RunOutcome) -> Option<TemplateChange> {
        let workload = self.observed.workload;
        let raises = raised(&run.started.target, [&workload.template]);
        (run.started.lacked_room(outcome) && !raises.is_empty()).then(|| {
            TemplateChange::of(workload, &self.standing.beside_raises(&raises, &workload.template), &self.pods)
        })
    }

    /// The command that takes the values out of git, although the template does not have them.
    fn git_step(&self, run: &Run) -> Option<Suggestion> {
        let workload = self.observed.workload;
        let cause = run.outcome()?.cause().filter(|_| workload.owner().is_none())?;
        if !run.started.is_from_git() {
            let is_only_undo = self.undo.may_be_in_git() && self.unkept_cuts().is_empty();
            return is_only_undo.then(|| self.command("commit").with_purpose(Purpose::IfCommitted));
        }

        let mut rejections = self.standing.timelines.rejections().iter();
        let is_withdrawn = rejections.any(|one| one.is_withdrawal() && one.run.number == run.started.run);
        if !cause.denies_revision() && !is_withdrawn {
            return None;
        }
        // Values that the template has had were probably merged. Only this form also works on the deployed branch.
        let was_merged = run.was_adopted || (is_withdrawn && self.was_deployed(run));
        Some(if was_merged { self.command("commit") } else { from_git("commit", &workload.reference.namespace) })
    }

    /// The cuts of earlier runs that the template lacks. `commit` would write them too.
    fn unkept_cuts(&self) -> ContainerResources {
        let template = &self.observed.workload.template;
        lowered(&self.standing.missing_from(template), [template])
    }

    /// In place of a `commit` that would do more than the undo.
    fn revert_advice(&self, run: &Run) -> Option<String> {
        let cuts = self.unkept_cuts();
        let is_needed = !run.started.is_from_git() && self.undo.may_be_in_git() && !cuts.is_empty();
        is_needed.then(|| {
            format!(
                "if the rolled-back values are in git, revert their commit; `commit` would also write {}, which an \
                 earlier run has validated",
                format_values(&cuts)
            )
        })
    }

    /// Whether a revision has the run's values, as after `helm rollback`.
    fn was_deployed(&self, run: &Run) -> bool {
        let revisions = self.observed.workload.revisions.as_deref().unwrap_or_default();
        let mut changed = run.started.target.settings().filter(|value| !run.started.template.gives(value));
        changed.any(|value| revisions.iter().any(|revision| revision.template.gives(&value)))
    }
}
