//! kubectl-style tables: no borders, upper-case headers, and at least two spaces between columns, so `awk` can parse
//! them.

use std::fmt;

use comfy_table::{ColumnConstraint, Width, presets};

use super::text;

/// A table whose columns are shown according to their `ColumnVisibility`.
#[derive(Clone)]
pub(crate) struct Table {
    columns: &'static [Column],
    wide: bool,
    rows: Vec<Vec<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Column {
    pub header: &'static str,
    pub visibility: ColumnVisibility,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ColumnVisibility {
    Always,
    /// With `-o wide` only.
    Wide,
    /// Only if some row has a value other than the placeholder `-`.
    NonEmpty,
}

impl Column {
    pub(crate) const fn new(header: &'static str) -> Self {
        Self { header, visibility: ColumnVisibility::Always }
    }

    pub(crate) const fn non_empty(header: &'static str) -> Self {
        Self { header, visibility: ColumnVisibility::NonEmpty }
    }

    pub(crate) const fn wide(header: &'static str) -> Self {
        Self { header, visibility: ColumnVisibility::Wide }
    }
}

/// Where to truncate a cell when the line is too wide.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TruncateAt {
    End,
    /// For names, which differ in their suffix.
    Middle,
}

pub(crate) const DETAIL_INDENT: &str = "  ";
/// The spaces between columns.
const GAP: u16 = 2;
/// Rows formatted at a time. comfy-table formats a whole table in memory, which takes 25 MB for 10,000 rows.
const CHUNK_ROWS: usize = 256;
/// The minimum useful cell width.
const MIN_CELL_WIDTH: usize = 8;

/// kubectl's placeholder for a missing value.
const NONE: &str = "<none>";

impl Table {
    pub(crate) fn new(columns: &'static [Column], wide: bool) -> Self {
        Self { columns, wide, rows: Vec::new() }
    }

    /// Adds a row with a cell for every column, including wide ones. Cells are sanitized, and empty ones become
    /// `<none>`.
    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(N, self.columns.len(), "a cell for each column");
        let safe = |cell: String| if cell.is_empty() { NONE.to_owned() } else { text::sanitize(&cell).into_owned() };
        self.rows.push(cells.into_iter().map(safe).collect());
    }

    /// The width of a line without the column at `index`, but with its gap.
    pub(crate) fn width_without(&self, index: usize) -> usize {
        let others = self.visible_indexes().filter(|other| *other != index);
        others.map(|other| self.column_width(other) + usize::from(GAP)).sum()
    }

    /// Truncates the columns at the given indexes, in order, until the table fits in `line_width`. No cell shrinks
    /// below `MIN_CELL_WIDTH`, so a very narrow terminal wraps instead.
    pub(crate) fn fit(&mut self, line_width: usize, truncations: &[(usize, TruncateAt)]) {
        for (index, truncate_at) in truncations {
            let visible = self.visible_indexes().collect::<Vec<_>>();
            let widths = visible.iter().map(|column| self.column_width(*column)).collect::<Vec<_>>();
            let gaps = usize::from(GAP) * widths.len().saturating_sub(1);
            let excess = (widths.iter().sum::<usize>() + gaps).saturating_sub(line_width);
            if excess == 0 {
                break;
            }
            let Some(position) = visible.iter().position(|column| column == index) else { continue };
            let min_width = MIN_CELL_WIDTH.max(text::width(self.columns[*index].header));
            let max_width = widths[position].saturating_sub(excess).max(min_width);
            for row in &mut self.rows {
                let cell = &row[*index];
                let shorter = match truncate_at {
                    TruncateAt::End => text::truncate(cell, max_width),
                    TruncateAt::Middle => text::truncate_middle(cell, max_width),
                };
                row[*index] = shorter.into_owned();
            }
        }
    }

    fn column_width(&self, index: usize) -> usize {
        let cells = self.rows.iter().map(|row| text::width(&row[index]));
        cells.max().unwrap_or(0).max(text::width(self.columns[index].header))
    }

    pub(crate) fn width(&self) -> usize {
        self.width_without(usize::MAX).saturating_sub(usize::from(GAP))
    }

    /// The table, with each row's `details` on indented lines below it.
    pub(crate) fn with_details(&self, details: impl IntoIterator<Item = Vec<String>>) -> String {
        let (table, mut text) = (self.to_string(), String::new());
        for (row, details) in table.lines().zip([Vec::new()].into_iter().chain(details)) {
            text.extend([row, "\n"]);
            text.extend(details.iter().map(|line| format!("{DETAIL_INDENT}{}\n", text::sanitize(line))));
        }
        text
    }

    /// Leaves placeholders, so that a column which is shown only with values goes away.
    pub(crate) fn take_column(&mut self, index: usize) -> Vec<String> {
        self.rows.iter_mut().map(|row| std::mem::replace(&mut row[index], "-".to_owned())).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn visible_indexes(&self) -> impl Iterator<Item = usize> + '_ {
        // A cell with several values has a placeholder for each: `-,-`.
        let is_placeholder = |cell: &str| cell.chars().all(|c| matches!(c, '-' | ',' | ' '));
        let has_value = move |index: usize| self.rows.iter().any(|row| !is_placeholder(&row[index]));
        (0..self.columns.len()).filter(move |index| match self.columns[*index].visibility {
            ColumnVisibility::Always => true,
            ColumnVisibility::Wide => self.wide,
            ColumnVisibility::NonEmpty => has_value(*index),
        })
    }
}

impl fmt::Display for Table {
    /// Newline-terminated lines. An empty table prints only its header.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = self.visible_indexes().map(|index| (index, self.column_width(index))).collect::<Vec<_>>();
        let headers = [self.columns.iter().map(|column| column.header.to_owned()).collect()];
        for rows in std::iter::once(&headers[..]).chain(self.rows.chunks(CHUNK_ROWS)) {
            let mut chunk = comfy_table::Table::new();
            chunk.load_style(presets::NOTHING);
            chunk.add_rows(rows.iter().map(|row| widths.iter().map(|(index, _)| &row[*index])));
            for (column, (_, width)) in chunk.column_iter_mut().zip(&widths) {
                let width = u16::try_from(*width).unwrap_or(u16::MAX).saturating_add(GAP);
                column.set_padding((0, GAP)).set_constraint(ColumnConstraint::Absolute(Width::Fixed(width)));
            }
            writeln!(f, "{}", chunk.trim_fmt())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] =
        &[Column::new("POD"), Column::wide("NODE"), Column::new("STATE"), Column::new("MESSAGE")];

    fn table(wide: bool) -> Table {
        let mut table = Table::new(COLUMNS, wide);
        table.row(["web-1".into(), "worker-1".into(), "Ready".into(), String::new()]);
        table.row(["web-10".into(), String::new(), "Deferred".into(), "no room\x1b[2J\nforged  line".into()]);
        table
    }

    #[test]
    fn columns_align_across_chunks() {
        const PODS: &[Column] = &[Column::new("NAME"), Column::new("STATE")];
        let mut table = Table::new(PODS, false);
        for number in 0..=1000 {
            table.row([format!("web-{number}"), "Ready".to_owned()]);
        }
        let text = table.to_string();
        assert_eq!(text.lines().count(), 1002);
        assert!(text.lines().all(|line| line.len() == "web-1000  Ready".len()), "{text}");
    }

    #[test]
    fn output_matches_kubectl() {
        let want = [
            "POD     STATE     MESSAGE\n",
            "web-1   Ready     <none>\n",
            "web-10  Deferred  no room\\x1b[2J\\nforged  line\n",
        ];
        assert_eq!(table(false).to_string(), want.concat());
    }

    #[test]
    fn wide_has_more_columns() {
        let want = [
            "POD     NODE      STATE     MESSAGE\n",
            "web-1   worker-1  Ready     <none>\n",
            "web-10  <none>    Deferred  no room\\x1b[2J\\nforged  line\n",
        ];
        assert_eq!(table(true).to_string(), want.concat());
    }

    #[test]
    fn cells_are_cut_to_the_width_in_the_order_given() {
        let mut table = Table::new(COLUMNS, false);
        table.row(["web-7d4b9c6f5-abcde".into(), String::new(), "Deferred".into(), "no room on the node".into()]);
        table.fit(48, &[(3, TruncateAt::End), (0, TruncateAt::Middle)]);
        assert_eq!(
            table.to_string(),
            "POD                  STATE     MESSAGE\nweb-7d4b9c6f5-abcde  Deferred  no room on the n…\n"
        );
        table.fit(36, &[(3, TruncateAt::End), (0, TruncateAt::Middle)]);
        assert_eq!(table.to_string(), "POD               STATE     MESSAGE\nweb-7d4…f5-abcde  Deferred  no room…\n");
    }

    #[test]
    fn an_empty_table_prints_its_header() {
        assert_eq!(Table::new(COLUMNS, false).to_string(), "POD  STATE  MESSAGE\n");
    }
}
