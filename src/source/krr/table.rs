//! KRR's CSV formats, including spreadsheet exports. `csv` is human-readable (`(+150m) 100m -> 250m`) and names a
//! workload only in its first row; `csv-raw` has plain numbers.

use super::Scan;
use crate::core::model::resources::ResourceKey;
use crate::source::sheet::{Sheet, splits};

const VALUE_COLUMNS: [(ResourceKey, &str); 4] = [
    (ResourceKey::RequestsCpu, "CPU Requests"),
    (ResourceKey::RequestsMemory, "Memory Requests"),
    (ResourceKey::LimitsCpu, "CPU Limits"),
    (ResourceKey::LimitsMemory, "Memory Limits"),
];

/// The columns that identify a KRR table.
const REQUIRED_COLUMNS: [&str; 4] = ["Type", "Namespace", "Name", "Container"];

/// Parses the rows, skipping any title or log lines above the header. `None` if there is no table.
pub(crate) fn read(content: &str) -> Option<Vec<Scan>> {
    let sheet = Sheet::find(content, |titles| missing_columns(titles).is_empty())?;
    let [kind, namespace, name, container] = REQUIRED_COLUMNS.map(|title| sheet.column(title));
    let cluster = sheet.column("Cluster");
    // `csv-raw` has a separate "Recommended" column. `csv` has the current and the recommended value in one.
    let value_columns = VALUE_COLUMNS
        .map(|(key, title)| (key, sheet.column(&format!("{title} Recommended")).or_else(|| sheet.column(title))));

    let mut scans = Vec::<Scan>::new();
    for row in &sheet.rows {
        let present = value_columns.into_iter().filter(|(_, column)| column.is_some());
        let mut scan = Scan {
            line: row.line,
            cluster: Some(row.cell(cluster).to_owned()).filter(|cluster| !cluster.is_empty()),
            kind: row.cell(kind).to_owned(),
            namespace: row.cell(namespace).to_owned(),
            name: row.cell(name).to_owned(),
            container: row.cell(container).to_owned(),
            values: present.map(|(key, column)| (key, recommended(row.cell(column), sheet.delimiter))).collect(),
            is_named: !row.cell(name).is_empty(),
        };
        if let Some(last) = scans.last().filter(|_| !scan.is_named) {
            scan.cluster.clone_from(&last.cluster);
            scan.kind.clone_from(&last.kind);
            scan.namespace.clone_from(&last.namespace);
            scan.name.clone_from(&last.name);
        }
        scans.push(scan);
    }
    Some(scans)
}

fn recommended(cell: &str, delimiter: u8) -> String {
    let new = cell.rsplit_once("->").map_or(cell, |(_, new)| new).trim();
    // If the delimiter is not a comma, a comma is a decimal separator.
    if delimiter != b',' && new.matches(',').count() == 1 { new.replace(',', ".") } else { new.to_owned() }
}

fn missing_columns(titles: &[String]) -> Vec<&'static str> {
    REQUIRED_COLUMNS.into_iter().filter(|name| !titles.iter().any(|title| title.eq_ignore_ascii_case(name))).collect()
}

/// Names the missing columns of a text that has at least half of a table's header.
pub(crate) fn header_problem(content: &str) -> Option<String> {
    let headers = content.split(['\n', '\r']).flat_map(splits);
    let missing = headers.map(|(_, titles)| missing_columns(&titles)).min_by_key(Vec::len)?;
    if missing.is_empty() || missing.len() > REQUIRED_COLUMNS.len() / 2 {
        return None;
    }
    let required = REQUIRED_COLUMNS.join(", ");
    Some(format!("the table has no column {}: a KRR report needs {required}", missing.join(" or ")))
}

/// Why no row of a table has values.
pub(super) fn no_value_column() -> String {
    format!("the table has none of the columns {}", VALUE_COLUMNS.map(|(_, name)| name).join(", "))
}
