//! The tables of `status` that compare the pods with their run and their template.

use std::collections::{BTreeMap, BTreeSet};

use super::workload::StatusView;
use crate::core::model::pod::resize_errors::shorten_capacity_error;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::Run;
use crate::core::record::run::pod_state::PodState;
use crate::core::status::{Drift, PodStatus, Status};
use crate::render::rollout::state_style::{DisplayPriority, StateCounts, StateStyle};
use crate::render::rollout::wording;
use crate::render::term::page::Page;
use crate::render::term::table::{Column, Spare, Table};
use crate::render::term::text;

/// Maximum pod rows without `-o wide`.
const MAX_ROWS: usize = 40;
/// Maximum pod names in a message.
const MAX_NAMES: usize = 3;

const COLUMNS: &[Column] = &[
    Column::new("NAME"),
    Column::wide("NODE"),
    Column::new("STEP"),
    Column::new("STATE"),
    Column::new("TEMPLATE"),
    Column::non_empty("POLICY"),
    Column::new("SPEC"),
    Column::new("ALLOCATED"),
    Column::new("ACTUAL"),
    Column::new("AGE"),
    Column::wide("MESSAGE"),
];

/// The pod columns without drift. Used unless exactly one request or limit is shown, or the output is wide.
const SHORT_COLUMNS: &[Column] =
    &[Column::new("NAME"), Column::new("STEP"), Column::new("STATE"), Column::new("AGE"), Column::new("MESSAGE")];

/// The columns of the separate drift table that accompanies `SHORT_COLUMNS`.
const VALUE_COLUMNS: &[Column] = &[
    Column::new("CONTAINER"),
    Column::new("VALUE"),
    Column::new("TEMPLATE"),
    Column::non_empty("POLICY"),
    Column::new("SPEC"),
    Column::new("ALLOCATED"),
    Column::new("ACTUAL"),
    Column::new("PODS"),
];

/// Marks a value that a replacement pod would not have.
pub(super) const LOST_MARKER: char = '*';

/// How the pods differ from the template and from their specs.
pub(super) fn drift_tables(view: &StatusView<'_>, wide: bool, page: &mut Page) {
    let status = view.status;
    if status.pods.is_empty() {
        return;
    }
    let is_exception = |state| !matches!(state, PodState::Ready | PodState::Restored | PodState::Unhealthy);
    let has_exceptions = status.pods.iter().filter_map(PodStatus::state).any(is_exception);
    if (wide && !status.values.is_empty()) || status.record.active().is_some() || has_exceptions {
        run_table(view, wide, page);
    } else {
        values_table(status, page);
    }
    if !status.values.is_empty() {
        page.line("SPEC is what a pod asks for, ALLOCATED is reserved, and ACTUAL is in effect");
    }
    page.gap();
    page.fields("pod-level", &pod_level_lines(status));
}

/// Both amounts of each value of a validated run that someone has changed since.
pub(super) fn lost_amounts(status: &Status, run: &Run) -> Vec<String> {
    let is_lost = |problem: &Problem| matches!(problem, Problem::LacksValues { .. } | Problem::TemplateLacksValues);
    if !run.is_validated() || !status.final_check.problems().iter().any(is_lost) {
        return Vec::new();
    }

    let lines = status.values.iter().enumerate().filter_map(|(index, value @ (container, key))| {
        let target = run.started.target.get(container)?.get(*key)?;
        let drifts =
            status.pods.iter().filter(|pod| pod.view.is_some()).map(|pod| pod.drift[index]).collect::<Vec<_>>();
        let template = drifts.first()?.template;
        let others =
            drifts.iter().map(|drift| drift.spec).filter(|spec| *spec != Some(target)).collect::<BTreeSet<_>>();
        let is_overwritten = status.is_overwritten() && template != Some(target);

        let show = |amount: Option<u64>| amount.map_or("none".to_owned(), |amount| key.display(amount));
        let now = if others.iter().all(|spec| *spec == template) {
            format!("the template has {}", show(template))
        } else {
            format!("pods now have {}", others.iter().copied().map(show).collect::<Vec<_>>().join(" or "))
        };
        (is_overwritten || !others.is_empty())
            .then(|| format!("{}: the run set {}, and {now}", value_name(value), key.display(target)))
    });
    lines.collect()
}

/// Each pod's state in the run.
fn run_table(view: &StatusView<'_>, wide: bool, page: &mut Page) {
    let status = view.status;
    let (shown, hidden) = split_shown_and_hidden(&status.pods, wide);
    let values_inline = wide || status.values.len() == 1;
    if values_inline {
        page.field(
            "values",
            &match status.values.as_slice() {
                [] => "every pod has the values of the template".to_owned(),
                values => values.iter().map(value_name).collect::<Vec<_>>().join(", "),
            },
        );
        let mut table = Table::new(COLUMNS, wide);
        for pod in &shown {
            table.row(row(view, pod));
        }
        table.fit(page.line_width(), Spare { columns: &["AGE", "STEP"], prose: &[] });
        page.table(&table);
    } else {
        let mut table = Table::new(SHORT_COLUMNS, wide);
        for pod in &shown {
            let [name, _, step, state, _, _, _, _, _, age, message] = row(view, pod);
            table.row([name, step, state, age, message]);
        }
        table.fit(page.line_width(), Spare { columns: &[], prose: &["MESSAGE"] });
        page.table(&table);
    }
    if !hidden.is_empty() {
        page.line(&format!("{} {} more: {}; -o wide shows all", text::ELLIPSIS, hidden.len(), hidden_summary(&hidden)));
    }
    if !values_inline {
        page.gap();
        values_table(status, page);
    }
    page.gap();
    if !wide {
        messages(status, page);
    }
}

/// The distinct pod-level resources, with their pod counts.
fn pod_level_lines(status: &Status) -> Vec<String> {
    let mut counts = BTreeMap::<Resources, usize>::new();
    for pod in status.pods.iter().filter(|pod| !pod.pod_level.is_empty()) {
        *counts.entry(pod.pod_level).or_default() += 1;
    }
    let line = |(resources, pods): (Resources, usize)| {
        let values = resources.present().map(|(key, value)| format!("{key} {}", key.display(value)));
        format!("{}: {}", text::plural(pods, "pod"), values.collect::<Vec<_>>().join(", "))
    };
    counts.into_iter().map(line).collect()
}

fn value_name((container, key): &(String, ResourceKey)) -> String {
    format!("{} {key}", text::sanitize(container))
}

/// If not all pods fit, failing, waiting and in-flight ones come first.
fn split_shown_and_hidden(pods: &[PodStatus], wide: bool) -> (Vec<&PodStatus>, Vec<&PodStatus>) {
    if wide || pods.len() <= MAX_ROWS {
        return (pods.iter().collect(), Vec::new());
    }
    let priority = |pod: &&PodStatus| {
        pod.in_run
            .as_ref()
            .map_or(DisplayPriority::Queued, |event| StateStyle::of(event.state, event.restoring).priority)
    };
    let mut shown = pods.iter().collect::<Vec<_>>();
    shown.sort_by_key(priority);
    let hidden = shown.split_off(MAX_ROWS);
    (shown, hidden)
}

fn hidden_summary(pods: &[&PodStatus]) -> String {
    let counts = pods.iter().filter_map(|pod| pod.state()).collect::<StateCounts>();
    let outside = pods.iter().filter(|pod| pod.in_run.is_none()).count();
    let mut parts = vec![counts.summary()];
    if outside > 0 {
        parts.push(format!("{outside} not in the run"));
    }
    parts.retain(|part| !part.is_empty());
    parts.join(", ")
}

fn row(view: &StatusView<'_>, pod: &PodStatus) -> [String; 11] {
    let run = view.status.record.run.as_ref();
    let shares = run.map_or_default(|run| run.started.policy.steps.shares());
    let step = pod.in_run.as_ref().and_then(|event| shares.get(event.step)).map(ToString::to_string);
    let state = pod.in_run.as_ref().map(|event| StateStyle::of(event.state, event.restoring).label);
    let message = pod.in_run.as_ref().map(|event| &event.message).filter(|message| !message.is_empty());
    let values = view.status.values.iter().zip(&pod.drift).map(|((_, key), drift)| drift_cells(*key, drift));
    let values = values.collect::<Vec<_>>();
    let column = |index: usize| values.iter().map(|cells| &*cells[index]).collect::<Vec<_>>().join(",");
    let [template, policy, spec, allocated, actual] = std::array::from_fn(column);
    [
        pod.name.to_string(),
        pod.node.as_deref().unwrap_or_default().to_owned(),
        step.unwrap_or_else(|| "-".to_owned()),
        view.status.crash_reason(pod).or(state).unwrap_or("-").to_owned(),
        template,
        policy,
        spec,
        allocated,
        actual,
        pod.created_at.map_or_else(|| "-".to_owned(), |at| text::age_at(at, view.now)),
        message.map_or_else(|| "-".to_owned(), |message| shorten_capacity_error(message)),
    ]
}

/// The TEMPLATE, POLICY, SPEC, ALLOCATED and ACTUAL cells of one value.
fn drift_cells(key: ResourceKey, drift: &Drift) -> [String; 5] {
    let cell = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| key.display(value));
    let mut spec = cell(drift.spec);
    if drift.is_lost_when_replaced() {
        spec.push(LOST_MARKER);
    }
    [cell(drift.template), cell(drift.policy), spec, cell(drift.allocated), cell(drift.actual)]
}

/// For each request or limit, one row per group of pods with the same `Drift`.
fn values_table(status: &Status, page: &mut Page) {
    let mut table = Table::new(VALUE_COLUMNS, false);
    for (index, (container, key)) in status.values.iter().enumerate() {
        let mut counts = BTreeMap::<Drift, usize>::new();
        for pod in status.pods.iter().filter(|pod| pod.state() != Some(PodState::Gone)) {
            *counts.entry(pod.drift[index]).or_default() += 1;
        }
        for (drift, pods) in counts {
            let [template, policy, spec, allocated, actual] = drift_cells(*key, &drift);
            table.row([
                container.clone(),
                key.to_string(),
                template,
                policy,
                spec,
                allocated,
                actual,
                pods.to_string(),
            ]);
        }
    }
    table.fit(page.line_width(), Spare::default());
    if !table.is_empty() {
        page.table(&table);
    }
}

/// Each distinct kubelet or API server message, with its pods.
fn messages(status: &Status, page: &mut Page) {
    let mut groups = BTreeMap::<(&'static str, &str), Vec<&str>>::new();
    for pod in &status.pods {
        if let Some(event) = pod.in_run.as_ref().filter(|event| !event.message.is_empty()) {
            let label = StateStyle::of(event.state, event.restoring).label;
            groups.entry((label, &event.message)).or_default().push(&pod.name);
        }
    }
    for ((label, message), pods) in groups {
        let names = text::list(pods.iter().copied(), MAX_NAMES);
        page.field(label, &format!("{names}: {}", wording::pod_message(message)));
    }
}
