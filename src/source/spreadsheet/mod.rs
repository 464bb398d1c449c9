//! The CSV of `recommend` as recommendations, after a team has edited it in a spreadsheet.
//!
//! Only the columns that name a container and those of the new amounts count. The amounts apply as given, like those of
//! a recommendation file, and any cell that is in doubt rejects the whole file.

mod amount;

use std::collections::{BTreeMap, BTreeSet};

use self::amount::NumberFormat;
use super::diagnostic::InputError;
use super::sheet::{Row, Sheet};
use super::{LoadedRecommendation, Origin};
use crate::core::base::quote::quote;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::recommendation::sheet_columns::{
    NAME_COLUMNS, current_amount_title, new_amount_title, parse_kind, unit, used_amount_title, value_name,
};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::run::policy::PolicyPatch;

/// A column of new amounts.
struct AmountColumn {
    index: usize,
    key: ResourceKey,
    /// In millicores or bytes. `None` if the title names no unit that kapr knows.
    unit: Option<u64>,
}

struct Table {
    sheet: Sheet,
    /// In the order of [`NAME_COLUMNS`].
    names: [Option<usize>; 4],
    amounts: Vec<AmountColumn>,
    numbers: NumberFormat,
}

/// What one row says.
struct Entry {
    workload: WorkloadRef,
    has_namespace: bool,
    container: String,
    values: Resources,
}

pub(super) fn expected_columns() -> String {
    let amounts = ResourceKey::ALL.map(new_amount_title).join(", ");
    format!("a table of `recommend -o csv` needs the columns {}, and any of {amounts}", NAME_COLUMNS.join(", "))
}

/// Whether a line names containers as such a table does, whatever its other columns are.
pub(super) fn has_name_columns(content: &str) -> bool {
    Sheet::find(content, has_names).is_some()
}

fn has_names(titles: &[String]) -> bool {
    NAME_COLUMNS[1..].iter().all(|name| titles.iter().any(|title| title.eq_ignore_ascii_case(name)))
}

pub(super) fn is_spreadsheet(content: &str) -> bool {
    find(content).is_some()
}

fn find(content: &str) -> Option<Sheet> {
    let is_header = |titles: &[String]| has_names(titles) && !amount_columns(titles).is_empty();
    // This spares other files the search for a header.
    content
        .as_bytes()
        .windows(4)
        .any(|word| word.eq_ignore_ascii_case(b"new "))
        .then(|| Sheet::find(content, is_header))?
}

/// `None` if the text is no such table.
pub(super) fn read(
    source: &str,
    content: &str,
    namespace: &str,
) -> Option<Result<Vec<LoadedRecommendation>, InputError>> {
    Some(Table::of(find(content)?).and_then(|table| table.recommendations(source, namespace)))
}

fn amount_columns(titles: &[String]) -> Vec<AmountColumn> {
    let mut columns = Vec::new();
    for (index, title) in titles.iter().enumerate() {
        let (name, unit_name) = title.split_once(['(', '[']).unwrap_or((title, ""));
        let Some(name) = name.trim().strip_prefix("new ") else { continue };
        let Some(key) = ResourceKey::ALL.into_iter().find(|key| value_name(*key).eq_ignore_ascii_case(name)) else {
            continue;
        };
        let unit = match (unit_name.trim_end_matches([')', ']']).trim(), key.is_cpu()) {
            ("millicores" | "m", true) | ("mib" | "mi", false) => Some(unit(key)),
            ("cores", true) => Some(1000),
            ("gib" | "gi", false) => Some(1 << 30),
            _ => None,
        };
        columns.push(AmountColumn { index, key, unit });
    }
    columns
}

/// The edits in such a column would be lost without a word.
fn resembles_new_amount(title: &str) -> bool {
    let has_any = |words: [&str; 2]| words.iter().any(|word| title.contains(word));
    title.starts_with("new ") && has_any(["cpu", "mem"]) && has_any(["req", "lim"])
}

/// As a spreadsheet names it: `A` to `Z`, then `AA`.
fn column_letters(index: usize) -> String {
    let letter = char::from(b'A' + u8::try_from(index % 26).unwrap_or(0));
    if index < 26 { letter.to_string() } else { format!("{}{letter}", column_letters(index / 26 - 1)) }
}

impl Table {
    fn of(sheet: Sheet) -> Result<Self, InputError> {
        let titles = sheet.header.titles();
        let amounts = amount_columns(&titles);
        let mut keys = BTreeSet::new();
        for (index, title) in titles.iter().enumerate() {
            let amount = amounts.iter().find(|column| column.index == index);
            let is_name = NAME_COLUMNS.iter().any(|name| title.eq_ignore_ascii_case(name));
            let is_repeated =
                amount.map_or(is_name && titles[..index].contains(title), |column| !keys.insert(column.key));
            if is_repeated {
                let text =
                    format!("column {} repeats {}: rename or delete one of them", column_letters(index), quote(title));
                return Err(InputError::at_line(sheet.header.line, text));
            }
            if amount.is_none() && resembles_new_amount(title) {
                let text = format!("column {} is {}, but {}", column_letters(index), quote(title), expected_columns());
                return Err(InputError::at_line(sheet.header.line, text));
            }
        }
        if let Some(row) = sheet.row_with_unclosed_quote() {
            let text = format!("row {}: a quotation mark is not closed, so a cell has the rows below it", row.line);
            return Err(InputError::at_line(row.line, text));
        }

        // kapr writes whole numbers into these.
        let own_titles =
            ResourceKey::ALL.into_iter().flat_map(|key| [used_amount_title(key), current_amount_title(key)]);
        let written = own_titles.filter_map(|title| sheet.column(&title));
        let numbers =
            NumberFormat::of(written.flat_map(|index| sheet.rows.iter().map(move |row| row.cell(Some(index)))));
        Ok(Self { names: NAME_COLUMNS.map(|title| sheet.column(title)), amounts, numbers, sheet })
    }

    fn recommendations(&self, source: &str, namespace: &str) -> Result<Vec<LoadedRecommendation>, InputError> {
        let mut workloads = BTreeMap::<WorkloadRef, (usize, bool, ContainerResources)>::new();
        for row in &self.sheet.rows {
            let entry = self.entry(row, namespace).map_err(|text| InputError::at_line(row.line, text))?;
            let Some(Entry { workload, has_namespace, container, values }) = entry else { continue };
            let duplicate =
                format!("row {}: container {} of {workload} has a row above too", row.line, quote(&container));
            let (_, _, containers) =
                workloads.entry(workload).or_insert((row.line, has_namespace, ContainerResources::new()));
            if containers.insert(container, values).is_some() {
                return Err(InputError::at_line(row.line, duplicate));
            }
        }

        let mut loaded = Vec::new();
        for (workload, (line, has_namespace, containers)) in workloads {
            let recommendation = Recommendation::new(workload, containers);
            loaded.push(LoadedRecommendation {
                recommendation: recommendation
                    .map_err(|error| InputError::at_line(line, format!("row {line}: {error}")))?,
                policy: PolicyPatch::default(),
                origin: Origin { source: source.to_owned(), document: None, line: Some(line) },
                has_namespace,
                recommender_options: None,
                comments: Vec::new(),
            });
        }
        loaded.sort_by_key(|one| one.origin.line);
        Ok(loaded)
    }

    /// `None` for a row without a new amount, a row of totals, or a repeated header.
    fn entry(&self, row: &Row, default_namespace: &str) -> Result<Option<Entry>, String> {
        // An apostrophe keeps a spreadsheet from taking text for a formula.
        let [namespace, kind, name, container] = self.names.map(|column| row.cell(column).trim_start_matches('\''));
        let filled = [kind, name, container].iter().filter(|cell| !cell.is_empty()).count();
        let names_workload = !namespace.is_empty() && !name.is_empty();
        let is_total = filled == 0 || (filled == 1 && container.is_empty() && !names_workload);
        if is_total || row.titles() == self.sheet.header.titles() {
            return Ok(None);
        }

        let mut values = Resources::default();
        for AmountColumn { index, key, unit } in &self.amounts {
            let amount = self.numbers.parse(*key, *unit, row.cell(Some(*index)));
            values.set(*key, amount.map_err(|problem| self.in_cell(row, Some(*index), &problem))?);
        }
        if values.is_empty() {
            return Ok(None);
        }

        if let Some(column) = self.names.into_iter().find(|column| column.is_some() && row.cell(*column).is_empty()) {
            return Err(self.in_cell(row, column, "it is empty, but the row has a new amount"));
        }
        let kind = parse_kind(kind).ok_or_else(|| {
            self.in_cell(row, self.names[1], &format!("{} is no kind of workload that kapr knows", quote(kind)))
        })?;
        let has_namespace = !namespace.is_empty();
        let namespace = if has_namespace { namespace } else { default_namespace }.to_owned();
        let workload = WorkloadRef { kind, namespace, name: name.to_owned() };
        Ok(Some(Entry { workload, has_namespace, container: container.to_owned(), values }))
    }

    fn in_cell(&self, row: &Row, column: Option<usize>, problem: &str) -> String {
        let letters = column_letters(column.unwrap_or(0));
        format!("row {}, column {letters} ({}): {problem}", row.line, quote(self.sheet.header.cell(column)))
    }
}

#[cfg(test)]
mod tests;
