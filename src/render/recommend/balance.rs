//! The balance as text, Markdown and JSON.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::rules::{name, next_step};
use super::totals::RESOURCES;
use super::{RecommendView, flags};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::percentiles::Percentiles;
use crate::core::recommend::{Balance, Capacity, Holding};
use crate::core::status::report::RequestsChange;
use crate::render::pull_request::{Section, code, prose};
use crate::render::term::table::{Column, Table};
use crate::render::term::text::{self};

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
    Column::new("KEPT"),
    Column::new("NOT-EXAMINED"),
    Column::non_empty("RAISED"),
];

const RULES: &[Column] = &[
    Column::new("KEPT-BY"),
    Column::new("CPU"),
    Column::new("MEMORY"),
    Column::non_empty("COST"),
    Column::new("LARGEST"),
];

const NAMESPACES: &[Column] = &[
    Column::new("NAMESPACE"),
    Column::new("CPU"),
    Column::new("CPU-FREED"),
    Column::new("CPU-KEPT"),
    Column::new("MEMORY"),
    Column::new("MEM-FREED"),
    Column::new("MEM-KEPT"),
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

/// What the rules hold back in all.
pub(super) fn held_line(view: &RecommendView) -> Option<String> {
    let held = view.totals.balance.total_held();
    let amounts = RESOURCES.into_iter().filter(|(key, _)| held.get(*key) > 0);
    let amounts = amounts.map(|(key, name)| format!("{} {name}", amount(key, held))).collect::<Vec<_>>();
    (!amounts.is_empty()).then(|| format!("{}; -o wide says why", amounts.join(" and ")))
}

/// `None` if every container has the default percentiles.
pub(super) fn percentiles(view: &RecommendView) -> Option<String> {
    let containers = view.workloads.iter().flat_map(|workload| &workload.containers);
    let all = containers.map(|container| container.usage.percentiles).collect::<Vec<_>>();
    let [cpu, memory] = ResourceKey::REQUESTS.map(|key| {
        let distinct = all.iter().map(|percentiles| percentiles.of(key)).collect::<BTreeSet<_>>();
        distinct.iter().map(|percentile| format!("p{percentile}")).collect::<Vec<_>>().join(" or ")
    });
    (!all.iter().all(Percentiles::are_default))
        .then(|| format!("USED is {cpu} of CPU usage, and {memory} of memory usage"))
}

/// The namespaces, the sums and the rules. Empty if no request was examined.
pub(super) fn text(view: &RecommendView) -> String {
    if view.totals.balance.reserved == view.totals.balance.not_examined {
        return String::new();
    }

    let namespaces = table(NAMESPACES, namespace_rows(view));
    let mut tables = Vec::from_iter((!namespaces.is_empty()).then(|| namespaces.to_string()));
    let percentiles = percentiles(view).map_or_default(|line| line + "\n");
    tables.push(table(SUMS, sum_rows(view)).to_string() + &percentiles);

    let holdings = Holding::all(&view.workloads);
    if !holdings.is_empty() {
        let rules = table(RULES, holdings.iter().map(|holding| rule_row(view, holding)));
        tables.push(rules.with_details(holdings.iter().map(|holding| vec![next_step(view, holding)])));
    }
    tables.join("\n")
}

fn rule_row(view: &RecommendView, holding: &Holding<'_>) -> [String; 5] {
    let largest = name_list(holding.workloads.iter().map(|held| view.workload_name(held.workload)), LARGEST);
    [
        name(holding.rule).to_owned(),
        cpu(holding.amount),
        memory(holding.amount),
        cost_cell(view, holding.amount),
        largest,
    ]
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
    let columns = &["Namespace", "CPU", "CPU freed", "CPU kept", "Memory", "Memory freed", "Memory kept"];
    let mut namespaces = Section::table("Namespaces", columns);
    for mut row in namespace_rows(view) {
        row[0] = code(&row[0]);
        namespaces.row(&row.each_ref().map(String::as_str));
    }
    let columns = &["", "Reserved", "Used", "Margin", "Freed", "Kept", "Not examined", "Raised"];
    let mut sums = Section::table("Balance", columns);
    for row in sum_rows(view) {
        sums.row(&row.each_ref().map(String::as_str));
    }
    let mut rules = Section::table("Kept", &["By", "CPU", "Memory", "Cost of requests", "Largest", "Next step"]);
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
