//! KRR's CSV formats, including spreadsheet exports. `csv` is human-readable (`(+150m) 100m -> 250m`) and names a
//! workload only in its first row; `csv-raw` has plain numbers.

use csv::{ReaderBuilder, Trim};

use super::Scan;
use crate::core::base::quote::NO_BREAK_SPACES;
use crate::core::model::resources::ResourceKey;
use crate::source::diagnostic::InputError;
use crate::source::text::LineCounter;

const VALUE_COLUMNS: [(ResourceKey, &str); 4] = [
    (ResourceKey::RequestsCpu, "CPU Requests"),
    (ResourceKey::RequestsMemory, "Memory Requests"),
    (ResourceKey::LimitsCpu, "CPU Limits"),
    (ResourceKey::LimitsMemory, "Memory Limits"),
];

/// The columns that identify a KRR table.
const REQUIRED_COLUMNS: [&str; 4] = ["Type", "Namespace", "Name", "Container"];

const DELIMITERS: [u8; 3] = *b",;\t";

/// A line of this length or more is not tested for being the header row.
const MAX_HEADER_LEN: usize = 4096;

/// Parses the rows, skipping any title or log lines above the header. `None` if there is no table.
pub(crate) fn read(content: &str) -> Option<Vec<Scan>> {
    let (start, delimiter) = find_header(content)?;
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).flexible(true).trim(Trim::All);
    let mut reader = builder.from_reader(&content.as_bytes()[start..]);
    let columns = reader.headers().ok()?.clone();
    let column =
        |name: &str| columns.iter().position(|column| column.replace(NO_BREAK_SPACES, " ").eq_ignore_ascii_case(name));
    let [kind_column, namespace_column, name_column, container_column] = REQUIRED_COLUMNS.map(column);
    let cluster_column = column("Cluster");
    // `csv-raw` has a separate "Recommended" column. `csv` has the current and the recommended value in one.
    let value_columns =
        VALUE_COLUMNS.map(|(key, name)| (key, column(&format!("{name} Recommended")).or_else(|| column(name))));
    let mut scans = Vec::<Scan>::new();
    let mut lines = LineCounter::new(content);
    for record in reader.records().map_while(Result::ok) {
        let cell = |index: Option<usize>| index.and_then(|index| record.get(index)).unwrap_or_default().to_owned();
        let is_named = !cell(name_column).is_empty();
        if record.iter().all(str::is_empty) {
            continue;
        }
        // A record's position may point into the previous line ending, so skip leading whitespace.
        let at = start + record.position().map_or(0, |position| usize::try_from(position.byte()).unwrap_or(0));
        let at = at + content[at..].len() - content[at..].trim_start().len();
        let line = lines.count_before(at) + 1;
        let recommended = |text: String| {
            let new = text.rsplit_once("->").map_or(text.as_str(), |(_, new)| new).trim();
            // If the delimiter is not a comma, a comma is a decimal separator.
            if delimiter != b',' && new.matches(',').count() == 1 { new.replace(',', ".") } else { new.to_owned() }
        };
        let present = value_columns.into_iter().filter(|(_, index)| index.is_some());
        let values = present.map(|(key, index)| (key, recommended(cell(index)))).collect();
        let (cluster, kind, namespace, name) = match scans.last() {
            Some(last) if !is_named => {
                (last.cluster.clone(), last.kind.clone(), last.namespace.clone(), last.name.clone())
            }
            _ => {
                let cluster = Some(cell(cluster_column)).filter(|cluster| !cluster.is_empty());
                (cluster, cell(kind_column), cell(namespace_column), cell(name_column))
            }
        };
        scans.push(Scan { line, cluster, kind, namespace, name, container: cell(container_column), values, is_named });
    }
    Some(scans)
}

/// The offset of the header row, and its delimiter.
fn find_header(content: &str) -> Option<(usize, u8)> {
    let mut at = 0;
    for line in content.split_inclusive('\n') {
        let has_required_columns = |delimiter: &u8| missing_columns(line, *delimiter).is_empty();
        if line.len() < MAX_HEADER_LEN
            && let Some(delimiter) = DELIMITERS.into_iter().find(has_required_columns)
        {
            return Some((at, delimiter));
        }
        at += line.len();
    }
    None
}

fn missing_columns(line: &str, delimiter: u8) -> Vec<&'static str> {
    let cells = line.split(char::from(delimiter)).map(|cell| cell.trim().trim_matches('"').trim());
    let cells = cells.collect::<Vec<_>>();
    REQUIRED_COLUMNS.into_iter().filter(|name| !cells.iter().any(|cell| cell.eq_ignore_ascii_case(name))).collect()
}

/// Names the missing columns of a text that has at least half of a table's header.
pub(crate) fn header_error(content: &str) -> Option<InputError> {
    let is_structured = ["apiVersion", "\"scans\"", "scans:"].into_iter().any(|key| content.contains(key));
    if is_structured {
        return None;
    }
    let lines = content.split(['\n', '\r']).filter(|line| line.len() < MAX_HEADER_LEN);
    let candidates = lines.flat_map(|line| DELIMITERS.map(|delimiter| missing_columns(line, delimiter)));
    let missing = candidates.min_by_key(Vec::len)?;
    if missing.is_empty() || missing.len() > REQUIRED_COLUMNS.len() / 2 {
        return None;
    }
    let required = REQUIRED_COLUMNS.join(", ");
    let text = format!("the table has no column {}: a KRR report needs {required}", missing.join(" or "));
    Some(InputError { span: None, text })
}

/// Why no row of a table has values.
pub(super) fn no_value_column() -> String {
    format!("the table has none of the columns {}", VALUE_COLUMNS.map(|(_, name)| name).join(", "))
}
