//! The commands that a fleet's summary suggests.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::model::suggestion::{Purpose, Suggestion, Verb, command};
use crate::core::model::workload::spans_namespaces;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::fleet::approval::Incomplete;
use crate::core::rollout::fleet::{FleetItem, FleetTotals, Reselection};
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::render::command_label::command_label;
use crate::render::connection_flags::{ConnectionFlags, WITHOUT_GIT};
use crate::render::term::text;

type OutcomeFilter = fn(&Outcome) -> bool;

const fn needs_persistence(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Done(Goal::Validated)
            | Outcome::Partial(Goal::Validated)
            | Outcome::Unchecked(Goal::Validated)
            | Outcome::StoppedWhilePersisting(_)
    )
}

const fn is_undone(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Done(Goal::Undone) | Outcome::Partial(Goal::Undone) | Outcome::RollbackIncomplete)
}

/// Whether a rollback has left nothing to restore in the template or in git.
fn is_fully_undone(FleetItem { outcome, .. }: &FleetItem) -> bool {
    is_undone(&outcome.outcome) && outcome.next.as_ref().is_none_or(|next| next.verb == Verb::History)
}

const fn is_held(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Unfinished(StopReason::Inconclusive { .. }))
}

const fn is_explained_by_history(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Failed
            | Outcome::RollbackIncomplete
            | Outcome::Partial(Goal::Undone)
            | Outcome::StartupInconclusive(_)
            | Outcome::Unfinished(StopReason::Inconclusive { .. })
            | Outcome::Incomplete(Incomplete::NotValidated | Incomplete::NotPersisted | Incomplete::PodsLackValues(_))
    )
}

const fn needs_rerun(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::NotTried | Outcome::Unfinished(StopReason::Interrupted { .. } | StopReason::TimedOut))
}

/// The outcomes that leave something to do, each with its label and default verb.
const NEXT_STEPS: [(OutcomeFilter, &str, Verb); 5] = [
    (|outcome| *outcome == Outcome::Outgrown, "to raise it further", Verb::Rollout),
    (is_held, "to undo inconclusive runs", Verb::Rollback),
    (needs_persistence, "to keep the values", Verb::Adopt),
    (is_undone, "to finish the undo", Verb::Commit),
    (Outcome::awaits_approval, "to approve", Verb::Resume),
];

/// A validated run suggests its rollback first if admission objects to its values.
fn cannot_be_kept(item: &FleetItem) -> bool {
    let suggests_rollback = item.outcome.next.as_ref().is_some_and(|next| next.verb == Verb::Rollback);
    needs_persistence(&item.outcome.outcome) && suggests_rollback
}

fn has_next_step(item: &FleetItem) -> bool {
    item.outcome.next.as_ref().is_none_or(|next| next.verb != Verb::History)
        && !is_fully_undone(item)
        && !cannot_be_kept(item)
}

/// The next command for a branch of which only a part has passed. That command prints the further ones.
pub(super) fn partial_merge(totals: &FleetTotals, flags: &ConnectionFlags) -> Option<String> {
    let mut outcomes = totals.items.iter().map(|item| &item.outcome.outcome);
    let has_other_work =
        outcomes.any(|outcome| needs_rerun(outcome) || outcome.awaits_approval() || *outcome == Outcome::Outgrown);
    let commit = totals.again.drop_blocked.clone().filter(|_| !has_other_work)?;
    let flags = flags.for_member(totals.items.first()?.member.context.as_deref());

    let mut text = labeled("to merge the rest", &flags.show(commit));
    text += &forced_lines(&totals.items, &flags);
    if let Some(item) = totals.items.iter().find(|item| is_explained_by_history(&item.outcome.outcome)) {
        text += &labeled("to see why", &flags.show(history_of_run(item)));
    }
    text.extend(follow_up_commands(totals, &flags).iter().map(|line| labeled("to check tomorrow", line)));
    Some(text)
}

pub(super) fn labeled(label: &str, suggestion: &str) -> String {
    format!("{label:<19}  {suggestion}\n")
}

/// Suggested next commands.
pub(super) fn next_commands(totals: &FleetTotals, flags: &ConnectionFlags) -> String {
    let first_with = |matches: OutcomeFilter| totals.items.iter().find(|item| matches(&item.outcome.outcome));
    let with_flags =
        |suggestion: Suggestion, item: &FleetItem| flags.for_member(item.member.context.as_deref()).show(suggestion);
    let mut text = String::new();
    let mut add = |label: &str, suggestion: &str| {
        let line = labeled(label, suggestion);
        // With -A, one command reads the branch for all namespaces.
        if !text.contains(&line) {
            text.push_str(&line);
        }
    };
    for commit in take_out_commands(totals, flags) {
        add("to revert failures", &commit);
    }
    for item in totals.items.iter().filter(|item| cannot_be_kept(item)) {
        add("cannot keep; undo", &with_flags(command("rollback", &item.member.workload), item));
    }
    let undone = totals.items.iter().filter(|item| item.outcome.outcome != Outcome::Failed);
    for edit in undone.filter_map(|item| item.outcome.remaining_edit.as_ref()) {
        add("by hand", &text::sanitize(edit));
    }
    let has_namespaces = spans_namespaces(totals.items.iter().map(|item| &item.member.workload));
    for (matches, label, default_verb) in NEXT_STEPS {
        let mut items = Vec::new();
        for item in totals.items.iter().filter(|item| matches(&item.outcome.outcome) && has_next_step(item)) {
            let name = item.member.workload.label(has_namespaces);
            match item.outcome.owner.as_ref().filter(|_| default_verb == Verb::Adopt) {
                Some(owner) => add(label, &text::sanitize(&format!("set those of {name} in {owner}"))),
                None => items.push(item),
            }
        }
        let mut merged = merged_commands(&items, &default_verb, flags);
        // The files have neither the values of a further increase nor those of an undo.
        let has_other_values = matches!(default_verb, Verb::Rollout | Verb::Commit);
        let files = shared_selection(&merged, totals, matches).filter(|_| !has_other_values);
        if default_verb == Verb::Adopt {
            add_validated_earlier(&mut merged, totals);
        }
        // The gate refuses a merge until the whole branch is validated.
        let is_whole = first_with(needs_rerun).is_none() && !totals.again.lacks_changes;
        merged.retain(|(_, next)| is_whole || next.verb != Verb::Adopt || !next.reads_branch());
        for (item, suggestion) in merged {
            let export = flags.without_git(&suggestion);
            let label = if suggestion.purpose == Purpose::IfCommitted { command_label(&suggestion) } else { label };
            let suggestion = if let Some(files) = files { suggestion.selecting(files) } else { suggestion };
            add(label, &with_flags(suggestion, item));
            if let Some(export) = export {
                add(WITHOUT_GIT, &with_flags(export, item));
            }
        }
    }
    if let Some(item) = first_with(is_explained_by_history) {
        add("to see why", &with_flags(history_of_run(item), item));
    }
    if first_with(needs_rerun).is_some() {
        let label = if first_with(Outcome::awaits_approval).is_some() { "for later waves" } else { "to continue" };
        add(label, &text::sanitize(&rerun(&totals.again)));
    }
    for line in follow_up_commands(totals, flags) {
        add("to check tomorrow", &line);
    }
    text + &forced_lines(&totals.items, flags)
}

/// The commands that override the hazards of the refused workloads.
pub(super) fn forced_lines(items: &[FleetItem], flags: &ConnectionFlags) -> String {
    let can_be_forced =
        |item: &&FleetItem| item.outcome.next.as_ref().is_some_and(|next| next.purpose == Purpose::Force);
    let items = items.iter().filter(can_be_forced).collect::<Vec<_>>();
    let merged = merged_commands(&items, &Verb::Rollout, flags).into_iter();
    let commands = merged.map(|(item, command)| flags.for_member(item.member.context.as_deref()).show(command));
    commands.map(|command| labeled("to go on anyway", &command)).collect()
}

fn rerun(again: &Reselection) -> String {
    let with = if again.added_flag.is_empty() { "" } else { " with" };
    again.command_line.clone().unwrap_or_else(|| format!("rerun the same command{with}{}", again.added_flag))
}

fn history_of_run(item: &FleetItem) -> Suggestion {
    let run = item.outcome.run.map_or_else(String::new, |run| format!(" --run {run}"));
    command("history", &item.member.workload).with_flags(&run)
}

/// The next commands of the items, joined where one can do the work of several. Each comes with its first item.
fn merged_commands<'a>(
    items: &[&'a FleetItem],
    default_verb: &Verb,
    flags: &ConnectionFlags,
) -> Vec<(&'a FleetItem, Suggestion)> {
    let mut merged = Vec::<(&FleetItem, Suggestion)>::new();
    for &item in items {
        let next =
            item.outcome.next.clone().unwrap_or_else(|| command(&default_verb.to_string(), &item.member.workload));
        if !flags.is_useful(&next) {
            continue;
        }

        let mut of_context = merged.iter_mut().filter(|(first, _)| first.member.context == item.member.context);
        if !of_context.any(|(_, known)| flags.merge(known, &next)) {
            merged.push((item, next));
        }
    }
    merged
}

/// An earlier command has validated the same values. The last run of any other unchanged workload may be someone's trial.
fn was_validated_earlier(item: &FleetItem) -> bool {
    item.outcome.outcome == Outcome::Unchanged && item.member.has_unfinished_or_validated_run
}

/// If one `adopt` keeps all values of a repeated rollout, it also names the workloads that the first attempt finished.
fn add_validated_earlier(commands: &mut [(&FleetItem, Suggestion)], totals: &FleetTotals) {
    let [(first, next)] = commands else { return };
    if !totals.items.iter().all(|item| item.outcome.is_success()) {
        return;
    }

    for FleetItem { member, .. } in totals.items.iter().filter(|item| was_validated_earlier(item)) {
        if member.context == first.member.context && member.workload.kind.rolls_out_template() {
            next.merge(&command("adopt", &member.workload));
        }
    }
}

/// The flags with which one command does what all of `commands` do.
fn shared_selection<'a>(
    commands: &[(&FleetItem, Suggestion)],
    totals: &'a FleetTotals,
    matches: OutcomeFilter,
) -> Option<&'a String> {
    let (_, first) = commands.first()?;
    let differs_in_names = |(item, other): &(&FleetItem, Suggestion)| {
        let is_by_name = other.has_operands() && other.is_plain();
        is_by_name && other.verb == first.verb && item.member.context == commands[0].0.member.context
    };
    if !covers_all(first, totals, matches) || (commands.len() > 1 && !commands.iter().all(differs_in_names)) {
        return None;
    }

    let takes_labels = matches!(first.verb, Verb::Adopt | Verb::Resume) && first.has_operands();
    totals.again.files.as_ref().or_else(|| totals.again.labels.as_ref().filter(|_| takes_labels))
}

/// Whether the command is for all workloads, so that the files select the same ones.
fn covers_all(command: &Suggestion, totals: &FleetTotals, matches: OutcomeFilter) -> bool {
    let takes_files = !matches!(command.verb, Verb::Evict | Verb::SetResources | Verb::Status)
        && command.purpose != Purpose::IfCommitted;
    takes_files
        && totals.items.len() > 1
        && totals.items.iter().all(|item| {
            // `commit -f` also takes the values of a failed workload out of a pull request.
            let is_taken_out = item.outcome.outcome == Outcome::Failed && command.verb == Verb::Commit;
            let is_validated = was_validated_earlier(item) && command.verb == Verb::Adopt;
            is_taken_out
                || is_validated
                || (matches(&item.outcome.outcome) && item.outcome.owner.is_none() && has_next_step(item))
        })
}

/// Only a run whose values are in git suggests `commit` when it fails, and the merge must wait for that.
fn take_out_commands(totals: &FleetTotals, flags: &ConnectionFlags) -> Vec<String> {
    let mut lines = Vec::new();
    for item in totals.items.iter().filter(|item| item.outcome.outcome == Outcome::Failed) {
        let commit = item.outcome.next.clone().filter(|next| next.verb == Verb::Commit && !next.has_operands());
        let line = commit.map(|commit| flags.for_member(item.member.context.as_deref()).show(commit));
        lines.extend(line.filter(|line| !lines.contains(line)));
    }
    lines
}

/// The follow-up checks of the runs, as one command for each context and Prometheus.
fn follow_up_commands(totals: &FleetTotals, flags: &ConnectionFlags) -> Vec<String> {
    let mut namespaces = BTreeMap::<_, BTreeSet<&str>>::new();
    for FleetItem { member, outcome } in totals.items.iter().filter(|item| item.outcome.is_success()) {
        if let Some(check_flags) = &outcome.follow_up_flags {
            namespaces.entry((member.context.as_deref(), check_flags)).or_default().insert(&member.workload.namespace);
        }
    }

    let lines = namespaces.into_iter().map(|((context, check_flags), namespaces)| {
        let check = Suggestion::kapr("status").with_flags(check_flags);
        let check = match namespaces.first() {
            Some(only) if namespaces.len() == 1 => check.in_namespace(only),
            _ => check.in_all_namespaces(),
        };
        flags.for_member(context).show(check)
    });
    lines.collect()
}
