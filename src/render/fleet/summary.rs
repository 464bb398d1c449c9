//! The fleet summary: a row per workload with failures last, and the totals.

use std::fmt::Write as _;
use std::io;

use jiff::Timestamp;

use super::decreases::{further_gaps, unmeasured_lines};
use super::next_commands::{labeled, next_commands, partial_merge};
use super::table::table;
use super::{PlanTable, keeps_values, member_name, outcome_text, requests_delta_text};
use crate::core::base::exit::Exit;
use crate::core::base::name_list::name_list;
use crate::core::preflight::startup::{NOT_TESTED, StartupWarning};
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::rollout::fleet::{FleetEvent, FleetItem, FleetTotals};
use crate::core::rollout::outcome::Outcome;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::caveats::{Caveats, ONE_REPLICA};
use crate::render::rollout::checks::{self, about_members, single_replicas};
use crate::render::rollout::state_style;
use crate::render::term::diagnostic::{Diagnostic, Said};
use crate::render::term::sink::Sink;
use crate::render::term::style::{Line, TextStyle, wrap_lines};
use crate::render::term::text;
use crate::render::{Reporter, decreases};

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
            + &self.other_decreases(totals)
            + &self.drop_unmeasured(totals).unwrap_or_default()
            + &partial_merge(totals, &self.flags).unwrap_or_else(|| next_commands(totals, &self.flags))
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
        let (symbol, style) = match totals.exit {
            Exit::Done => (state_style::GOOD, TextStyle::Good),
            Exit::PartiallyDone | Exit::Paused => (state_style::WARNING, TextStyle::Attention),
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
