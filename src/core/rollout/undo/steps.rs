//! The commands that remain of an undo: first for the pods, then for git and the template, and last for the pods that
//! must move. Their replacements would get the cut again before that.

use std::collections::BTreeSet;

use super::{Situation, Undo};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::suggestion::Purpose;
use crate::core::model::suggestion::{Suggestion, Verb, command, keeping};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::describe_kept;
use crate::core::preflight::next_pod::AdmissionObjection;
use crate::core::record::journal::{KeptValue, Run, Stage};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::Author;
use crate::core::rollout::final_check::rollback::has_value;
use crate::core::rollout::undo::stuck_deploy::StuckDeploy;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum UndoStep {
    Run(Suggestion),
    /// kapr does not edit a custom resource for a run.
    Edit {
        owner: String,
        values: ContainerResources,
    },
    /// A hazard keeps the rollback from restoring a value. The sentence has its remedy.
    RemoveHazard(String),
}

impl Undo {
    pub(crate) fn commands(&self) -> Vec<Suggestion> {
        let commands = self.steps.iter().filter_map(|step| match step {
            UndoStep::Run(command) => Some(command.clone()),
            UndoStep::Edit { .. } | UndoStep::RemoveHazard(_) => None,
        });
        commands.collect()
    }

    pub(crate) fn eviction(&self) -> Option<Suggestion> {
        self.commands().into_iter().find(|command| command.verb == Verb::Evict)
    }

    /// An evicted pod would never be replaced, so its eviction gives way to the advice and a retry of the rollback.
    pub(crate) fn forgo_eviction(&mut self, objection: &AdmissionObjection) {
        self.steps.retain(|step| !matches!(step, UndoStep::Run(command) if command.verb == Verb::Evict));
        let advice =
            format!("evict no pod: with the old values, {objection}. To finish the undo, first change that rule");
        let retry = command("rollback", &self.workload).with_purpose(Purpose::Retry);
        self.steps.splice(..0, [UndoStep::RemoveHazard(advice), UndoStep::Run(retry)]);
    }

    /// The steps that no command takes, as sentences without the last period.
    pub(crate) fn edit(&self) -> Option<String> {
        let edits = self.steps.iter().filter_map(|step| match step {
            UndoStep::Edit { owner, values } => {
                Some(format!("to finish the undo, edit {owner} in git, and deploy it with {}", format_values(values)))
            }
            UndoStep::RemoveHazard(sentence) => Some(sentence.clone()),
            UndoStep::Run(_) => None,
        });
        edits.reduce(|first, next| format!("{first}; {next}"))
    }
}

impl Situation<'_> {
    pub(super) fn steps(&self) -> Vec<UndoStep> {
        let Some(run) = self.last_run.filter(|run| run.is_ended()) else { return Vec::new() };
        let mut unrestored = self.unrestored_pods();
        if !unrestored.is_empty()
            && let Some(deploy) = StuckDeploy::of(run, self.facts)
        {
            unrestored.retain(|pod| !deploy.spares(pod));
        }
        let (stuck, resizable): (Vec<_>, Vec<_>) = unrestored.into_iter().partition(|pod| is_stuck(run, pod));

        let mut steps = Vec::new();
        if !resizable.is_empty() || self.has_undone_only_a_repeat(run) {
            steps.push(self.step("rollback"));
        }
        if let Some(restored) = &self.standing.restored {
            steps.extend(self.template_steps(&restored.values));
        }
        // A replacement could get the dangerous value.
        if let Some(sentence) = describe_kept(run.started.kept.iter().filter(|kept| self.still_has(run, kept))) {
            steps.push(UndoStep::RemoveHazard(sentence));
            steps.retain(|step| *step != self.step("rollback"));
            steps.push(self.step_for(Purpose::Retry, "rollback"));
            return steps;
        }

        // No step takes an added value out of the template.
        let of_run = self.changes().by_run.as_ref().filter(|change| change.by != Author::Release);
        if of_run.is_none_or(|change| self.added_in_template(change).is_empty()) {
            steps.extend(self.eviction(&stuck));
        }
        steps
    }

    fn still_has(&self, run: &Run, kept: &KeptValue) -> bool {
        let mut values = run.started.target.settings().filter(|value| value.slot == kept.slot);
        values.any(|value| self.workload.template.gives(&value) || self.pods.iter().any(|pod| has_value(pod, &value)))
    }

    fn has_undone_only_a_repeat(&self, run: &Run) -> bool {
        let is_requested = matches!(run.outcome().and_then(RunOutcome::cause), Some(Cause::Requested { .. }));
        let change = self.changes().by_run.as_ref();
        is_requested && change.is_some_and(|change| !change.is_undone() && self.has(change))
    }

    fn step(&self, subcommand: &'static str) -> UndoStep {
        self.step_for(Purpose::OfVerb, subcommand)
    }

    fn step_for(&self, purpose: Purpose, subcommand: &'static str) -> UndoStep {
        let command = keeping::suggestion(subcommand, &self.workload.reference, self.workload.deployer.as_deref());
        UndoStep::Run(command.with_purpose(purpose))
    }

    fn template_steps(&self, values: &ContainerResources) -> Vec<UndoStep> {
        let WorkloadView { reference, managed_by, .. } = self.workload;
        if let Some(owner) = self.workload.owner() {
            return vec![UndoStep::Edit { owner, values: values.clone() }];
        }
        if !reference.kind.rolls_out_template() {
            return vec![self.step(keeping::persist_subcommand(reference, *managed_by))];
        }
        if managed_by.is_some() {
            return vec![self.step("commit"), self.step("adopt")];
        }

        if self.unwritable_template().is_some() && reference.kind.is_built_in() {
            let commands = keeping::set_resources(reference, values).into_iter();
            let steps = commands.map(UndoStep::Run);
            return steps.chain([self.step_for(Purpose::IfCommitted, "commit")]).collect();
        }
        vec![self.step_for(Purpose::FinishUndo, "adopt"), self.step("commit")]
    }

    /// A pod whose node is not ready is patched, and gets the old values when the node returns.
    fn eviction(&self, stuck: &[&PodView]) -> Option<UndoStep> {
        let names = stuck.iter().filter(|pod| !pod.is_node_unready).map(|pod| &pod.name).collect::<BTreeSet<_>>();
        let evict = Suggestion::kapr("evict").in_namespace(&self.workload.reference.namespace);
        let command = names.into_iter().fold(evict, |evict, name| evict.operand(format!("pod/{name}")));
        command.has_operands().then_some(UndoStep::Run(command))
    }
}

/// Whether a rollback has failed to restore the pod.
pub(crate) fn is_stuck(run: &Run, pod: &PodView) -> bool {
    let is_named = matches!(&run.stage, Stage::Ended { not_restored, .. } if not_restored.contains(&pod.name));
    (is_named && run.pods.contains_key(&pod.uid)) || run.started.task.is_stuck(&pod.uid)
}
