//! The commands that a run's result suggests.

use super::pods::selection;
use super::reconciler::Rollout;
use crate::core::model::managed_by::{Deployer, ManagedBy};
use crate::core::model::pod::PodView;
use crate::core::model::resize;
use crate::core::model::resources::{ContainerResources, Resources, Setting, format_set_flags};
use crate::core::model::suggestion::keeping;
use crate::core::model::suggestion::{Suggestion, command, from_git, merge_branch};
use crate::core::record::evidence::oom::with_memory_limit;
use crate::core::record::journal::Run;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::standing::Todo;
use crate::core::rollout::observation::Observation;
use std::collections::BTreeSet;

pub(super) fn next_commands(
    rollout: &Rollout,
    conclusion: &Conclusion,
    new_pod_values: &ContainerResources,
    observation: &Observation<'_>,
) -> Vec<Suggestion> {
    let managed_by = observation.workload.managed_by();
    let standing =
        if let Conclusion::Ended(outcome) = conclusion { Some(rollout.standing(outcome, observation)) } else { None };
    let mut rejections = standing.iter().flat_map(|standing| standing.timelines.rejections());
    let is_withdrawn = rejections.any(|one| one.is_withdrawal() && one.run.number == rollout.run.started.run);
    let todo = standing.map(|standing| standing.todo).unwrap_or_default();
    let command = |subcommand: &str| command(subcommand, &rollout.workload);
    match conclusion {
        // The record was deleted with the workload.
        Conclusion::Ended(
            RunOutcome::RolledBack { cause: Cause::WorkloadGone { .. } }
            | RunOutcome::RollbackIncomplete { cause: Cause::WorkloadGone { .. } },
        ) => Vec::new(),
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence)
            if todo == Todo::Nothing && rollout.run.adoption.is_none() =>
        {
            vec![command("status"), command("rollback")]
        }
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence) if !rollout.run.started.can_be_kept() => {
            vec![command("rollback"), command("status")]
        }
        // Replacement pods lose the values, so suggest updating the template at its source.
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence) => {
            vec![persist_command(rollout, managed_by), command("status"), command("rollback")]
        }
        Conclusion::Ended(RunOutcome::RollbackIncomplete { .. }) => {
            let evict = evict_deferred(&rollout.run, observation);
            evict.into_iter().chain([command("status"), command("rollback")]).collect()
        }
        Conclusion::Ended(RunOutcome::Aborted { .. }) => vec![command("status"), command("rollback")],
        Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence) => {
            vec![command("persist status"), command("rollback")]
        }
        // The manifest needs the values too, unless they came from it.
        Conclusion::Ended(RunOutcome::Persisted) if rollout.run.adoption.is_some() => {
            let commit = (managed_by.is_none() && !rollout.run.is_adopted_from_manifest()).then(|| command("commit"));
            commit.into_iter().chain([command("status"), command("rollback")]).collect()
        }
        Conclusion::Ended(RunOutcome::Persisted) => vec![command("persist status"), command("status")],
        Conclusion::Ended(RunOutcome::RolledBack { cause }) => {
            let others = after_rollback(rollout, cause, &todo, new_pod_values, observation.workload.deployer());
            take_out_command(rollout, cause, &todo, is_withdrawn).into_iter().chain(others).collect()
        }
        Conclusion::Ended(RunOutcome::Superseded { .. }) => vec![history(rollout)],
        Conclusion::Stopped(StopReason::Interrupted { .. } | StopReason::TimedOut) if rollout.run.is_rolling_back() => {
            vec![command("resume"), command("status")]
        }
        Conclusion::Stopped(reason) => {
            let suggest = |verb: &&str| Suggestion::kapr(verb).on(&rollout.workload);
            subcommands_after_stop(reason).iter().map(suggest).collect()
        }
    }
}

/// A rollout of twice each raised limit at which a container was OOM-killed.
pub(super) fn further_raise(rollout: &Rollout, observation: &Observation<'_>) -> Option<Suggestion> {
    let mut values = ContainerResources::new();
    for kill in rollout.run.started.oom_kills().filter(|kill| kill.is_at_new_limit) {
        let doubled = || with_memory_limit(&kill.container, kill.limit.saturating_mul(2), observation.pods.values());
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

/// The command that takes rejected values out of the branch that the run has read, unless that has been merged.
fn take_out_command(rollout: &Rollout, cause: &Cause, todo: &Todo, is_withdrawn: bool) -> Option<Suggestion> {
    let is_rejected = cause.denies_revision() || is_withdrawn;
    let is_merged = *todo == Todo::Restore || rollout.run.is_adopted_from_manifest();
    if !rollout.run.started.is_from_git() || !is_rejected || is_merged {
        return None;
    }

    // Adopted values may have been merged too. Only this form also works on the deployed branch.
    if rollout.adopting.is_restored {
        return Some(command("commit", &rollout.workload));
    }
    Some(from_git("commit", &rollout.workload.namespace))
}

fn history(rollout: &Rollout) -> Suggestion {
    command("history", &rollout.workload).with_flags(&format!(" --run {}", rollout.run.started.run))
}

fn after_rollback(
    rollout: &Rollout,
    cause: &Cause,
    todo: &Todo,
    new_pod_values: &ContainerResources,
    deployer: Option<&Deployer>,
) -> Vec<Suggestion> {
    let (workload, run, history) = (&rollout.workload, &rollout.run, history(rollout));
    let with_values = |subcommand, values| command(subcommand, workload).with_flags(&format_set_flags(values));
    if cause.is_static_policy() {
        // In-place resize is impossible, so only new pods can get the values.
        vec![with_values("export", &run.started.target), history]
    } else if *todo == Todo::Restore && run.unrestored_template.is_empty() {
        let subcommands = keeping::restore_subcommands(workload, deployer.map(|deployer| deployer.tool)).into_iter();
        subcommands.map(|subcommand| keeping::suggestion(subcommand, workload, deployer)).chain([history]).collect()
    } else if cause.denies_revision() {
        // The same values would fail again, so suggest planning others first.
        let plan = command("plan", workload).with_flags(&placeholder_flags(rollout, cause));
        vec![plan, history, command("allow", workload).operand(&run.started.revision)]
    } else if !run.unrestored_template.is_empty() {
        vec![history, with_values("rollout", &run.unrestored_template).with_flags(" --persist=adopt")]
    } else if matches!(cause, Cause::Requested { .. }) && new_pod_values.values().any(|one| !one.is_empty()) {
        // The restored values differ from the template's, so suggest rolling out the template's values.
        vec![history, with_values("rollout", new_pod_values)]
    } else if run.is_adopted_from_manifest() {
        // The manifest still has the rejected values.
        vec![command("commit", workload), history]
    } else {
        vec![history]
    }
}

/// The recommendation as `--set` flags, with a placeholder for each value.
fn placeholder_flags(rollout: &Rollout, cause: &Cause) -> String {
    let placeholder = if cause.is_insufficient_capacity() { "SMALLER" } else { "OTHER" };
    let set_flag = |(name, resources): (&String, &Resources)| {
        let keys = resources.present().map(|(key, _)| format!("{key}={placeholder}")).collect::<Vec<_>>();
        format!(" --set {name}={}", keys.join(","))
    };
    rollout.run.started.target.iter().map(set_flag).collect()
}

/// The eviction of the pods whose full node defers their rollback. `None` while the template has a value of the run,
/// because their replacements would get it too.
pub(crate) fn evict_deferred(run: &Run, observation: &Observation<'_>) -> Option<Suggestion> {
    let workload = observation.workload.view()?;
    let target = &run.started.target;
    let was_changed = |setting: &Setting| run.pods.values().any(|pod| !pod.baseline.has(setting));
    if target.settings().filter(was_changed).any(|setting| workload.template.gives(&setting)) {
        return None;
    }
    let is_deferred = |pod: &&PodView| {
        let is_waiting = pod.resize_pending.as_ref().is_some_and(|pending| &*pending.reason == "Deferred");
        is_waiting && pod.is_live() && resize::reports_values(pod, target)
    };
    let names = observation.pods.values().filter(is_deferred).map(|pod| &pod.name).collect::<BTreeSet<_>>();
    let evict = Suggestion::kapr("evict").in_namespace(&workload.reference.namespace);
    let evict = names.into_iter().fold(evict, |evict, name| evict.operand(format!("pod/{name}")));
    evict.has_operands().then_some(evict)
}
