//! The balance as text, Markdown and JSON.

use serde_json::{Value, json};

use super::rules::{name, next_step};
use super::{RecommendView, flags};
use crate::core::analysis::decimal::Decimal;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ResourceKey;
use crate::core::recommend::{Balance, Capacity, Holding};
use crate::core::status::report::RequestsChange;
use crate::render::pull_request::{Section, code, prose};
use crate::render::term::table::{Column, DETAIL_INDENT, Table};
use crate::render::term::text::{self, plural};

/// The balance fits this width even in a pipe or a log.
pub(super) const SCREEN_COLUMNS: usize = 80;

/// How many of a rule's workloads Markdown and `-o wide` name.
const LARGEST: usize = 5;

const SUMS: &[Column] = &[
    Column::new("BALANCE"),
    Column::new("RESERVED"),
    Column::new("USED"),
    Column::new("MARGIN"),
    Column::new("FREED"),
    Column::new("HELD"),
    Column::new("NOT-EXAMINED"),
    Column::non_empty("RAISED"),
];

const RULES: &[Column] = &[
    Column::new("HELD-BY"),
    Column::new("CPU"),
    Column::new("MEMORY"),
    Column::non_empty("COST"),
    Column::new("LARGEST"),
];

const NAMESPACES: &[Column] = &[
    Column::new("NAMESPACE"),
    Column::new("CPU"),
    Column::new("CPU-FREED"),
    Column::new("CPU-HELD"),
    Column::new("MEMORY"),
    Column::new("MEM-FREED"),
    Column::new("MEM-HELD"),
];

fn amount(key: ResourceKey, capacity: Capacity) -> String {
    match capacity.get(key) {
        0 => "-".to_owned(),
        amount => key.display(amount),
    }
}

fn cpu(capacity: Capacity) -> String {
    amount(ResourceKey::RequestsCpu, capacity)
}

fn memory(capacity: Capacity) -> String {
    amount(ResourceKey::RequestsMemory, capacity)
}

/// For a month.
fn cost(view: &RecommendView, capacity: Capacity) -> Option<Decimal> {
    let removal =
        RequestsChange { before: capacity.into(), after: Capacity::default().into(), ..RequestsChange::default() };
    view.prices.as_ref()?.saved(&removal)
}

fn cost_cell(view: &RecommendView, capacity: Capacity) -> String {
    match cost(view, capacity) {
        Some(cost) if cost != Decimal::ZERO => format!("{cost:.2}"),
        _ => "-".to_owned(),
    }
}

fn sum_rows(view: &RecommendView) -> Vec<[String; 8]> {
    let balance = &view.totals.balance;
    let row = |label: &str, cell: &dyn Fn(Capacity) -> String| {
        [
            label.to_owned(),
            cell(balance.reserved),
            cell(balance.used),
            cell(balance.margin),
            cell(balance.freed),
            cell(balance.total_held()),
            cell(balance.not_examined),
            cell(balance.raised),
        ]
    };
    let mut rows = vec![row("CPU", &cpu), row("memory", &memory)];
    if view.prices.is_some() {
        rows.push(row("cost", &|capacity| cost_cell(view, capacity)));
    }
    rows
}

/// Empty without `--all-namespaces`.
fn namespace_rows(view: &RecommendView) -> Vec<[String; 7]> {
    if !view.all_namespaces {
        return Vec::new();
    }
    let row = |(name, balance): (&String, &Balance)| {
        let Balance { reserved, freed, .. } = *balance;
        let held = balance.total_held();
        [name.clone(), cpu(reserved), cpu(freed), cpu(held), memory(reserved), memory(freed), memory(held)]
    };
    view.totals.namespaces.iter().map(row).collect()
}

fn table<const N: usize>(columns: &'static [Column], rows: impl IntoIterator<Item = [String; N]>) -> Table {
    let mut table = Table::new(columns, false);
    for row in rows {
        table.row(row);
    }
    table
}

pub(super) fn namespaces(view: &RecommendView) -> Option<Table> {
    Some(table(NAMESPACES, namespace_rows(view))).filter(|table| !table.is_empty())
}

/// The sums and the rules. To stay within `max_lines`, the smallest rules share a row.
pub(super) fn text(view: &RecommendView, max_lines: Option<usize>) -> String {
    if view.totals.balance.reserved.is_zero() {
        return String::new();
    }
    let sums = table(SUMS, sum_rows(view)).to_string();
    let holdings = Holding::all(&view.workloads);
    if holdings.is_empty() {
        return sums;
    }
    // A blank line and the header come first, and then each rule takes two lines.
    let rows = max_lines.map_or(usize::MAX, |lines| lines.saturating_sub(sums.lines().count() + 2) / 2).max(2);
    let (shown, folded) = holdings.split_at(if holdings.len() > rows { rows - 1 } else { holdings.len() });
    let row = |label: String, held| [label, cpu(held), memory(held), cost_cell(view, held), "-".to_owned()];
    let mut rows = shown.iter().map(|one| row(name(one.rule).to_owned(), one.amount)).collect::<Vec<_>>();
    let mut steps = shown.iter().map(|holding| next_step(view, holding)).collect::<Vec<_>>();
    if !folded.is_empty() {
        rows.push(row(plural(folded.len(), "other rule"), folded.iter().map(|holding| holding.amount).sum()));
        let names = folded.iter().map(|holding| name(holding.rule).to_owned()).collect::<Vec<_>>();
        let lead = "-o wide shows them: ";
        steps.push(format!("{lead}{}", fitted(&names, SCREEN_COLUMNS - DETAIL_INDENT.len() - lead.len())));
    }
    let room = SCREEN_COLUMNS.saturating_sub(table(RULES, rows.clone()).width_without(RULES.len() - 1));
    for ([.., largest], holding) in rows.iter_mut().zip(shown) {
        let workloads = holding.workloads.iter().map(|held| held.workload);
        *largest = if max_lines.is_some() {
            let names = workloads.map(|one| view.short_name(one));
            fitted(&names.collect::<Vec<_>>(), room)
        } else {
            name_list(workloads.map(|one| view.workload_name(one)), LARGEST)
        };
    }
    format!("{sums}\n{}", table(RULES, rows).with_details(steps.into_iter().map(|step| vec![step])))
}

/// As many of the names as fit, and the number of the others: `web, api +3`.
pub(super) fn fitted(names: &[String], room: usize) -> String {
    let rest = |shown: usize| if shown < names.len() { format!(" +{}", names.len() - shown) } else { String::new() };
    let mut lists = (1..=names.len().min(LARGEST)).rev().map(|shown| names[..shown].join(", ") + &rest(shown));
    lists.find(|list| text::width(list) <= room).unwrap_or_else(|| {
        let first = names.first().map_or("", String::as_str);
        text::truncate_middle(first, room.saturating_sub(rest(1).len())).into_owned() + &rest(1)
    })
}

pub(super) fn markdown(view: &RecommendView) -> [Section; 3] {
    let columns = &["Namespace", "CPU", "CPU freed", "CPU held", "Memory", "Memory freed", "Memory held"];
    let mut namespaces = Section::table("Namespaces", columns);
    for mut row in namespace_rows(view) {
        row[0] = code(&row[0]);
        namespaces.row(&row.each_ref().map(String::as_str));
    }
    let columns = &["", "Reserved", "Used", "Margin", "Freed", "Held", "Not examined", "Raised"];
    let mut sums = Section::table("Balance", columns);
    for row in sum_rows(view) {
        sums.row(&row.each_ref().map(String::as_str));
    }
    let mut rules = Section::table("Held", &["By", "CPU", "Memory", "Cost of requests", "Largest", "Next step"]);
    for holding in Holding::all(&view.workloads) {
        let largest = holding.workloads.iter().map(|held| code(&view.workload_name(held.workload)));
        rules.row(&[
            &prose(name(holding.rule)),
            &cpu(holding.amount),
            &memory(holding.amount),
            &cost_cell(view, holding.amount),
            &name_list(largest, LARGEST),
            &prose(&next_step(view, &holding)),
        ]);
    }
    [namespaces, sums, rules]
}

fn capacity_json(view: &RecommendView, capacity: Capacity) -> Value {
    json!({"millicores": capacity.millicores, "bytes": capacity.bytes, "costEachMonth": cost(view, capacity)})
}

pub(super) fn sums_json(view: &RecommendView, balance: &Balance) -> Value {
    json!({
        "reserved": capacity_json(view, balance.reserved),
        "used": capacity_json(view, balance.used),
        "margin": capacity_json(view, balance.margin),
        "freed": capacity_json(view, balance.freed),
        "held": capacity_json(view, balance.total_held()),
        "notExamined": capacity_json(view, balance.not_examined),
        "raised": capacity_json(view, balance.raised),
    })
}

pub(super) fn json(view: &RecommendView) -> Value {
    let rule_json = |holding: &Holding<'_>| {
        let workloads = holding.workloads.iter();
        let workloads =
            workloads.map(|one| json!({"workload": one.workload.workload, "held": capacity_json(view, one.amount)}));
        json!({
            "rule": holding.rule,
            "held": capacity_json(view, holding.amount),
            "workloads": workloads.collect::<Vec<_>>(),
            "nextStep": next_step(view, holding),
            "commands": flags::commands(view, holding),
        })
    };
    let namespaces = view.totals.namespaces.iter();
    let mut document = sums_json(view, &view.totals.balance);
    document["rules"] = Holding::all(&view.workloads).iter().map(rule_json).collect();
    document["namespaces"] = namespaces.map(|(name, balance)| (name.clone(), sums_json(view, balance))).collect();
    document
}
