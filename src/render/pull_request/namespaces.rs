//! The part of a pull request's text that each owner reads: the totals and the values of one namespace.
//!
//! If the values do not fit with their usage and reasons, each container gets one row with only its amounts. If they
//! still do not fit, every namespace keeps its row in the totals, and the text gives the command for its values.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{FRAME, Section, ValueRow, code};
use crate::core::model::resources::ResourceKey;
use crate::core::status::report::RequestsChange;
use crate::render::report::code_span;
use crate::render::term::text::plural;
use crate::render::value_change::ValueChange;

#[derive(Default)]
pub(super) struct Namespaces(BTreeMap<String, Namespace>);

pub(super) struct Namespace {
    pub workloads: usize,
    pub change: RequestsChange,
    values: Section,
    /// By workload and container.
    amounts: BTreeMap<String, BTreeMap<ResourceKey, String>>,
}

impl Namespace {
    pub(super) fn add(&mut self, row: &ValueRow<'_>) {
        self.values.value(row);

        let container = row.container.map_or_default(|name| format!(" {}", code(name)));
        let change = ValueChange::new(row.key, [row.old], row.new).short_amounts();
        self.amounts.entry(format!("{}{container}", row.workload)).or_default().insert(row.key, change);
    }

    fn title(&self, name: &str) -> String {
        // A summary is HTML, and a rendered manifest may have any text as its namespace.
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "?");
        format!("<code>{name}</code>: {}", plural(self.values.rows.len(), "value"))
    }

    fn in_full(&self, name: &str) -> String {
        let mut folded = String::new();
        self.values.write_as(&self.title(name), &mut folded, usize::MAX);
        folded
    }

    fn in_brief(&self, name: &str) -> String {
        let mut keys = ResourceKey::ALL.to_vec();
        keys.retain(|key| self.amounts.values().any(|changes| changes.contains_key(key)));
        let header = keys.iter().map(ToString::to_string).collect::<Vec<_>>().join("|");

        let mut folded = format!("\n<details><summary>{}</summary>\n\n", self.title(name));
        let _ = writeln!(folded, "|Workload|{header}|\n|-|{}", "-|".repeat(keys.len()));
        for (subject, changes) in &self.amounts {
            let cells = keys.iter().map(|key| changes.get(key).map_or("", String::as_str));
            let _ = writeln!(folded, "|{subject}|{}|", cells.collect::<Vec<_>>().join("|"));
        }
        folded + "\n</details>\n"
    }
}

impl Namespaces {
    pub(super) fn get(&mut self, name: &str) -> &mut Namespace {
        self.0.entry(name.to_owned()).or_insert_with(|| Namespace {
            workloads: 0,
            change: RequestsChange::default(),
            values: Section { is_folded: true, ..Section::values() },
            amounts: BTreeMap::new(),
        })
    }

    pub(super) fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    /// The totals and the values, in at most `room` bytes. `details` is the command that describes one namespace.
    pub(super) fn sections(&self, room: usize, details: &str) -> [Section; 2] {
        let table = self.table(&["Namespace", "Workloads", "CPU requests", "Memory requests"]);
        let full = self.values(Namespace::in_full, String::new());
        if table.reserved() + full.reserved() <= room {
            return [table, full];
        }

        let note =
            format!("\nFor all values of a namespace, with their usage and reasons, run {}.\n", code_span(details));
        let mut brief = self.values(Namespace::in_brief, note);
        if table.reserved() + brief.reserved() <= room {
            return [table, brief];
        }

        let table = Section { reserve: room, ..self.table(&["Namespace", "Workloads"]) };
        let mut left = room.saturating_sub(table.reserved() + brief.afterword.len() + 2 * FRAME);
        let total = brief.rows.len();
        brief.rows.retain(|folded| left.checked_sub(folded.len()).inspect(|rest| left = *rest).is_some());
        let left_out = total - brief.rows.len();
        if left_out > 0 {
            let of_total = plural(total, "namespace");
            brief.rows.push(format!("\n**Left out for length: the values of {left_out} of {of_total}.**\n"));
        }
        [table, brief]
    }

    fn table(&self, columns: &'static [&'static str]) -> Section {
        let mut table = Section { reserve: usize::MAX, ..Section::table("Namespaces", columns) };
        for (name, Namespace { workloads, change, .. }) in &self.0 {
            let [cpu, memory] = ResourceKey::REQUESTS.map(|key| super::changed_amount(change, key));
            let cells = [cpu, memory].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            table.row(&[code(name).as_str(), &workloads.to_string(), &cells[0], &cells[1]][..columns.len()]);
        }
        table
    }

    /// Each of its rows is the folded table of one namespace.
    fn values(&self, fold: fn(&Namespace, &str) -> String, afterword: String) -> Section {
        let with_values = self.0.iter().filter(|(_, namespace)| !namespace.amounts.is_empty());
        let rows = with_values.map(|(name, namespace)| fold(namespace, name)).collect();
        Section { rows, afterword, reserve: usize::MAX, ..Section::list("Values") }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::super::{BUDGET, document};
    use super::*;

    fn text(workloads: usize, teams: usize) -> String {
        let mut namespaces = Namespaces::default();
        let mut risks = Section::list("Risks");
        for number in 0..workloads {
            let workload = &code(&format!("deployment/checkout-{number}"));
            risks.add(workload, [format!("it was killed {number} times")]);
            for key in [ResourceKey::RequestsCpu, ResourceKey::RequestsMemory, ResourceKey::LimitsMemory] {
                let unit = if key.is_cpu() { 1 } else { 1 << 20 };
                let [old, new] = [Some(500 * unit), Some(230 * unit)];
                let row = ValueRow { workload, container: None, key, old, new, p95: new, peak: new, reason: "usage" };
                namespaces.get(&format!("team-{}", number % teams)).add(&row);
            }
        }

        let [table, values] = namespaces.sections(BUDGET - risks.reserved(), "DETAILS");
        document(String::new(), &[risks, table, values])
    }

    #[rstest]
    fn five_hundred_workloads_have_their_values(#[values(1, 2, 50)] teams: usize) {
        let text = text(500, teams);
        assert!(text.len() < 58_000);
        assert_eq!(text.matches("|500m→230m|500Mi→230Mi|500Mi→230Mi|").count(), 500);
    }

    #[test]
    fn in_a_larger_cluster_each_namespace_keeps_its_row() {
        let text = text(1500, 700);
        assert!(text.len() < 58_000 && text.contains("it was killed") && text.contains("of 700 namespaces"));
        assert_eq!(text.matches("| `team-").count(), 700);
        assert_eq!(text.matches("`DETAILS`").count(), 1);
        assert_eq!(text.matches("<details>").count(), text.matches("</details>").count());
    }
}
