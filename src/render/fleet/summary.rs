//! The fleet summary: a row per workload with failures last, and the totals.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;

use jiff::Timestamp;

use super::decreases::{further_gaps, unmeasured_lines};
use super::table::table;
use super::{PlanTable, keeps_values, member_name, outcome_text, requests_delta_text};
use crate::core::base::exit::Exit;
use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::Purpose;
use crate::core::model::suggestion::{Suggestion, Verb, command};
use crate::core::model::workload::spans_namespaces;
use crate::core::preflight::startup::{NOT_TESTED, StartupWarning};
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::fleet::approval::Incomplete;
use crate::core::rollout::fleet::{FleetEvent, FleetItem, FleetTotals, Reselection};
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::render::Reporter;
use crate::render::command_label::command_label;
use crate::render::connection_flags::{ConnectionFlags, WITHOUT_GIT};
use crate::render::decreases;
use crate::render::rollout::caveats::{Caveats, ONE_REPLICA};
use crate::render::rollout::checks::{self, about_members, single_replicas};
use crate::render::rollout::state_style;
use crate::render::term::diagnostic::{Diagnostic, Said};
use crate::render::term::sink::Sink;
use crate::render::term::style::{Line, TextStyle, wrap_lines};
use crate::render::term::text;

/// Maximum reasons listed individually.
const MAX_REASONS: usize = 20;

const LEFT_OUT: &str = "Some changes were left out. The first warnings say why.\n";

pub(crate) struct Summary {
    sink: Sink,
    terminal_width: usize,
    colored: bool,
    flags: ConnectionFlags,
    is_wide: bool,
    said: Said,
}

impl Summary {
    pub(crate) fn new(sink: Sink, terminal_width: usize, colored: bool, flags: ConnectionFlags) -> Self {
        Self { sink, terminal_width, colored, flags, is_wide: false, said: Said::default() }
    }

    /// Leaves out the notes that the plan has had.
    pub(crate) fn after(self, said: Said) -> Self {
        Self { said, ..self }
    }

    /// With `-o wide`, each check and caveat is listed with its workloads.
    pub(crate) fn wide(self, is_wide: bool) -> Self {
        Self { is_wide, ..self }
    }

    fn text(&self, totals: &FleetTotals) -> String {
        if let Some(min_duration) = totals.planned_duration {
            let plan = PlanTable {
                items: &totals.items,
                min_duration,
                is_abridged: false,
                is_wide: self.is_wide,
                flags: &self.flags,
            };
            return plan.text(self.terminal_width, &self.said);
        }
        let mut items = totals.items.iter().collect::<Vec<_>>();
        items.sort_by_key(|item| (!item.outcome.is_success(), item.member.context.as_deref()));
        let is_multi_context = items.iter().any(|item| item.member.context != items[0].member.context);
        let mut text = table(&items, self.terminal_width) + "\n";
        text += &wrap_lines(self.reasons(totals, is_multi_context), self.terminal_width, false);

        items.retain(|item| keeps_values(&item.outcome) && !item.member.restores && item.outcome.checks.is_some());
        let is_untested = |item: &&&FleetItem| item.member.startup_warning == Some(StartupWarning::NotTested);
        let untested = items.iter().filter(is_untested).map(|item| (&item.member, Diagnostic::info(NOT_TESTED)));
        let untested = about_members(untested);
        let scopes = || items.iter().filter_map(|item| Some(&item.outcome.checks.as_deref()?.1));
        let caveats = Caveats {
            gaps: items.iter().flat_map(|item| further_gaps(item)).collect(),
            remarks: scopes().flat_map(|scope| &scope.remarks).collect(),
            unrequested: Vec::from_iter((!untested.is_empty()).then_some("startup with a lower limit")),
            ..Caveats::default()
        };

        let mut notes =
            unmeasured_lines(&totals.items, is_multi_context).into_iter().map(Diagnostic::info).collect::<Vec<_>>();
        if self.is_wide {
            notes.extend(check_lines(&items).into_iter().chain(untested));
        } else {
            notes.extend(caveats.brief(self.terminal_width).into_iter().map(Diagnostic::info));
        }
        if !self.said.includes(ONE_REPLICA) {
            notes.extend(single_replicas(items.iter().map(|item| &item.member)));
        }
        text.extend(notes.iter().map(|note| note.wrap(self.terminal_width)));

        text + &self.totals_line(totals)
            + "\n"
            + if totals.again.lacks_changes { LEFT_OUT } else { "" }
            + &self.undo_of_throttling(totals)
            + &self.other_decreases(totals)
            + &self.drop_unmeasured(totals).unwrap_or_default()
            + &partial_merge(totals, &self.flags).unwrap_or_else(|| next_commands(totals, &self.flags))
    }

    /// One command for each context.
    fn undo_of_throttling(&self, totals: &FleetTotals) -> String {
        let mut by_context = BTreeMap::<_, Vec<_>>::new();
        for FleetItem { member, .. } in totals.items.iter().filter(|item| item.outcome.throttling.is_some()) {
            by_context.entry(member.context.as_deref()).or_default().push(&member.workload);
        }

        let lines = by_context.into_iter().filter_map(|(context, workloads)| {
            let command = Suggestion::kapr("rollback").on_each(workloads)?;
            Some(labeled("to undo throttling", &self.flags.for_member(context).show(command)))
        });
        lines.collect()
    }

    fn drop_unmeasured(&self, totals: &FleetTotals) -> Option<String> {
        let flags = self.flags.for_member(totals.items.first()?.member.context.as_deref());
        Some(labeled("to drop unmeasured", &flags.show(totals.again.drop_unmeasured.clone()?)))
    }

    fn other_decreases(&self, totals: &FleetTotals) -> String {
        let mut text = String::new();
        for FleetItem { member, outcome } in &totals.items {
            let flags = self.flags.for_member(member.context.as_deref());
            let prefix = format!("{}: ", member_name(member, false));
            let fields = decreases::fields(&outcome.other_decreases, &prefix, &flags).into_iter();
            let lines = fields.map(|field| Line::from(format!("{:<7}  ", field.label)).then(field.text));
            text += &wrap_lines(lines, self.terminal_width, false);
        }
        text
    }

    /// Each distinct reason once, with its workloads.
    fn reasons(&self, totals: &FleetTotals, is_multi_context: bool) -> Vec<Line> {
        let mut groups = Vec::<(Line, Vec<String>)>::new();
        for FleetItem { member, outcome } in totals.items.iter().filter(|item| !item.outcome.reason.is_empty()) {
            // Such a reason already says that there is nothing to do.
            let reason =
                if outcome.outcome == Outcome::NothingToDo { outcome.reason.clone() } else { outcome_text(outcome) };
            let reason = self.flags.for_member(member.context.as_deref()).line(reason);
            let name = member_name(member, is_multi_context);
            match groups.iter_mut().find(|(known, _)| *known == reason) {
                Some((_, names)) => names.push(name),
                None => groups.push((reason, vec![name])),
            }
        }
        let more = groups.len().saturating_sub(MAX_REASONS);
        let more = (more > 0).then(|| format!("and {more} more: see -o json or `history` for all reasons").into());
        let lines =
            groups.into_iter().map(|(reason, names)| Line::from(name_list(names, MAX_REASONS) + ": ").then(reason));
        lines.take(MAX_REASONS).chain(more).collect()
    }

    fn totals_line(&self, totals: &FleetTotals) -> String {
        let succeeded = totals.items.iter().filter(|item| item.outcome.is_success()).count();
        let workloads = text::plural(totals.items.len(), "workload");
        let is_throttled = totals.items.iter().any(|item| item.outcome.throttling.is_some());
        let (symbol, style) = match totals.exit {
            Exit::Done if !is_throttled => (state_style::GOOD, TextStyle::Good),
            Exit::Done | Exit::PartiallyDone | Exit::Paused => (state_style::WARNING, TextStyle::Attention),
            _ => (state_style::BAD, TextStyle::Bad),
        };
        let is_idle = |item: &&FleetItem| matches!(item.outcome.outcome, Outcome::Unchanged | Outcome::NothingToDo);
        let idle = totals.items.iter().filter(is_idle).count();
        let mut message = match idle {
            _ if idle == totals.items.len() => format!("{workloads} unchanged"),
            0 if succeeded == totals.items.len() => format!("{workloads} done"),
            0 => format!("{succeeded} of {workloads} done"),
            _ => format!("{} of {workloads} done, {idle} unchanged", succeeded.saturating_sub(idle)),
        };
        let mut counts_by_outcome = Vec::<(&str, usize)>::new();
        for item in totals.items.iter().filter(|item| !item.outcome.is_success()) {
            match counts_by_outcome.iter_mut().find(|(outcome, _)| *outcome == item.outcome.outcome.text()) {
                Some((_, count)) => *count += 1,
                None => counts_by_outcome.push((item.outcome.outcome.text(), 1)),
            }
        }
        for (outcome, count) in counts_by_outcome {
            let _ = write!(message, ", {count} {outcome}");
        }
        message += &requests_delta_text(totals.requests_delta);
        Line::new()
            .with(style, symbol)
            .with(TextStyle::Strong, format!(" {message}"))
            .wrap(self.terminal_width, self.colored)
    }
}

/// The results of the metrics and startup checks, with the workloads that share them. A check that was neither made nor
/// impossible is omitted.
fn check_lines(items: &[&FleetItem]) -> Vec<Diagnostic> {
    let unrequested = checks::lines(Checks::default(), &CheckScope::default());
    let checked = || items.iter().filter_map(|item| Some((&item.member, item.outcome.checks.as_deref()?)));
    let results = checked().flat_map(|(member, (results, scope))| {
        // The rest has lines of its own, because workloads with different results share it.
        let not_checked = scope.not_checked.iter().filter(|gap| gap.subject.is_empty()).cloned().collect();
        let scope = CheckScope { evaluators: scope.evaluators.clone(), not_checked, remarks: Vec::new() };
        let [_, _, metrics, startup] = checks::lines(*results, &scope);
        [(member, metrics), (member, startup)]
    });
    let limits = checked().flat_map(|(member, (_, scope))| {
        let gaps = scope.not_checked.iter().filter(|gap| !gap.subject.is_empty()).map(ToString::to_string);
        gaps.chain(scope.other_remarks().map(ToString::to_string)).map(move |text| (member, text))
    });
    let as_info = |(member, line): (_, String)| (member, Diagnostic::info(line));
    let mut grouped = about_members(results.filter(|(_, line)| !unrequested.contains(line)).map(as_info));
    grouped.extend(about_members(limits.map(as_info)));
    let more = grouped.len().saturating_sub(MAX_REASONS);
    grouped.truncate(MAX_REASONS);
    grouped.extend(
        (more > 0).then(|| Diagnostic::info(format!("and {more} more: see -o json or `status` for all checks"))),
    );
    grouped
}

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
fn partial_merge(totals: &FleetTotals, flags: &ConnectionFlags) -> Option<String> {
    let mut outcomes = totals.items.iter().map(|item| &item.outcome.outcome);
    let has_other_work =
        outcomes.any(|outcome| needs_rerun(outcome) || outcome.awaits_approval() || *outcome == Outcome::Outgrown);
    let commit = totals.again.drop_blocked.clone().filter(|_| !has_other_work)?;
    let flags = flags.for_member(totals.items.first()?.member.context.as_deref());

    let mut text = labeled("to merge the rest", &flags.show(commit));
    if let Some(item) = totals.items.iter().find(|item| is_explained_by_history(&item.outcome.outcome)) {
        text += &labeled("to see why", &flags.show(history_of_run(item)));
    }
    text.extend(follow_up_commands(totals, &flags).iter().map(|line| labeled("to check tomorrow", line)));
    Some(text)
}

fn labeled(label: &str, suggestion: &str) -> String {
    format!("{label:<19}  {suggestion}\n")
}

/// Suggested next commands.
fn next_commands(totals: &FleetTotals, flags: &ConnectionFlags) -> String {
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
    text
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

impl Reporter<FleetEvent> for Summary {
    fn event(&mut self, _: Timestamp, event: &FleetEvent) {
        if let FleetEvent::Total(totals) = event {
            let text = self.text(totals);
            self.sink.write(&text);
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
