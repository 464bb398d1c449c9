//! The part of a pull request's text that each owner reads: the totals and the values of one namespace.

use std::collections::BTreeMap;

use super::{Section, code};
use crate::core::model::resources::ResourceKey;
use crate::core::status::report::RequestsChange;
use crate::render::term::text::plural;

/// In bytes, for the values of one namespace.
const MAX_VALUES: usize = 20_000;

#[derive(Default)]
pub(super) struct Namespaces(BTreeMap<String, Namespace>);

pub(super) struct Namespace {
    pub workloads: usize,
    pub change: RequestsChange,
    pub values: Section,
}

impl Namespaces {
    pub(super) fn get(&mut self, name: &str) -> &mut Namespace {
        self.0.entry(name.to_owned()).or_insert_with(|| Namespace {
            workloads: 0,
            change: RequestsChange::default(),
            values: Section { is_folded: true, ..Section::values() },
        })
    }

    pub(super) fn are_several(&self) -> bool {
        self.0.len() > 1
    }

    pub(super) fn table(&self) -> Section {
        let mut table = Section::table("Namespaces", &["Namespace", "Workloads", "CPU requests", "Memory requests"]);
        for (name, Namespace { workloads, change, .. }) in &self.0 {
            let [cpu, memory] = ResourceKey::REQUESTS.map(|key| super::changed_amount(change, key));
            let cells = [cpu, memory].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            table.row(&[&code(name), &workloads.to_string(), &cells[0], &cells[1]]);
        }
        table
    }

    /// Each of its rows is the folded table of one namespace.
    pub(super) fn values(&self, afterword: String) -> Section {
        let mut section = Section { afterword, ..Section::list("Values") };
        for (name, namespace) in self.0.iter().filter(|(_, namespace)| namespace.values.size() > 0) {
            // A summary is HTML, and a rendered manifest may have any text as its namespace.
            let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "?");
            let title = format!("<code>{name}</code>: {}", plural(namespace.values.rows.len(), "value"));
            let mut folded = String::new();
            namespace.values.write_as(&title, &mut folded, MAX_VALUES);
            section.rows.push(folded);
        }
        section
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ValueRow, document};
    use super::*;

    #[test]
    fn a_large_cluster_keeps_its_risks_and_closes_every_fold() {
        let mut namespaces = Namespaces::default();
        let key = ResourceKey::RequestsCpu;
        let row = ValueRow {
            workload: "web",
            container: None,
            key,
            old: None,
            new: Some(50),
            p95: None,
            peak: None,
            reason: "",
        };
        for number in 0..3000 {
            namespaces.get(&format!("team-{}", number % 300)).values.value(&row);
        }
        let mut risks = Section::list("Risks");
        risks.add("api", ["it was killed"]);

        let text = document(String::new(), &[risks, namespaces.table(), namespaces.values(String::new())]);
        assert!(text.len() < 58_000 && text.contains("it was killed") && text.contains("of 300 lines"));
        assert_eq!(text.matches("<details>").count(), text.matches("</details>").count());
    }
}
