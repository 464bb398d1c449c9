//! The commands that a run's result suggests.

use super::pods::selection;
use super::reconciler::Rollout;
use super::result::current_template;
use crate::core::model::pod::pod_health::was_last_oom_killed;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, format_set_flags, format_values};
use crate::core::model::suggestion::Purpose;
use crate::core::model::suggestion::template_change::TemplateChange;
use crate::core::model::suggestion::{Suggestion, command, from_git, merge_branch};
use crate::core::model::suggestion::{Verb, keeping};
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::record::evidence::oom::with_limit;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::standing::{Standing, Todo, lowered, raised};
use crate::core::rollout::observation::Observation;
use crate::core::rollout::undo::Undo;

/// What is left to do after a run.
#[derive(Default)]
pub(super) struct Next {
    pub commands: Vec<Suggestion>,
    /// See [`Undo::edit`].
    pub edit: Option<String>,
    pub standing_values: ContainerResources,
}

/// A run that has just ended.
struct Ending<'a> {
    rollout: &'a Rollout,
    workload: &'a WorkloadView,
    standing: &'a Standing,
    undo: &'a Undo,
    new_pod_values: &'a ContainerResources,
}

impl Next {
    pub(super) fn of(
        rollout: &Rollout,
        conclusion: &Conclusion,
        new_pod_values: &ContainerResources,
        observation: &Observation<'_>,
    ) -> Self {
        let outcome = match conclusion {
            Conclusion::Ended(outcome) => outcome,
            Conclusion::Stopped(reason) => return Self { commands: after_stop(rollout, reason), ..Self::default() },
        };
        // The record was deleted with the workload.
        let Some(workload) = observation.workload.view() else { return Self::default() };

        let workload = &WorkloadView { template: current_template(rollout, observation), ..workload.clone() };
        let standing = &rollout.standing(outcome, observation);
        let undo = &Undo::of(Some(&rollout.run), standing, workload, observation.pods.values(), observation.now);
        let ending = Ending { rollout, workload, standing, undo, new_pod_values };
        let mut commands = ending.commands(outcome);
        let mut edit = undo.edit().or_else(|| ending.revert_advice(outcome));

        let raises = raised(&rollout.run.started.target, [&workload.template]);
        if rollout.run.started.lacked_room(outcome) && !raises.is_empty() {
            let pods = observation.pods.values().collect::<Vec<_>>();
            if pods.iter().flat_map(|pod| pod.containers.values()).any(was_last_oom_killed) {
                // It suggests a smaller amount.
                commands.retain(|command| command.verb != Verb::Plan);
            }

            let change = TemplateChange::of(workload, &standing.beside_raises(&raises, &workload.template), &pods);
            edit = edit.or_else(|| Some(format!("only if another node has room for the values, {change}")));
            let position = commands.iter().position(|command| command.verb == Verb::Plan).map_or(0, |plan| plan + 1);
            commands.splice(position..position, change.commands);
        }

        Self { commands, edit, standing_values: standing.values() }
    }
}

impl Ending<'_> {
    fn command(&self, subcommand: &str) -> Suggestion {
        command(subcommand, &self.rollout.workload)
    }

    fn commands(&self, outcome: &RunOutcome) -> Vec<Suggestion> {
        let Self { rollout, workload, standing, undo, .. } = *self;
        let run = &rollout.run;
        let status = Some(self.command("status"));
        let is_undo = !undo.restored_values().is_empty();
        let rollback = (undo.can_roll_back() && !is_undo).then(|| self.command("rollback"));

        let commands = match outcome {
            RunOutcome::RolledBack { cause } => return self.after_rollback(cause),
            RunOutcome::RollbackIncomplete { cause } => {
                let retry = Some(self.command("rollback")).filter(|retry| !undo.commands().contains(retry));
                let retry = retry.map(|retry| retry.with_purpose(Purpose::Retry));
                return self.undo_steps(cause).into_iter().chain(status).chain(retry).collect();
            }
            RunOutcome::ValidatedWithoutPersistence if !rollout.uncured_pods().is_empty() => vec![status, rollback],
            RunOutcome::ValidatedWithoutPersistence if standing.is_undoing => return undo.commands(),
            RunOutcome::ValidatedWithoutPersistence if standing.todo == Todo::Nothing && run.adoption.is_none() => {
                vec![status, rollback]
            }
            RunOutcome::ValidatedWithoutPersistence if !run.started.can_be_kept() => vec![rollback, status],
            // Replacement pods lose the values, so suggest updating the template at its source.
            RunOutcome::ValidatedWithoutPersistence => {
                vec![Some(persist_command(rollout, workload.managed_by)), status, rollback]
            }
            RunOutcome::Aborted { .. } => vec![status, rollback],
            RunOutcome::ValidatedAwaitingPersistence => vec![Some(self.command("persist status")), rollback],
            RunOutcome::Persisted if run.adoption.is_some() => {
                // The manifest needs the values too, unless they came from it.
                let needs_commit = workload.managed_by.is_none() && !run.is_adopted_from_manifest();
                vec![needs_commit.then(|| self.command("commit")), undo.eviction(), status, rollback]
            }
            RunOutcome::Persisted => vec![Some(self.command("persist status")), status],
            RunOutcome::Superseded { .. } => vec![Some(history(rollout))],
        };
        commands.into_iter().flatten().collect()
    }

    /// The steps that the cluster shows, and those that only this process knows of.
    fn undo_steps(&self, cause: &Cause) -> Vec<Suggestion> {
        let mut steps = self.undo.commands();
        if self.standing.todo == Todo::Restore {
            return steps;
        }

        // The template has lost the values of earlier runs with those of this one.
        let has_lost_others = self.rollout.adopting.is_restored && self.standing.todo == Todo::Keep;
        let adopt = (has_lost_others && steps.is_empty()).then(|| self.command("adopt"));
        let position = steps.iter().position(|step| step.verb == Verb::Evict).unwrap_or(steps.len());
        steps.splice(position..position, adopt.into_iter().chain(self.commit(cause)));
        steps
    }

    /// The command that takes the values out of git, although the template does not have them.
    fn commit(&self, cause: &Cause) -> Option<Suggestion> {
        let started = &self.rollout.run.started;
        let mut rejections = self.standing.timelines.rejections().iter();
        let is_withdrawn = rejections.any(|one| one.is_withdrawal() && one.run.number == started.run);
        if !started.is_from_git() {
            let is_only_undo = self.undo.may_be_in_git() && self.unkept_cuts().is_empty();
            return is_only_undo.then(|| self.command("commit").with_purpose(Purpose::IfCommitted));
        }
        if !cause.denies_revision() && !is_withdrawn {
            return None;
        }

        // Values that the template has had were probably merged. Only this form also works on the deployed branch.
        if self.rollout.adopting.is_restored || (is_withdrawn && self.was_deployed()) {
            return Some(self.command("commit"));
        }
        Some(from_git("commit", &self.rollout.workload.namespace))
    }

    /// The cuts of earlier runs that the template lacks. `commit` would write them too.
    fn unkept_cuts(&self) -> ContainerResources {
        let template = &self.workload.template;
        lowered(&self.standing.missing_from(template), [template])
    }

    /// In place of a `commit` that would do more than the undo.
    fn revert_advice(&self, outcome: &RunOutcome) -> Option<String> {
        let cuts = self.unkept_cuts();
        let is_needed = outcome.cause().is_some()
            && !self.rollout.run.started.is_from_git()
            && self.standing.todo != Todo::Restore
            && self.undo.may_be_in_git();
        (is_needed && !cuts.is_empty()).then(|| {
            format!(
                "if the rolled-back values are in git, revert their commit; `commit` would also write {}, which an \
                 earlier run has validated",
                format_values(&cuts)
            )
        })
    }

    /// Whether a revision has the run's values, as after `helm rollback`.
    fn was_deployed(&self) -> bool {
        let started = &self.rollout.run.started;
        let mut changed = started.target.settings().filter(|value| !started.template.gives(value));
        changed.any(|value| self.workload.revisions.iter().flatten().any(|revision| revision.template.gives(&value)))
    }

    fn after_rollback(&self, cause: &Cause) -> Vec<Suggestion> {
        let started = &self.rollout.run.started;
        let mut commands = self.undo_steps(cause);
        let history = history(self.rollout);
        let differs_from_template = self.new_pod_values.values().any(|values| !values.is_empty());

        if cause.is_static_policy() {
            // In-place resize is impossible, so only new pods can get the values.
            commands.extend([
                self.command("export")
                    .managed_by(self.workload.managed_by)
                    .with_flags(&format_set_flags(&started.target)),
                history,
            ]);
        } else if self.standing.todo == Todo::Restore {
            commands.push(history);
        } else if cause.denies_revision() {
            // The same values would fail again, so suggest planning others first.
            let plan = self.command("plan").with_flags(&placeholder_flags(self.rollout, cause));
            commands.extend([plan, history, self.command("allow").operand(&started.revision)]);
        } else if matches!(cause, Cause::Requested { .. }) && differs_from_template && self.standing.todo != Todo::Keep
        {
            // No run stands behind the restored values, so suggest those of the template.
            commands.extend([history, self.command("rollout").with_flags(&format_set_flags(self.new_pod_values))]);
        } else {
            commands.push(history);
        }
        commands
    }
}

fn after_stop(rollout: &Rollout, reason: &StopReason) -> Vec<Suggestion> {
    let is_cut_short = matches!(reason, StopReason::Interrupted { .. } | StopReason::TimedOut);
    let verbs: &[&str] = if is_cut_short && rollout.run.is_rolling_back() {
        &["resume", "status"]
    } else {
        subcommands_after_stop(reason)
    };
    verbs.iter().map(|verb| Suggestion::kapr(verb).on(&rollout.workload)).collect()
}

/// A rollout of twice each raised limit at which a container was OOM-killed.
pub(super) fn further_raise(rollout: &Rollout, observation: &Observation<'_>) -> Option<Suggestion> {
    let mut values = ContainerResources::new();
    for kill in rollout.run.started.oom_kills().filter(|kill| kill.is_at_new_limit) {
        let doubled = || {
            with_limit(
                &kill.container,
                ResourceKey::LimitsMemory,
                kill.limit.saturating_mul(2),
                observation.pods.values(),
            )
        };
        values.entry(kill.container.clone()).or_insert_with(doubled);
    }
    (!values.is_empty()).then(|| command("rollout", &rollout.workload).with_flags(&format_set_flags(&values)))
}

const fn subcommands_after_stop(reason: &StopReason) -> &'static [&'static str] {
    match reason {
        StopReason::LostLease { .. } | StopReason::SupersedeRequested { .. } => &["status"],
        StopReason::Inconclusive { .. } => &["rollback", "resume", "resume --skip-analysis"],
        StopReason::Interrupted { .. }
        | StopReason::TimedOut
        | StopReason::AwaitingApproval { .. }
        | StopReason::Refused { .. } => &["resume", "rollback", "abort"],
    }
}

/// The command that keeps validated values.
fn persist_command(rollout: &Rollout, managed_by: Option<ManagedBy>) -> Suggestion {
    let (run, workload) = (&rollout.run, &rollout.workload);
    if run.started.is_from_git() {
        return merge_branch(&workload.namespace);
    }
    let has_pods_beyond_steps = rollout.counts.selectable > 0 && !selection::covers_all_pods(run, &rollout.counts);
    match keeping::persist_subcommand(workload, managed_by) {
        // `adopt` refuses while the pods beyond the last step lack the values.
        "adopt" if has_pods_beyond_steps => command("rollout", workload)
            .with_flags(&format_set_flags(&run.started.target))
            .with_flags(" --persist=adopt"),
        subcommand => command(subcommand, workload).managed_by(managed_by),
    }
}

fn history(rollout: &Rollout) -> Suggestion {
    command("history", &rollout.workload).with_flags(&format!(" --run {}", rollout.run.started.run))
}

/// The recommendation as `--set` flags, with a placeholder for each value.
fn placeholder_flags(rollout: &Rollout, cause: &Cause) -> String {
    let placeholder = if cause.is_insufficient_capacity() { "SMALLER" } else { "AMOUNT" };
    let set_flag = |(name, resources): (&String, &Resources)| {
        let keys = resources.present().map(|(key, _)| format!("{key}={placeholder}")).collect::<Vec<_>>();
        format!(" --set {name}={}", keys.join(","))
    };
    rollout.run.started.target.iter().map(set_flag).collect()
}
