//! The table of a fleet's plan and result. It takes more lines, and never drops a value.

use super::delta_cells;
use crate::core::record::evidence::CheckResult;
use crate::core::record::evidence::cuts::CutEvidence;
use crate::core::rollout::fleet::{FleetItem, FleetMember};
use crate::core::rollout::outcome::Outcome;
use crate::render::term::table::{Column, DETAIL_INDENT, Spare, Table};
use crate::render::term::text;

const COLUMNS: &[Column] = &[
    Column::non_empty("CONTEXT"),
    Column::non_empty("NAMESPACE"),
    Column::new("WORKLOAD"),
    Column::new("PODS"),
    Column::non_empty("CHANGE"),
    Column::non_empty("CPU"),
    Column::non_empty("MEMORY"),
    Column::non_empty("CHECKS"),
    Column::new("OUTCOME"),
];

const CHANGE: usize = 4;

/// A narrower terminal shows the values at the expense of each workload's sums and of a common namespace.
const MIN_WIDTH_FOR_SUMS: usize = 120;

/// Values that do not fit continue on the next lines, in their column or, if that is too narrow, below the row.
pub(super) fn table(items: &[&FleetItem], columns: usize) -> String {
    let differs = |field: fn(&FleetMember) -> Option<&String>| {
        items.iter().any(|item| field(&item.member) != field(&items[0].member))
    };
    let has_room = columns >= MIN_WIDTH_FOR_SUMS;
    let shown = (
        differs(|member| member.context.as_ref()),
        has_room || differs(|member| Some(&member.workload.namespace)),
        has_room,
    );
    let changes = items.iter().map(|item| &item.member.short_changes).collect::<Vec<_>>();
    let mut table = Table::new(COLUMNS, false);
    for item in items {
        table.row(row(item, "-".to_owned(), shown));
    }
    let room = columns.saturating_sub(table.width_without(CHANGE));
    if changes.iter().copied().flatten().any(|change| text::width(change) > room) {
        table.fit(columns, Spare { columns: &["MEMORY", "CPU", "PODS"], prose: &[] });
        return table
            .with_details(changes.iter().map(|own| text::pack(own, columns.saturating_sub(DETAIL_INDENT.len()))));
    }
    let mut table = Table::new(COLUMNS, false);
    for (item, own) in items.iter().zip(&changes) {
        let mut lines = text::pack(own, room).into_iter();
        table.row(row(item, lines.next().unwrap_or_else(|| "-".to_owned()), shown));
        for line in lines {
            table.row::<9>(std::array::from_fn(|index| if index == CHANGE { line.clone() } else { " ".to_owned() }));
        }
    }
    table.to_string()
}

/// What judges a planned change, or has judged one that stands.
fn checks(FleetItem { member, outcome }: &FleetItem) -> &'static str {
    let (metrics, startup) = match outcome.checks.as_deref() {
        None if outcome.outcome == Outcome::Planned => (member.is_judged_by_metrics, member.checks.startup),
        Some((checks, scope)) if super::keeps_values(outcome) => {
            (CutEvidence::of(*checks, scope, member.is_single).has_metrics(), checks.startup == CheckResult::Passed)
        }
        _ => return "",
    };
    match (metrics, startup) {
        (true, true) => "metrics,startup",
        (true, false) => "metrics",
        (false, true) => "startup",
        (false, false) => "readiness-only",
    }
}

fn row(item: &FleetItem, change: String, (context, namespace, sums): (bool, bool, bool)) -> [String; 9] {
    let member = &item.member;
    let cell = |text: &str, is_shown: bool| if is_shown && !text.is_empty() { text.to_owned() } else { "-".to_owned() };
    let [cpu, memory] = delta_cells(member.requests_delta);
    [
        cell(member.context.as_deref().unwrap_or_default(), context),
        cell(&member.workload.namespace, namespace),
        member.workload.to_string(),
        cell(&member.pods.to_string(), member.pods > 0),
        change,
        cell(&cpu, sums),
        cell(&memory, sums),
        cell(checks(item), !member.restores),
        item.outcome.outcome.text().to_owned(),
    ]
}
