//! The view model of one run: ready-made text and rows for the report templates.

use jiff::Timestamp;

use super::chart::{Bar, Chart, bars, share};
use super::figures::{Figure, money, setting};
use super::wording::{Advice, LOST, ReportWording, before, minute, plain, reason, status_badge, undo};
use crate::core::evidence::recheck;
use crate::core::journal::PodDisposition;
use crate::core::report::{
    CurrentPod, PodRow, Report, ReportPods, ReportScope, ReportStatus, RunEffect, RunReport, TargetValue, UnknownEffect,
};
use crate::core::status::history::HistoryEntry;
use crate::core::usage::{UsageHistory, short_duration};
use crate::render::rollout::{checks, wording};
use crate::render::term::text::{age, plural, sanitize};
use crate::render::usage::charts;

pub struct Section {
    pub id: usize,
    pub name: String,
    /// `deployment`, with its namespace where there are several.
    pub place: String,
    pub symbol: &'static str,
    pub word: &'static str,
    pub class: &'static str,
    pub outcome: String,
    pub cause: Option<String>,
    pub pods: usize,
    pub figures: Vec<Figure>,
    pub money: Option<String>,
    /// The cost change in millionths, used as the sort key.
    pub paid: i64,
    /// Why there are no figures.
    pub unknown: Option<String>,
    pub values: Vec<ValueRow>,
    pub past: Vec<UsageSection>,
    pub charts: Vec<Chart>,
    pub bars: Vec<Bar>,
    pub settings: Vec<String>,
    pub rows: Vec<Row>,
    pub gaps: Vec<String>,
    pub lasting: Option<Advice>,
    pub undo: Advice,
    pub facts: Vec<(&'static str, String)>,
    pub others: Vec<OtherRunRow>,
}

/// One target value of the run.
pub struct ValueRow {
    pub container: String,
    pub setting: &'static str,
    pub before: String,
    pub after: String,
}

/// A container's usage history before the run.
pub struct UsageSection {
    pub title: String,
    pub sentences: Vec<String>,
    /// Text charts.
    pub picture: String,
}

/// A pod.
pub struct Row {
    pub name: String,
    pub step: String,
    pub note: &'static str,
    /// Pairs of setting name and value.
    pub values: Vec<(String, String)>,
    pub restarts: String,
}

/// Another run of the same workload.
pub struct OtherRunRow {
    pub run: u32,
    pub began: String,
    pub word: &'static str,
    pub effect: String,
}

impl Section {
    pub fn new(id: usize, run_report: &RunReport, report: &Report, words: ReportWording) -> Self {
        let crashes = recheck::describe(&run_report.unhealthy).map(|crashes| (words.quote)(&crashes));
        let shown = if crashes.is_some() { ReportStatus::RollbackIncomplete } else { run_report.status };
        let (symbol, word) = status_badge(shown);
        let run = &run_report.history_entry.summary;
        let change = run_report.effect.change();
        Self {
            id,
            name: (words.quote)(&run_report.workload.name),
            place: place(run_report, report, words),
            symbol,
            word,
            class: class(shown),
            outcome: words.outcome(run_report),
            cause: words.cause(run_report).or(crashes),
            pods: change.map_or_else(|| run_report.history_entry.pods(), |change| change.pods),
            figures: change.map(|change| vec![Figure::cpu(change), Figure::memory(change)]).unwrap_or_default(),
            money: change.and_then(|change| money(report.prices.as_ref(), change)),
            paid: change
                .and_then(|change| report.prices.as_ref()?.saved(change))
                .map_or(0, |saved| -saved.get_millionths()),
            unknown: unknown(&run_report.effect),
            values: values(run_report, words),
            past: run.started.history.iter().map(past).collect(),
            charts: run_report.signals.iter().filter_map(|signal| Chart::of(signal, run_report, words)).collect(),
            bars: bars(run_report),
            settings: settings(run_report, words),
            rows: match &run_report.pods {
                ReportPods::Listed(rows) => rows.iter().map(|row| pod(row, run_report, words)).collect(),
                ReportPods::Counted(_) => Vec::new(),
            },
            gaps: run_report.gaps.iter().map(|gap| words.gap(gap, run_report)).collect(),
            lasting: words.lasting(&run_report.new_pods).or_else(|| resume(run_report)),
            undo: undo(&run_report.undo),
            facts: facts(run_report, report.generated_at, words),
            others: others(run_report),
        }
        .with_steps_of(run.started.policy.steps.shares().len())
    }

    /// Adds the total number of steps if not all were started.
    fn with_steps_of(mut self, all: usize) -> Self {
        if self.bars.len() < all {
            self.facts.push(("Steps", format!("{} of {all} started", self.bars.len())));
        }
        self
    }

    pub fn chart_height(&self) -> usize {
        self.bars.len() * 40
    }
}

const fn class(status: ReportStatus) -> &'static str {
    match status {
        ReportStatus::Done => "good",
        ReportStatus::RollbackIncomplete => "bad",
        ReportStatus::Stopped | ReportStatus::InProgress | ReportStatus::RolledBack => "attention",
        ReportStatus::Aborted | ReportStatus::Superseded => "quiet",
    }
}

fn place(run: &RunReport, report: &Report, words: ReportWording) -> String {
    let kind = run.workload.kind.singular();
    match report.scope {
        ReportScope::AllNamespaces => format!("{kind} in {}", (words.quote)(&run.workload.namespace)),
        ReportScope::Workload | ReportScope::Namespace(_) => kind.to_owned(),
    }
}

fn resume(run: &RunReport) -> Option<Advice> {
    let command = run.resume.as_deref()?;
    Some(("To resume the run:".to_owned(), Some(plain(command))))
}

/// The text shown in place of totals.
fn unknown(effect: &RunEffect) -> Option<String> {
    match effect {
        RunEffect::Changed(_) => None,
        RunEffect::Unchanged => Some("unchanged".to_owned()),
        RunEffect::Lost => Some(LOST.to_owned()),
        RunEffect::Unknown(why) => Some(reason(*why)),
    }
}

fn values(run: &RunReport, words: ReportWording) -> Vec<ValueRow> {
    let one = |target: &TargetValue| {
        let after = match run.status {
            ReportStatus::RolledBack => format!("as before; {} was tried", target.key.display(target.value)),
            _ => target.key.display(target.value),
        };
        ValueRow {
            container: (words.quote)(&target.container),
            setting: setting(target.key),
            before: before(target),
            after,
        }
    };
    run.targets.iter().map(one).collect()
}

fn past(found: &UsageHistory) -> UsageSection {
    UsageSection {
        title: format!("{} in the {} before the run", sanitize(&found.container), short_duration(found.span)),
        sentences: found.findings().iter().map(|(_, message)| sanitize(message).into_owned()).collect(),
        picture: charts(found).join("\n"),
    }
}

fn settings(run: &RunReport, words: ReportWording) -> Vec<String> {
    let several = run.history_entry.summary.started.target.len() > 1;
    let one = |target: &TargetValue| {
        let container = if several { format!("{}: ", (words.quote)(&target.container)) } else { String::new() };
        format!("{container}{}", setting(target.key))
    };
    run.targets.iter().map(one).collect()
}

fn pod(row: &PodRow, run: &RunReport, words: ReportWording) -> Row {
    let (step, left) = match row.disposition {
        PodDisposition::Selected { step } => (share(run, step), ""),
        PodDisposition::Superseded => ("–".to_owned(), "released by this run"),
        PodDisposition::Skipped => ("–".to_owned(), "skipped: not enough node capacity"),
        PodDisposition::Evicted => ("–".to_owned(), "evicted and replaced"),
        PodDisposition::Foreign => ("–".to_owned(), "excluded: changed by another client"),
    };
    let show = |at: usize, value: Option<u64>| {
        value.map_or_else(|| "none".to_owned(), |value| run.targets[at].key.display(value))
    };
    let both = |at: usize, old: Option<u64>| match &row.now {
        CurrentPod::Present { values, .. } if values[at] == old => format!("{}, as before", show(at, old)),
        CurrentPod::Present { values, .. } => format!("{} → {}", show(at, old), show(at, values[at])),
        CurrentPod::Gone | CurrentPod::Unreadable => format!("{} before", show(at, old)),
    };
    let values = row.before.iter().enumerate().map(|(at, old)| both(at, *old));
    Row {
        name: (words.quote)(&row.name),
        step,
        note: if left.is_empty() && row.now == CurrentPod::Gone { "since deleted" } else { left },
        values: settings(run, words).into_iter().zip(values).collect(),
        restarts: match &row.now {
            CurrentPod::Present { restarts: 0, .. } => "none".to_owned(),
            CurrentPod::Present { restarts, .. } => restarts.to_string(),
            CurrentPod::Gone | CurrentPod::Unreadable => "unknown".to_owned(),
        },
    }
}

fn facts(run_report: &RunReport, now: Timestamp, words: ReportWording) -> Vec<(&'static str, String)> {
    let run = &run_report.history_entry.summary;
    let took = age(run_report.history_entry.duration(now));
    let ended = run_report
        .history_entry
        .first_ended()
        .map_or_else(|| "not yet".to_owned(), |at| format!("{}, after {took}", minute(at)));
    let mut facts = vec![
        ("Workload", (words.quote)(&run_report.workload.to_string())),
        ("Run", format!("{}, revision {}", run.started.run, run.started.revision)),
        ("Started", minute(run.at)),
        ("Ended", ended),
        ("Checks", checks::lines(run_report.checks).join(", ")),
        ("By", (words.quote)(&run.by)),
    ];
    facts.extend(
        run.takeovers.iter().map(|next| ("Taken over", format!("{}, {}", (words.quote)(&next.by), minute(next.at)))),
    );
    let preempted = Some(&run.preempted).filter(|pods| !pods.is_empty());
    facts.extend(preempted.map(|pods| ("Preemption", (words.quote)(&wording::preempted_summary(pods)))));
    facts.extend(run.started.reason.as_deref().map(|reason| ("Reason", (words.quote)(reason))));
    facts.push(("Values from", (words.quote)(&run.started.origin)));
    facts.push(("Program", format!("kubectl-kapr {}", (words.quote)(&run.started.version))));
    facts
}

fn others(run: &RunReport) -> Vec<OtherRunRow> {
    let one = |(entry, effect): &(HistoryEntry, RunEffect)| OtherRunRow {
        run: entry.summary.started.run,
        began: minute(entry.summary.at),
        word: wording::outcome_label(entry),
        effect: match effect {
            RunEffect::Changed(change) => {
                let [cpu, memory] = [Figure::cpu(change), Figure::memory(change)];
                format!("{}: CPU {}, memory {}", plural(change.pods, "pod"), cpu.difference, memory.difference)
            }
            RunEffect::Unchanged | RunEffect::Lost | RunEffect::Unknown(UnknownEffect::Superseded { .. }) => {
                unknown(effect).unwrap_or_default()
            }
            RunEffect::Unknown(why) => reason(*why),
        },
    };
    run.other_runs.iter().map(one).collect()
}
