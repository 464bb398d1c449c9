//! The table of recommended values. In a narrow terminal, it drops the totals, or lists the values below each row.

use super::{KEYS, RecommendView, change, marker};
use crate::core::analysis::usage::short_duration;
use crate::core::recommend::WorkloadRecommendation;
use crate::render::fleet::delta_cells;
use crate::render::term::table::{Column, DETAIL_INDENT, Spare, Table};
use crate::render::term::text;

const fn columns(total_cpu: Column, total_memory: Column) -> [Column; 11] {
    [
        Column::non_empty("NAMESPACE"),
        Column::new("WORKLOAD"),
        Column::non_empty("CONTAINER"),
        Column::wide("PODS"),
        Column::wide("DATA"),
        Column::non_empty("CPU-REQUEST"),
        Column::non_empty("CPU-LIMIT"),
        Column::non_empty("MEM-REQUEST"),
        Column::non_empty("MEM-LIMIT"),
        total_cpu,
        total_memory,
    ]
}

/// Enough for the longest value with its label.
const MIN_VALUE_WIDTH: usize = 32;

const WITH_TOTALS: &[Column] = &columns(Column::new("TOTAL-CPU"), Column::new("TOTAL-MEM"));
const WITHOUT_TOTALS: &[Column] = &columns(Column::wide("TOTAL-CPU"), Column::wide("TOTAL-MEM"));

#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Full,
    NoTotals,
    /// A row for each workload, without its values.
    OnlyTotals,
}

/// Empty if nothing is to change.
pub(crate) fn table(view: &RecommendView, wide: bool, line_width: usize) -> String {
    for detail in [Detail::Full, Detail::NoTotals] {
        let table = build(view, wide, detail);
        if table.is_empty() {
            return String::new();
        }
        if wide || table.width() <= line_width {
            return table.to_string();
        }
    }
    let mut table = build(view, wide, Detail::OnlyTotals);
    table.fit(line_width, Spare::default());
    let values = |workload: &WorkloadRecommendation| {
        let lines = workload.containers.iter().flat_map(|container| {
            let value = |key| Some(change(container, key)?.short() + marker(workload, container, key));
            let prefix = if workload.containers.len() > 1 { format!("{}: ", container.name) } else { String::new() };
            let room = line_width.saturating_sub(DETAIL_INDENT.len() + text::width(&prefix)).max(MIN_VALUE_WIDTH);
            let lines = text::pack(&KEYS.into_iter().filter_map(value).collect::<Vec<_>>(), room);
            lines.into_iter().map(move |line| format!("{prefix}{line}"))
        });
        lines.collect::<Vec<_>>()
    };
    table.with_details(view.workloads.iter().map(values).filter(|lines| !lines.is_empty()))
}

fn build(view: &RecommendView, wide: bool, detail: Detail) -> Table {
    let mut table = Table::new(if detail == Detail::NoTotals { WITHOUT_TOTALS } else { WITH_TOTALS }, wide);
    let shown_if = |is_shown: bool, text: &str| if is_shown { text.to_owned() } else { "-".to_owned() };
    let has_values = detail != Detail::OnlyTotals;
    let shows_containers = has_values && (wide || view.workloads.iter().any(|workload| workload.containers.len() > 1));
    for workload in &view.workloads {
        // The total of the whole workload goes into its first row only; `take` leaves zero for the others.
        let mut delta = workload.requests_delta.plus(workload.not_resizable_delta);
        let changed = workload.containers.iter().filter(|container| !container.changes().is_empty());
        for container in changed.take(if has_values { usize::MAX } else { 1 }) {
            let [cpu_request, cpu_limit, memory_request, memory_limit] = KEYS.map(|key| {
                let value = change(container, key).filter(|_| has_values);
                value.map_or_else(|| "-".to_owned(), |value| value.short_amounts() + marker(workload, container, key))
            });
            let [cpu, memory] = delta_cells(std::mem::take(&mut delta));
            table.row([
                shown_if(view.shows_namespaces(), &workload.workload.namespace),
                workload.workload.to_string(),
                shown_if(shows_containers, &container.name),
                workload.pods.to_string(),
                short_duration(container.usage.covered).replace(' ', ""),
                cpu_request,
                cpu_limit,
                memory_request,
                memory_limit,
                cpu,
                memory,
            ]);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rstest::rstest;

    use super::*;
    use crate::core::analysis::usage::UsageSummary;
    use crate::core::recommend::{Candidate, ContainerRecommendation, Totals, WorkloadRecommendation};
    use crate::core::testing::{self, parse_resources};
    use crate::render::connection_flags::ConnectionFlags;

    #[rstest]
    #[case::wide_terminal(200, "1500m→120m")]
    #[case::narrow_terminal(80, "→120m")]
    fn rows_with_sidecars_fit_the_terminal(#[case] line_width: usize, #[case] want: &str) {
        let container = |name: &str| ContainerRecommendation {
            name: name.to_owned(),
            usage: UsageSummary::default(),
            current: parse_resources("requests.cpu=1500m,requests.memory=1500Mi,limits.cpu=1500m,limits.memory=1500Mi"),
            recommended: parse_resources(
                "requests.cpu=120m,requests.memory=1280Mi,limits.cpu=1250m,limits.memory=1280Mi",
            ),
            not_resizable: None,
            unrounded: parse_resources(""),
            reasons: std::collections::BTreeMap::new(),
            risks: Vec::new(),
            bases: std::collections::BTreeMap::new(),
            overcommit: None,
        };
        let mut workload = WorkloadRecommendation::new(&Candidate::new(testing::workload(""), Vec::new()), None);
        "payments-reconciliation-worker".clone_into(&mut workload.workload.name);
        workload.containers = vec![container("app"), container("cloud-sql-auth-proxy")];
        let view = RecommendView {
            arguments: String::new(),
            sizing_flags: String::new(),
            is_partial: false,
            prometheus_flags: String::new(),
            flags: ConnectionFlags::default(),
            span: Duration::ZERO,
            until: jiff::Timestamp::UNIX_EPOCH,
            workloads: vec![workload],
            totals: Totals::default(),
            nodes: None,
            pools: None,
            notes: Vec::new(),
            prices: None,
            usage_histories: Vec::new(),
            all_namespaces: true,
            has_names: false,
            has_prometheus_flags: false,
        };
        let table = table(&view, false, line_width);
        assert!(table.contains(want) && table.lines().all(|line| text::width(line) <= line_width), "{table}");
    }
}
