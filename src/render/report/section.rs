//! The view model of one run: ready-made text and rows for the report templates.

use jiff::Timestamp;

use super::chart::{Bar, Chart, bars, step_label};
use super::figures::{Figure, cost_change, key_label};
use super::usage_chart::UsagePlot;
use super::wording::{Advice, Format, baseline_text, format_minute, no_change_reason, status_badge, undo_advice};
use crate::core::analysis::usage::{UsageHistory, short_duration};
use crate::core::record::evidence::CheckResult;
use crate::core::record::journal::PodDisposition;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::status::followup::{Attention, CheckedCut, FollowUp, Held};
use crate::core::status::history::HistoryEntry;
use crate::core::status::report::RollbackOption;
use crate::core::status::report::{
    CurrentPod, PodRow, Report, ReportPods, ReportScope, ReportStatus, RunEffect, RunReport, TargetValue,
};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::followup;
use crate::render::rollout::checks;
use crate::render::rollout::shown_steps::ShownSteps;
use crate::render::rollout::wording::{outcome_label, preempted_summary};
use crate::render::term::text::{age, plural, sanitize};
use crate::render::usage::charts;
use crate::render::value_change::{Arrow, ValueChange};

pub(crate) struct Section {
    /// The index of the section, used in its HTML anchor.
    pub id: usize,
    pub name: String,
    /// `deployment`, or `deployment in shop` in a report of all namespaces.
    pub kind: String,
    /// `symbol`, `label` and the CSS `class` form the status badge.
    pub symbol: &'static str,
    pub label: &'static str,
    pub class: &'static str,
    pub outcome: String,
    /// The cause of the rollback, and what is wrong with the workload now.
    pub cause: Option<String>,
    pub pods: usize,
    pub figures: Vec<Figure>,
    /// The change in monthly cost, such as `41.25 EUR less`.
    pub cost_change: Option<String>,
    /// The cost change in millionths, used as the sort key.
    pub cost_sort_key: i64,
    /// Shown if there are no figures.
    pub no_change_reason: Option<String>,
    pub values: Vec<ValueRow>,
    pub needs_attention: bool,
    /// A sentence for each lowered value, with `--verify`.
    pub verdicts: Vec<String>,
    pub usage_plots: Vec<UsagePlot>,
    pub usage: Vec<UsageSection>,
    pub charts: Vec<Chart>,
    pub timeline: Vec<Bar>,
    /// The headers of the value columns in the pod table.
    pub value_columns: Vec<String>,
    pub pod_rows: Vec<PodTableRow>,
    /// What the run did not observe.
    pub gaps: Vec<String>,
    /// Whether new pods get the values, or how to resume an unfinished run.
    pub next_step: Option<Advice>,
    pub undo: Advice,
    /// The outcome says that the old values are back.
    pub is_undone: bool,
    /// The run's metadata as labels and values, such as who started it and when.
    pub metadata: Vec<(&'static str, String)>,
    pub other_runs: Vec<OtherRunRow>,
}

/// One target value of the run.
pub(crate) struct ValueRow {
    pub container: String,
    pub setting: &'static str,
    pub before: String,
    pub after: String,
}

/// A container's usage history before the run.
pub(crate) struct UsageSection {
    pub title: String,
    pub sentences: Vec<String>,
    /// Text charts.
    pub charts: String,
}

/// One row of the pod table.
pub(crate) struct PodTableRow {
    pub name: String,
    pub step: String,
    pub note: &'static str,
    /// Pairs of setting name and value.
    pub values: Vec<(String, String)>,
    pub restarts: String,
}

/// Another run of the same workload.
pub(crate) struct OtherRunRow {
    pub run: u32,
    pub started_at: String,
    pub label: &'static str,
    pub effect: String,
}

impl Section {
    pub(crate) fn new(
        id: usize,
        run_report: &RunReport,
        report: &Report,
        format: Format,
        flags: &ConnectionFlags,
    ) -> Self {
        let alarm = run_report.final_check.as_ref().and_then(FinalCheck::alarm);
        let alarm = alarm.map(|problem| format.quote(&problem.to_string()));
        // Any problem gets the "Needs attention" badge of an incomplete rollback.
        let status = if alarm.is_some() { ReportStatus::RollbackIncomplete } else { run_report.status };
        let is_lost = status == ReportStatus::Done && run_report.effect == RunEffect::Lost;
        let attention = run_report.follow_up.as_ref().and_then(followup::state);
        let mut values = run_report.follow_up.iter().flat_map(|follow_up| &follow_up.values);
        let is_accepted = values.any(|value| value.attention == Attention::Accepted);
        let (symbol, label, class) = match run_report.follow_up.as_ref().map(FollowUp::held) {
            _ if attention.is_some() => ("✖", attention.unwrap_or_default(), "bad"),
            _ if is_lost => ("!", "Values lost", "attention"),
            Some(_) if is_accepted && status == ReportStatus::Done => ("!", "Symptom accepted", "quiet"),
            Some(Held::Confirmed) if status == ReportStatus::Done => ("✔", Held::Confirmed.name(), "good"),
            Some(Held::Unconfirmed) if status == ReportStatus::Done => ("?", Held::Unconfirmed.name(), "quiet"),
            _ => status_badge(status),
        };
        let checked = run_report.follow_up.iter().flat_map(|follow_up| &follow_up.values);
        let needs_attention = run_report.needs_attention();
        let run = &run_report.history_entry.summary;
        let change = run_report.effect.change();
        Self {
            id,
            name: format.quote(&run_report.workload.name),
            kind: kind(run_report, report, format),
            symbol,
            label,
            class,
            outcome: format.outcome(run_report),
            cause: format.cause(run_report).into_iter().chain(alarm).reduce(|cause, alarm| format!("{cause}; {alarm}")),
            pods: change.map_or_else(|| run_report.history_entry.pods(), |change| change.pods),
            figures: change.map_or_default(|change| vec![Figure::cpu(change), Figure::memory(change)]),
            cost_change: change.and_then(|change| cost_change(report.prices.as_ref(), change)),
            cost_sort_key: change
                .and_then(|change| report.prices.as_ref()?.saved(change))
                .map_or(0, |saved| -saved.get_millionths()),
            no_change_reason: no_change_reason(&run_report.effect),
            values: value_rows(run_report, format),
            needs_attention,
            verdicts: checked.map(|value| verdict_text(value, format)).collect(),
            usage_plots: run_report.usage_charts.iter().filter_map(|chart| UsagePlot::of(chart, format)).collect(),
            usage: run.started.history.iter().map(usage_section).collect(),
            charts: run_report.series.iter().filter_map(|series| Chart::of(series, run_report, format)).collect(),
            timeline: bars(run_report),
            value_columns: value_columns(run_report, format),
            pod_rows: match &run_report.pods {
                ReportPods::Listed(rows) => rows.iter().map(|row| pod_row(row, run_report, format)).collect(),
                ReportPods::Counted(_) => Vec::new(),
            },
            gaps: run_report.gaps.iter().map(|gap| format.gap(gap, run_report)).collect(),
            next_step: if needs_attention { None } else { format.next_step(run_report, flags) },
            undo: undo_advice(run_report, flags),
            is_undone: matches!(run_report.undo, RollbackOption::Nothing) && !needs_attention,
            metadata: metadata(run_report, report.generated_at, format),
            other_runs: other_runs(run_report),
        }
    }

    /// The height of the timeline in pixels, at `BAR_HEIGHT` per step.
    pub(crate) fn timeline_height(&self) -> usize {
        self.timeline.len() * 40
    }
}

pub(super) fn verdict_text(value: &CheckedCut, format: Format) -> String {
    let cut = &value.cut;
    let key = cut.slot.key;
    let old = cut.old.map_or("none".to_owned(), |old| key.display(old));
    let change =
        format!("{} of {} from {old} to {}", key_label(key), format.quote(&cut.slot.container), key.display(cut.new));
    format!("{}: {} lowered the {change}; {}.", value.held().name(), cut.by, format.quote(&value.message()))
}

fn kind(run: &RunReport, report: &Report, format: Format) -> String {
    let kind = run.workload.kind.singular();
    match report.scope {
        ReportScope::AllNamespaces => format!("{kind} in {}", format.quote(&run.workload.namespace)),
        ReportScope::Workload | ReportScope::Namespace(_) => kind.to_owned(),
    }
}

fn value_rows(run: &RunReport, format: Format) -> Vec<ValueRow> {
    let value_row = |target: &TargetValue| {
        let after = match run.status {
            ReportStatus::RolledBack => format!("as before; {} was tried", target.key.display(target.value)),
            _ => target.key.display(target.value),
        };
        ValueRow {
            container: format.quote(&target.container),
            setting: key_label(target.key),
            before: baseline_text(target),
            after,
        }
    };
    run.targets.iter().map(value_row).collect()
}

fn usage_section(history: &UsageHistory) -> UsageSection {
    UsageSection {
        title: format!("{} in the {} before the run", sanitize(&history.container), short_duration(history.span)),
        sentences: history.findings().iter().map(|(_, message)| sanitize(message).into_owned()).collect(),
        charts: charts(history).join("\n"),
    }
}

fn value_columns(run: &RunReport, format: Format) -> Vec<String> {
    let has_several_containers = run.history_entry.summary.started.target.len() > 1;
    let label = |target: &TargetValue| {
        let container =
            if has_several_containers { format!("{}: ", format.quote(&target.container)) } else { String::new() };
        format!("{container}{}", key_label(target.key))
    };
    run.targets.iter().map(label).collect()
}

fn pod_row(row: &PodRow, run: &RunReport, format: Format) -> PodTableRow {
    let (step, note) = match row.disposition {
        PodDisposition::Selected { step } => (step_label(run, step), ""),
        PodDisposition::Superseded => ("–".to_owned(), "released by this run"),
        PodDisposition::Skipped => ("–".to_owned(), "skipped: not enough node capacity"),
        PodDisposition::Evicted => ("–".to_owned(), "evicted and replaced"),
        PodDisposition::Foreign => ("–".to_owned(), "excluded: changed by another client"),
    };
    let show = |index: usize, value: Option<u64>| {
        value.map_or_else(|| "none".to_owned(), |value| run.targets[index].key.display(value))
    };
    let before_and_after = |index: usize, old: Option<u64>| match &row.now {
        CurrentPod::Present { values, .. } if values[index] == old => format!("{}, as before", show(index, old)),
        CurrentPod::Present { values, .. } => {
            ValueChange::new(run.targets[index].key, [old], values[index]).long_amounts(Arrow::Unicode)
        }
        CurrentPod::Gone | CurrentPod::Unreadable => format!("{} before", show(index, old)),
    };
    let values = row.before.iter().enumerate().map(|(index, old)| before_and_after(index, *old));
    PodTableRow {
        name: format.quote(&row.name),
        step,
        note: if note.is_empty() && row.now == CurrentPod::Gone { "since deleted" } else { note },
        values: value_columns(run, format).into_iter().zip(values).collect(),
        restarts: match &row.now {
            CurrentPod::Present { restarts: 0, .. } => "none".to_owned(),
            CurrentPod::Present { restarts, .. } => restarts.to_string(),
            CurrentPod::Gone | CurrentPod::Unreadable => "unknown".to_owned(),
        },
    }
}

/// A run that has failed in one check has not finished the others, so those are left out.
fn checks_text(run: &RunReport, format: Format) -> String {
    let results = [run.checks.resize_applied, run.checks.readiness, run.checks.metrics, run.checks.startup];
    let has_failed = results.contains(&CheckResult::Failed) && !run.history_entry.summary.is_validated();

    let lines = checks::quoted_lines(run.checks, &run.check_scope, |text| format.quote(text));
    let shown = lines.into_iter().zip(results).filter(|(_, result)| !has_failed || *result != CheckResult::NotChecked);
    shown.map(|(line, _)| line).collect::<Vec<_>>().join(", ")
}

fn metadata(run_report: &RunReport, now: Timestamp, format: Format) -> Vec<(&'static str, String)> {
    let run = &run_report.history_entry.summary;
    let duration = age(run_report.history_entry.duration(now));
    let ended = run_report.history_entry.first_ended();
    let ended = ended.map_or_else(|| "not yet".to_owned(), |at| format!("{}, after {duration}", format_minute(at)));
    let mut metadata = vec![
        ("Workload", format.quote(&run_report.workload.to_string())),
        ("Run", format!("{}, revision {}", run.started.run, run.started.revision)),
        ("Started", format_minute(run.at)),
        ("Ended", ended),
        ("Checks", checks_text(run_report, format)),
        (if run_report.history_entry.undone_author().is_some() { "Undone by" } else { "By" }, format.quote(&run.by)),
    ];
    for takeover in &run.takeovers {
        metadata.push(("Taken over", format!("{}, {}", format.quote(&takeover.by), format_minute(takeover.at))));
    }
    let preempted = Some(&run.preempted).filter(|pods| !pods.is_empty());
    metadata.extend(preempted.map(|pods| ("Preemption", format.quote(&preempted_summary(pods)))));
    metadata.extend(run.started.reason.as_deref().map(|reason| ("Reason", format.quote(reason))));
    metadata.push(("Values from", format.quote(run.started.shown_origin())));
    if run.started.version != env!("CARGO_PKG_VERSION") {
        metadata.push(("Program", format!("kubectl-kapr {}", format.quote(&run.started.version))));
    }
    let planned_steps = ShownSteps::planned(run.started.policy.steps.shares(), run.started.eligible).count();
    let started_steps = run.nonempty_steps().count();
    if started_steps < planned_steps {
        metadata.push(("Steps", format!("{started_steps} of {planned_steps} started")));
    }
    metadata
}

fn other_runs(run: &RunReport) -> Vec<OtherRunRow> {
    let other_run_row = |(entry, effect): &(HistoryEntry, RunEffect)| OtherRunRow {
        run: entry.summary.started.run,
        started_at: format_minute(entry.summary.at),
        label: outcome_label(entry),
        effect: match effect {
            RunEffect::Changed(change) => {
                let [cpu, memory] = [Figure::cpu(change), Figure::memory(change)];
                format!(
                    "{}: CPU requests {}, memory requests {}",
                    plural(change.pods, "pod"),
                    cpu.difference,
                    memory.difference
                )
            }
            RunEffect::Unchanged | RunEffect::Lost | RunEffect::Unknown(_) => {
                no_change_reason(effect).unwrap_or_default()
            }
        },
    };
    run.other_runs.iter().map(other_run_row).collect()
}
