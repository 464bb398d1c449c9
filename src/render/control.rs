//! Prompts and errors of `resume`, `rollback` and `abort`.

use super::prompt::Prompt;
use super::rollout::wording::{changes, rollback_changes};
use super::term::text::plural;
use crate::core::model::resources::{Setting, format_values};
use crate::core::model::suggestion::{Hint, Suggestion, command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::hazards::{Evidence, Hazard};
use crate::core::record::journal::{Record, Run, RunTask};
use crate::core::record::standing::timeline::Author;
use crate::core::rollout::control::{ControlAction, ControlError, lowered_by_rollback, resized_pods};
use crate::core::rollout::fleet::approval::Incomplete;
use crate::core::rollout::undo::to_run::Destination;
use crate::core::rollout::undo::{Obstacle, TemplateFate, Undo};
use crate::render::command_label::command_label;
use crate::render::decreases;
use crate::render::rollout::shown_steps::ShownSteps;
use crate::render::value_change::ValueChange;

const fn label_of(action: ControlAction) -> &'static str {
    match action {
        ControlAction::Resume => "Resume",
        ControlAction::RollBack => "Roll back",
        ControlAction::Abort => "Abort",
    }
}

/// The resource changes that the action makes, one per container.
pub(crate) fn resource_changes(action: ControlAction, run: &Run) -> Vec<String> {
    match action {
        ControlAction::Abort => Vec::new(),
        _ if action.restores(run) => rollback_changes(&run.started.target, &run.distinct_baselines()),
        _ => changes(&run.started.target, &run.distinct_baselines()),
    }
}

/// One short text per changed value, such as `cpu 200m→100m`.
pub(crate) fn short_changes(action: ControlAction, run: &Run, has_several_containers: bool) -> Vec<String> {
    if action == ControlAction::Abort {
        return Vec::new();
    }
    let baselines = run.distinct_baselines();
    let is_named = has_several_containers || run.started.target.len() > 1;
    let texts = run.started.target.settings().map(|setting| {
        let old = baselines.iter().map(|baseline| baseline.amount(&setting.slot));
        let change = ValueChange::new(setting.slot.key, old, setting.amount);
        let change = if action.restores(run) { change.reversed() } else { change };
        let prefix = if is_named { format!("{}: ", setting.slot.container) } else { String::new() };
        prefix + &change.short()
    });
    texts.collect()
}

/// A run in the prompt of `--all`, which also selects other people's runs. `state` is named as in `status`.
pub(crate) fn run_origin(number: u32, by: &str, state: &str) -> String {
    format!("run {number}, started by {by}, {state}")
}

/// What a user may not expect of this run's rollback.
pub(crate) fn rollback_warnings(run: &Run, undo: &Undo) -> Vec<String> {
    let mut warnings = Vec::new();
    let lowered = lowered_by_rollback(run);
    if !lowered.is_empty() {
        warnings.push(format!("the rollback lowers values, on all pods at once, to {}", format_values(&lowered)));
    }
    if !run.undone_edits.is_empty() && run.started.task.is_rollout() {
        let runs = if run.started.is_from_git() { "the branch's earlier runs" } else { "the run that it has repeated" };
        warnings.push(format!("the rollback also undoes {runs} ({})", format_values(&run.undone_edits)));
    }
    if let Some(change) =
        undo.change.as_ref().filter(|_| run.started.task.before().is_some() && run.started.task.returns_to().is_none())
    {
        if change.by == Author::Release && !change.is_undone() {
            let date = change.since.map(|since| format!(" of {}", since.strftime("%Y-%m-%d %H:%M UTC")));
            warnings.push(format!("a deploy{} has made this decrease, without a run", date.unwrap_or_default()));
        }

        let added = change.added_values();
        if !added.is_empty() {
            warnings.push(format!("no resize can remove {}: revert that in git", format_values(&added)));
        }
    }
    let is_traceless = undo.is_traceless && undo.unremovable_values().is_empty();
    if is_traceless && run.is_ended() && !undo.decreases().is_empty() {
        warnings.push("no pod has the run's values, and another decrease stays".to_owned());
    }
    warnings.extend(reverted_cuts_note(undo));
    warnings
}

fn reverted_cuts_note(undo: &Undo) -> Option<String> {
    (!undo.reverted_cuts.is_empty()).then(|| {
        format!(
            "a deploy set {}, and was reverted. If git still has that, as after `helm rollback`, `git revert` its commit",
            format_values(&undo.reverted_cuts)
        )
    })
}

/// What a user can do if `rollback` changes nothing.
pub(crate) fn undo_hints(undo: &Undo) -> Vec<Hint> {
    let steps = undo.commands().into_iter().map(|step| hint![command_label(&step), ": ", step]);

    let mut others = undo.decreases_beside(&undo.restored_values());
    if let Some(Obstacle::Irreversible { added, .. }) = &undo.obstacle {
        // The error names it.
        others.retain(|decrease| decrease.restore.is_some() || decrease.added != *added);
    }

    let edits = undo.edit().into_iter().chain(reverted_cuts_note(undo));
    edits.map(Hint::from).chain(steps).chain(others.iter().map(decreases::hint)).collect()
}

/// Like [`resource_changes`]. A run that goes on lowers a value from the amount that someone has raised it to.
fn changes_after_raises(action: ControlAction, run: &Run, hazards: &[Hazard]) -> Vec<String> {
    if action != ControlAction::Resume || action.restores(run) {
        return resource_changes(action, run);
    }

    let mut baselines = run.distinct_baselines();
    for hazard in hazards {
        if let Evidence::RaisedInTemplate { amount: Some(amount), .. } = hazard.evidence {
            for baseline in &mut baselines {
                baseline.set(Setting { amount, ..hazard.value.clone() });
            }
        }
    }
    changes(&run.started.target, &baselines)
}

/// What confirming the action does to the pods.
pub(crate) fn prompt(
    action: ControlAction,
    run: &Run,
    (workload, record): (&WorkloadRef, &Record),
    template: Option<TemplateFate>,
    hazards: &[Hazard],
    context: Option<&str>,
) -> Prompt {
    let (resized, total) = (resized_pods(run), plural(run.started.eligible, "pod"));
    let pods = match action {
        ControlAction::Abort => format!("{resized} of {total} keep their current values, and no other pod is resized"),
        _ if action.restores(run) => format!("{resized}, all at once"),
        _ => format!("{} ({resized} already started)", run.started.eligible),
    };
    let subject = match &run.started.task {
        RunTask::Undo { to_run: Some(number), .. } => format!("to {}", values_at(Destination::of(*number, record))),
        RunTask::Undo { of_run: Some(number), .. } => format!("run {number}"),
        RunTask::Undo { of_run: None, .. } => "the decrease by a deploy".to_owned(),
        RunTask::Rollout | RunTask::Adoption { .. } => {
            format!("run {} (revision {})", run.started.run, run.started.revision)
        }
    };
    let title = format!(
        "{} {subject} of {workload} in namespace {} of context {}.",
        label_of(action),
        workload.namespace,
        context.unwrap_or("none"),
    );
    let approval =
        run.awaited_approval().filter(|_| action == ControlAction::Resume).and_then(|step| next_step(run, step));
    Prompt::new(title)
        .fields("change", changes_after_raises(action, run, hazards))
        .fields("unchanged", run.started.kept.iter().map(|kept| format!("{}: {}", kept.slot.container, kept.slot.key)))
        .field("pods", pods)
        .fields("template", template.map(template_note))
        .approving(approval)
}

fn values_at(destination: Destination) -> String {
    match destination {
        Destination::After(run) => format!("the values from after run {run}"),
        Destination::Before(1) => "the values from before the first recorded run".to_owned(),
        Destination::Before(run) => format!("the values from before run {run}"),
    }
}

/// A command with `--yes` shows no prompt, so this is a warning.
pub(crate) fn dropped_runs_warning(destination: Destination) -> Option<String> {
    matches!(destination, Destination::Before(2..)).then(|| {
        format!("the record no longer has the first runs, so --to-run 0 returns to {}", values_at(destination))
    })
}

/// The first step after `step` that adds pods: `step 2 of 4 (25%): 3 of 11 pods`.
fn next_step(run: &Run, step: usize) -> Option<String> {
    let (shares, eligible) = (run.started.policy.steps.shares(), run.started.eligible);
    let selected = shares.get(step)?.of(eligible);
    let (index, share) = shares.iter().enumerate().skip(step + 1).find(|(_, share)| share.of(eligible) > selected)?;
    let pods = plural(eligible, "pod");
    let position = ShownSteps::planned(shares, eligible).position(index);
    Some(format!("step {position} ({share}): {} of {pods}", share.of(eligible)))
}

/// What the rollback of an adopted run does to the pod template.
fn template_note(fate: TemplateFate) -> String {
    match fate {
        TemplateFate::Restored => {
            "restored too; applying a manifest with the new values would replace the pods".to_owned()
        }
        TemplateFate::Managed(tool) => format!("stays as it is, because it comes from {}", tool.source()),
        TemplateFate::RestoredFirst => "restored first, because its deploy is stuck. The controller then replaces \
            the pods that differ from it"
            .to_owned(),
        TemplateFate::Stuck => "stays as it is. So do the unready pods of its stuck deploy: resizing them \
            would let the controller delete healthy pods"
            .to_owned(),
        TemplateFate::Updating => "stays as it is, because a rolling update is not finished".to_owned(),
        TemplateFate::Paused => "stays as it is, because the workload is paused".to_owned(),
    }
}

/// A fleet shows no hints, so the message has the next step.
fn obstacle_message(obstacle: &Obstacle, workload: &WorkloadRef) -> Hint {
    match obstacle {
        Obstacle::Irreversible { by, added } => format!(
            "the last change of {workload} cannot be undone in place: {by} has added {}, and no resize can remove a \
             request or limit. Remove it from the manifest in git, and deploy that",
            format_values(added)
        )
        .into(),
        Obstacle::LaterChange { increase_by, changed, lower } => {
            let changed = changed.iter().map(|slot| format!("{} of {}", slot.key, slot.container)).collect::<Vec<_>>();
            hint![
                format!(
                    "the last change of {workload} was made outside kapr: {}. To undo it, put the old amount back where it \
                 was changed, in git or on the pods. To lower what {increase_by} had raised before: ",
                    changed.join(", ")
                ),
                Suggestion::clone(lower)
            ]
        }
    }
}

/// Why `resume` cannot complete a workload's rollout.
pub(crate) fn incomplete(incomplete: Incomplete) -> String {
    let reason = match incomplete {
        Incomplete::NotStarted => "the values in the file have not been rolled out; run `rollout -f`",
        Incomplete::OtherValues => "its run has values that differ from the file; run `rollout -f` to supersede it",
        Incomplete::RollingBack | Incomplete::NotValidated => "its run was rolled back or aborted",
        Incomplete::NotPersisted => "the requested persistence or startup check did not succeed",
        Incomplete::PodsLackValues(pods) => {
            return format!("the values are missing on {}; run `rollout` again", plural(pods, "pod"));
        }
    };
    reason.to_owned()
}

/// The error message and its hints.
#[expect(clippy::too_many_lines, reason = "one arm for each error")]
pub(crate) fn error(error: &ControlError, action: ControlAction, workload: &WorkloadRef) -> (Hint, Vec<Hint>) {
    let verb = label_of(action).to_lowercase();
    let history = || vec![command("history", workload).into()];
    let retry = || vec![command("status", workload).into(), "to continue anyway, run the command again".into()];
    let (message, hints) = match error {
        ControlError::NoRun => (format!("{workload} has no run to {verb}"), Vec::new()),
        ControlError::Ended { run } => {
            (format!("run {run} of {workload} has ended: there is nothing to {verb}"), history())
        }
        ControlError::RolledBack { run } => {
            (format!("run {run} of {workload} is already rolled back: there is nothing to {verb}"), history())
        }
        ControlError::EarlierRunStands { run, to_run } => (
            format!("the last change of {workload} is already undone, but run {run} is still in effect"),
            vec![hint!["to undo that too: ", command("rollback", workload).with_flags(&format!(" --to-run {to_run}"))]],
        ),
        ControlError::UnknownRun { run, recorded } => {
            let recorded = recorded.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            (format!("the record of {workload} has no run {run}; its runs are {recorded}"), history())
        }
        ControlError::AlreadyAt(destination) => {
            (format!("{workload} already has {}", values_at(*destination)), history())
        }
        ControlError::NotSettled { run, has_policy: false } => (
            format!("run {run} of {workload} is not finished"),
            vec![hint!["to end it first: ", command("rollback", workload)]],
        ),
        ControlError::NotSettled { has_policy: true, .. } => (
            format!("an admission policy would give {workload} its values again"),
            vec![hint!["to remove it first: ", command("persist clear", workload)]],
        ),
        ControlError::Undone => {
            (format!("the last change of {workload} is already undone: there is nothing to {verb}"), history())
        }
        ControlError::UndoUnfinished => {
            (format!("{workload} is already rolled back, but its undo is not finished"), Vec::new())
        }
        ControlError::Overtaken { undo } => {
            let cause = format!("a deploy has changed {workload} since its last run, and a decrease stays");
            return (hint![cause, "; to undo that: ", (**undo).clone()], Vec::new());
        }
        ControlError::Blocked(obstacle) => return (obstacle_message(obstacle, workload), Vec::new()),
        ControlError::NotRestorable { old } => (
            format!(
                "the limits of {workload} do not allow {}; `git revert` the change and deploy it",
                format_values(old)
            ),
            Vec::new(),
        ),
        ControlError::Persisted { run } => (
            format!("the template of {workload} already has the values of run {run}"),
            vec![hint![command("persist clear", workload), ", then apply a manifest with other values"]],
        ),
        ControlError::OtherValues { run } => (
            format!("left alone: run {run} is persisted, and has other values than the file"),
            vec![hint!["to roll it back anyway: ", command("rollback", workload)]],
        ),
        // A fleet shows no hints, so the message has the next step.
        ControlError::DeployedEarly(deploy) => (
            format!("no run can be rolled back: {deploy}. To undo that, `git revert` their commit and deploy it"),
            Vec::new(),
        ),
        ControlError::NotAnalyzing { run } => {
            (format!("run {run} of {workload} has no analysis in progress to skip"), Vec::new())
        }
        ControlError::RunChanged { confirmed, current, by } => {
            (format!("{by} started run {current} of {workload} after you confirmed run {confirmed}"), retry())
        }
        ControlError::StepChanged { run, confirmed, current } => {
            (format!("run {run} of {workload} is now at step {}, not {}", current + 1, confirmed + 1), retry())
        }
        ControlError::WouldPreempt { message } => (
            message.clone(),
            vec!["free capacity on the node, or pass --allow-preemption to preempt lower-priority pods".into()],
        ),
    };
    (message.into(), hints)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::record::journal::Entry;
    use crate::core::record::run::cause::Cause;
    use crate::core::rollout::control::tests::record;
    use crate::render::record_fixtures::workload;

    /// The prompt without its title.
    fn effect(action: ControlAction, run: &Run) -> String {
        prompt(action, run, (&workload().reference, &Record::default()), None, &[], None)
            .to_string()
            .split_once("; ")
            .unwrap()
            .1
            .to_owned()
    }

    #[rstest]
    #[case(ControlAction::Resume, "change: app: requests.cpu 10m → 250m; pods: 5 (2 already started).")]
    #[case(ControlAction::RollBack, "change: app: requests.cpu 250m → 10m; pods: 2, all at once.")]
    #[case(ControlAction::Abort, "pods: 2 of 5 pods keep their current values, and no other pod is resized.")]
    fn the_prompt_describes_the_effect(#[case] action: ControlAction, #[case] want: &str) {
        assert_eq!(effect(action, &record(Vec::new()).run.unwrap()), want);
    }

    #[test]
    fn a_resumed_rollback_is_described_as_a_rollback() {
        let cause = Cause::Requested { by: "ann@desk".into() };
        let run = record(vec![Entry::RollbackStarted { cause, is_abort: false }]).run.unwrap();
        assert_eq!(effect(ControlAction::Resume, &run), effect(ControlAction::RollBack, &run));
    }
}
