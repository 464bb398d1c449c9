//! kubectl-style tables: no borders, upper-case headers, and at least two spaces between columns, so `awk` can parse
//! them.

use std::fmt;

use comfy_table::{ColumnConstraint, Width, presets};

use super::text;
use crate::core::model::workload::WorkloadKind;

/// A table whose columns are shown according to their `ColumnVisibility`.
#[derive(Clone)]
pub(crate) struct Table {
    columns: &'static [Column],
    wide: bool,
    rows: Vec<Vec<String>>,
    /// The headers of the columns for which there is no room.
    dropped: Vec<&'static str>,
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

pub(crate) const DETAIL_INDENT: &str = "  ";
/// The spaces between columns.
const GAP: u16 = 2;
/// Rows formatted at a time. comfy-table formats a whole table in memory, which takes 25 MB for 10,000 rows.
const CHUNK_ROWS: usize = 256;
/// The minimum useful cell width.
const MIN_CELL_WIDTH: usize = 8;

/// The columns whose cells are `TYPE/NAME`.
const TYPED_NAMES: [&str; 2] = ["WORKLOAD", "OBJECT"];

/// What a narrow table can give up, in order and by header. A name is never among it, because the next command needs it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Spare {
    pub columns: &'static [&'static str],
    pub prose: &'static [&'static str],
}

/// kubectl's placeholder for a missing value.
const NONE: &str = "<none>";

impl Table {
    pub(crate) fn new(columns: &'static [Column], wide: bool) -> Self {
        Self { columns, wide, rows: Vec::new(), dropped: Vec::new() }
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

    /// Shortens the kinds as kubectl does, then drops columns, and then shortens prose, until the table fits. If the names
    /// are still too long, the terminal wraps the lines.
    pub(crate) fn fit(&mut self, line_width: usize, spare: Spare) {
        if self.width() <= line_width {
            return;
        }

        for header in TYPED_NAMES {
            self.change_cells(header, with_short_kind);
        }
        for header in spare.columns {
            if self.width() > line_width {
                self.dropped.push(header);
            }
        }
        for header in spare.prose {
            let Some(index) = self.index_of(header) else { continue };
            let room = line_width.saturating_sub(self.width_without(index)).max(MIN_CELL_WIDTH).max(header.len());
            self.change_cells(header, |cell| text::truncate(cell, room).into_owned());
        }
    }

    pub(crate) fn drop_columns_like(&mut self, other: &Self) {
        self.dropped.clone_from(&other.dropped);
    }

    pub(crate) fn has_dropped(&self, header: &str) -> bool {
        self.dropped.contains(&header)
    }

    fn index_of(&self, header: &str) -> Option<usize> {
        self.visible_indexes().find(|index| self.columns[*index].header == header)
    }

    fn change_cells(&mut self, header: &str, change: impl Fn(&str) -> String) {
        let Some(index) = self.index_of(header) else { return };
        for row in &mut self.rows {
            row[index] = change(&row[index]);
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
            _ if self.has_dropped(self.columns[*index].header) => false,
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

fn with_short_kind(cell: &str) -> String {
    let parts = cell.split_once('/').and_then(|(kind, name)| WorkloadKind::parse(kind).zip(Some(name)));
    parts.map_or_else(|| cell.to_owned(), |(kind, name)| format!("{}/{name}", kind.short()))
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

    const FINDINGS: &[Column] =
        &[Column::new("NAMESPACE"), Column::new("WORKLOAD"), Column::new("CPU"), Column::new("FINDING")];
    const SPARE: Spare = Spare { columns: &["CPU"], prose: &["FINDING"] };

    #[rstest::rstest]
    #[case(52, "shop       deployment/web  10m  no room on the node")]
    #[case(48, "shop       deploy/web  10m  no room on the node")]
    #[case(44, "shop       deploy/web  no room on the node")]
    #[case(36, "shop       deploy/web  no room on t…")]
    fn a_narrow_table_gives_up_the_kind_then_columns_then_prose(#[case] width: usize, #[case] row: &str) {
        let mut table = Table::new(FINDINGS, false);
        table.row(["shop", "deployment/web", "10m", "no room on the node"].map(str::to_owned));
        table.fit(width, SPARE);
        assert_eq!(table.to_string().lines().last(), Some(row));
    }

    proptest::proptest! {
        #[test]
        fn each_row_has_its_whole_name(
            rows in proptest::collection::vec(("[a-z]{1,30}", "[a-z-]{1,63}", "[A-Za-z ]{1,150}"), 1..8),
            width in 60..=200_usize,
        ) {
            let mut table = Table::new(FINDINGS, false);
            for (namespace, name, finding) in &rows {
                table.row([namespace.clone(), format!("deployment/{name}"), "10m".to_owned(), finding.clone()]);
            }
            table.fit(width, SPARE);

            let least_width = table.column_width(0) + table.column_width(1) + 4 + MIN_CELL_WIDTH;
            for ((namespace, name, _), line) in rows.iter().zip(table.to_string().lines().skip(1)) {
                let cells = line.split_whitespace().collect::<Vec<_>>();
                assert_eq!((cells[0], cells[1].split_once('/').unwrap().1), (&**namespace, &**name));
                assert!(text::width(line) <= width.max(least_width), "{line}");
            }
        }
    }

    #[test]
    fn an_empty_table_prints_its_header() {
        assert_eq!(Table::new(COLUMNS, false).to_string(), "POD  STATE  MESSAGE\n");
    }
}
