//! The fleet summary: a row per workload with failures last, and the totals.

use std::fmt::Write as _;
use std::io;

use jiff::Timestamp;

use super::{PlanTable, delta_cells, member_name, outcome_text, requests_delta_text};
use crate::core::evidence::Checks;
use crate::core::evidence::scope::CheckScope;
use crate::core::exit::Exit;
use crate::core::fleet::approval::Incomplete;
use crate::core::fleet::{FleetEvent, FleetItem, FleetTotals};
use crate::core::model::resources::ResourceKey;
use crate::core::outcome::{Goal, Outcome};
use crate::core::run::outcome::StopReason;
use crate::core::startup::preflight::NOT_TESTED;
use crate::core::suggestion::{Suggestion, command};
use crate::render::Reporter;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::checks::{self, fleet_warnings, grouped_by_text};
use crate::render::rollout::{change, state_style};
use crate::render::term::sink::Sink;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::table::{Column, Table, TruncateAt};
use crate::render::term::text;

const COLUMNS: &[Column] = &[
    Column::non_empty("CONTEXT"),
    Column::new("NAMESPACE"),
    Column::new("WORKLOAD"),
    Column::new("PODS"),
    Column::new("CHANGE"),
    Column::non_empty("CPU"),
    Column::non_empty("MEMORY"),
    Column::new("OUTCOME"),
];

/// The order in which columns are truncated on a narrow terminal: CHANGE, WORKLOAD, CONTEXT.
const TRUNCATION_ORDER: [(usize, TruncateAt); 3] =
    [(4, TruncateAt::End), (2, TruncateAt::Middle), (0, TruncateAt::Middle)];

/// Maximum reasons listed individually.
const MAX_REASONS: usize = 20;

pub(crate) struct Summary {
    sink: Sink,
    terminal_width: usize,
    colored: bool,
    flags: ConnectionFlags,
}

impl Summary {
    pub(crate) fn new(sink: Sink, terminal_width: usize, colored: bool, flags: ConnectionFlags) -> Self {
        Self { sink, terminal_width, colored, flags }
    }

    fn text(&self, totals: &FleetTotals) -> String {
        if let Some(min_duration) = totals.planned_duration {
            let plan = PlanTable { items: &totals.items, min_duration, is_abridged: false, flags: &self.flags };
            return plan.text(self.terminal_width);
        }
        let mut table = Table::new(COLUMNS, false);
        let mut items = totals.items.iter().collect::<Vec<_>>();
        items.sort_by_key(|item| (!item.outcome.is_success(), item.member.context.as_deref()));
        let is_multi_context = items.iter().any(|item| item.member.context != items[0].member.context);
        for item in items {
            table.row(row(item, is_multi_context));
        }
        table.fit(self.terminal_width, &TRUNCATION_ORDER);
        let items_with_reason = totals.items.iter().filter(|item| !item.outcome.reason.is_empty());
        let mut text = format!("{table}\n");
        for item in items_with_reason.clone().take(MAX_REASONS) {
            let outcome = self.flags.for_member(item.member.context.as_deref()).add_to(&outcome_text(&item.outcome));
            let _ = writeln!(text, "{}: {outcome}", member_name(&item.member, is_multi_context));
        }
        let more = items_with_reason.count().saturating_sub(MAX_REASONS);
        if more > 0 {
            let _ = writeln!(text, "and {more} more: see -o json or `history` for all reasons");
        }
        for line in check_lines(&totals.items) {
            let _ = writeln!(text, "{}", text::wrap_hanging(&text::sanitize(&line), self.terminal_width));
        }
        let is_startup_untested =
            |item: &&FleetItem| item.outcome.is_success() && item.member.startup_warning.as_deref() == Some(NOT_TESTED);
        for warning in fleet_warnings(totals.items.iter().filter(is_startup_untested).map(|item| &item.member)) {
            let _ = writeln!(text, "Warning: {warning}");
        }
        text + &self.totals_line(totals) + "\n" + &next_commands(totals, &self.flags)
    }

    fn totals_line(&self, totals: &FleetTotals) -> String {
        let succeeded = totals.items.iter().filter(|item| item.outcome.is_success()).count();
        let workloads = text::plural(totals.items.len(), "workload");
        let (symbol, style) = match totals.exit {
            Exit::Done => (state_style::GOOD, TextStyle::Good),
            Exit::PartiallyDone | Exit::Paused => (state_style::WARNING, TextStyle::Attention),
            _ => (state_style::BAD, TextStyle::Bad),
        };
        let mut message = if succeeded == totals.items.len() {
            format!("{workloads} done")
        } else {
            format!("{succeeded} of {workloads} done")
        };
        let mut counts_by_outcome = Vec::<(&str, usize)>::new();
        for item in totals.items.iter().filter(|item| !item.outcome.is_success()) {
            match counts_by_outcome.iter_mut().find(|(outcome, _)| *outcome == item.outcome.outcome.label()) {
                Some((_, count)) => *count += 1,
                None => counts_by_outcome.push((item.outcome.outcome.label(), 1)),
            }
        }
        for (outcome, count) in counts_by_outcome {
            let _ = write!(message, ", {count} {outcome}");
        }
        message += &requests_delta_text(totals.requests_delta);
        Line::new().with(style, symbol).with(TextStyle::Strong, format!(" {message}")).render(usize::MAX, self.colored)
    }
}

/// The results of the metrics and startup checks, with the workloads that share them. A check that was neither made nor
/// impossible is omitted.
fn check_lines(items: &[FleetItem]) -> Vec<String> {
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
        gaps.chain(scope.remarks.iter().cloned()).map(move |text| (member, text))
    });
    let mut grouped = grouped_by_text(results.filter(|(_, line)| !unrequested.contains(line)));
    grouped.extend(grouped_by_text(limits));
    let more = grouped.len().saturating_sub(MAX_REASONS);
    grouped.truncate(MAX_REASONS);
    grouped.extend((more > 0).then(|| format!("and {more} more: see -o json or `status` for all checks")));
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

/// Suggested next commands.
fn next_commands(totals: &FleetTotals, flags: &ConnectionFlags) -> String {
    let first_with = |matches: OutcomeFilter| totals.items.iter().find(|item| matches(&item.outcome.outcome));
    let with_flags =
        |suggestion: Suggestion, item: &FleetItem| flags.for_member(item.member.context.as_deref()).show(suggestion);
    let mut text = String::new();
    let mut add = |label: &str, suggestion: &str| {
        let _ = writeln!(text, "{label:<19}  {suggestion}");
    };
    let follow_ups: [(OutcomeFilter, _, _); 3] = [
        (is_held, "to undo held runs", "rollback"),
        (needs_persistence, "to keep the values", "adopt"),
        (Outcome::awaits_approval, "to approve", "resume"),
    ];
    for (matches, label, default_verb) in follow_ups {
        let mut merged = Vec::<(&FleetItem, Suggestion)>::new();
        for item in totals.items.iter().filter(|item| matches(&item.outcome.outcome)) {
            if let Some(owner) = item.outcome.owner.as_ref().filter(|_| default_verb == "adopt") {
                add(label, &text::sanitize(&format!("set those of {} in {owner}", item.member.workload)));
                continue;
            }
            let next = item.outcome.next.clone().unwrap_or_else(|| command(default_verb, &item.member.workload));
            if !merged
                .iter_mut()
                .any(|(first, known)| first.member.context == item.member.context && known.merge(&next))
            {
                merged.push((item, next));
            }
        }
        for (item, suggestion) in merged {
            add(label, &with_flags(suggestion, item));
        }
    }
    if let Some(item) = first_with(is_explained_by_history) {
        add("to see why", &with_flags(command("history", &item.member.workload), item));
    }
    if first_with(needs_rerun).is_some() {
        let label = if first_with(Outcome::awaits_approval).is_some() { "for later waves" } else { "to resume" };
        add(label, "rerun the same command");
    }
    text
}

/// Abbreviates changes for the table: `cpu 200m→100m`. The container is named only if there are several.
fn abbreviate_changes(changes: &[String]) -> String {
    let abbreviate = |change: &String| {
        let shorten_key = |text: String, key: ResourceKey| text.replace(key.path(), change::key_label(key));
        ResourceKey::ALL.into_iter().fold(change.replace(" → ", "→"), shorten_key)
    };
    match changes {
        [one] => abbreviate(one).split_once(": ").map_or_else(|| abbreviate(one), |(_, values)| values.to_owned()),
        _ => changes.iter().map(abbreviate).collect::<Vec<_>>().join("; "),
    }
}

fn row(item: &FleetItem, is_multi_context: bool) -> [String; 8] {
    let member = &item.member;
    let or_dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    let [cpu, memory] = delta_cells(member.requests_delta);
    [
        or_dash(member.context.as_deref().filter(|_| is_multi_context).unwrap_or_default()),
        member.workload.namespace.clone(),
        member.workload.to_string(),
        member.pods.to_string(),
        or_dash(&abbreviate_changes(&member.changes)),
        cpu,
        memory,
        item.outcome.outcome.label().to_owned(),
    ]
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
