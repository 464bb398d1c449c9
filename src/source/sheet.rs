//! Tables as spreadsheets save them: with any separator, a title above the header, and columns in any order.

use csv::{ReaderBuilder, StringRecord, Trim};

use super::text::LineCounter;

const DELIMITERS: [u8; 4] = *b",;\t|";

/// A line of this length or more is not tested for being the header row.
const MAX_HEADER_LEN: usize = 4096;

pub(super) struct Sheet {
    pub delimiter: u8,
    pub header: Row,
    /// Without the empty ones.
    pub rows: Vec<Row>,
}

pub(super) struct Row {
    /// Starting at 1.
    pub line: usize,
    cells: StringRecord,
}

impl Row {
    /// Empty if the row or the table lacks the column.
    pub(super) fn cell(&self, column: Option<usize>) -> &str {
        column.and_then(|column| self.cells.get(column)).unwrap_or_default().trim()
    }

    /// The cells of a header, in lower case and with single spaces.
    pub(super) fn titles(&self) -> Vec<String> {
        titles(&self.cells)
    }
}

impl Sheet {
    /// The table below the first line whose [titles](Row::titles) make a header.
    pub(super) fn find(content: &str, is_header: impl Fn(&[String]) -> bool) -> Option<Self> {
        // Excel for the Mac can end lines with a carriage return alone.
        if content.contains('\r') && !content.contains('\n') {
            return Self::find(&content.replace('\r', "\n"), is_header);
        }

        let mut start = 0;
        for line in content.split_inclusive('\n') {
            if let Some((delimiter, _)) = splits(line).find(|(_, titles)| is_header(titles)) {
                return Self::read(content, start, delimiter);
            }
            start += line.len();
        }
        None
    }

    fn read(content: &str, start: usize, delimiter: u8) -> Option<Self> {
        let mut lines = LineCounter::new(content);
        let mut rows = Vec::new();
        for cells in records(&content[start..], delimiter) {
            // A record's position may point into the previous line ending.
            let at = start + cells.position().map_or(0, |position| usize::try_from(position.byte()).unwrap_or(0));
            let at = content.len() - content[at..].trim_start_matches(['\r', '\n']).len();
            if cells.iter().any(|cell| !cell.trim().is_empty()) {
                rows.push(Row { line: lines.count_before(at) + 1, cells });
            }
        }
        let header = (!rows.is_empty()).then(|| rows.remove(0))?;
        Some(Self { delimiter, header, rows })
    }

    /// The first row with a cell of several lines, of which a later one has the shape of a row.
    pub(super) fn row_with_unclosed_quote(&self) -> Option<&Row> {
        let separators = self.header.cells.len() - 1;
        let is_row = |line: &str| line.matches(char::from(self.delimiter)).count() + 1 >= separators;
        self.rows.iter().find(|row| row.cells.iter().any(|cell| cell.lines().skip(1).any(is_row)))
    }

    pub(super) fn column(&self, title: &str) -> Option<usize> {
        self.header.titles().iter().position(|own| own.eq_ignore_ascii_case(title))
    }
}

fn records(text: &str, delimiter: u8) -> impl Iterator<Item = StringRecord> {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true).trim(Trim::All).buffer_capacity(MAX_HEADER_LEN);
    builder.from_reader(text.as_bytes()).into_records().map_while(Result::ok)
}

fn titles(cells: &StringRecord) -> Vec<String> {
    cells
        .iter()
        .map(|cell| cell.trim_matches('"').split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase())
        .collect()
}

/// The titles that a line would have with each delimiter that it contains.
pub(super) fn splits(line: &str) -> impl Iterator<Item = (u8, Vec<String>)> {
    // A table with borders is meant for a terminal.
    let may_be_header = line.len() < MAX_HEADER_LEN && !line.trim_start().starts_with('|');
    let delimiters =
        DELIMITERS.into_iter().filter(move |delimiter| may_be_header && line.as_bytes().contains(delimiter));
    delimiters.filter_map(|delimiter| Some((delimiter, titles(&records(line, delimiter).next()?))))
}

/// Whether two lines in a row have the same three or more cells.
pub(super) fn is_table(content: &str) -> bool {
    let lines = content.lines().filter(|line| !line.trim().is_empty()).take(20).collect::<Vec<_>>();
    let is_data = lines.iter().any(|line| line.contains(['{', '[']) || line.ends_with(':'));
    !is_data
        && lines.windows(2).any(|pair| {
            splits(pair[0]).any(|(delimiter, first)| {
                first.len() > 2
                    && splits(pair[1]).any(|(other, second)| other == delimiter && second.len() == first.len())
            })
        })
}
