//! The list of workloads as `-o csv`: a row for each container.

use super::overview::{Overview, labels};
use crate::core::model::recommendation::sheet_columns::{NAME_COLUMNS, kind_cell};
use crate::render::spreadsheet::{ContainerCells, amount_titles, table};

impl Overview {
    pub(crate) fn csv(&self, has_header: bool) -> String {
        let has_contexts = self.rows.iter().any(|row| row.context.is_some());
        let names = has_contexts.then_some("Context").into_iter().chain(NAME_COLUMNS).chain(["Pods", "Ready"]);
        let header = names.map(str::to_owned).chain(amount_titles(false)).chain(["Finding".to_owned()]).collect();

        let mut rows = Vec::from_iter(has_header.then_some(header));
        for row in &self.rows {
            let workload = &row.workload;
            for (name, container) in &row.containers {
                let mut cells = Vec::from_iter(has_contexts.then(|| row.context.clone().unwrap_or_default()));
                cells.extend([
                    workload.namespace.clone(),
                    kind_cell(workload.kind),
                    workload.name.clone(),
                    name.clone(),
                ]);
                cells.extend([row.replicas.to_string(), row.ready.to_string()]);
                cells.extend(ContainerCells { current: container.values, used: container.used, new: None }.cells());
                cells.push(labels(row).join(", "));
                rows.push(cells);
            }
        }
        table(rows)
    }
}
