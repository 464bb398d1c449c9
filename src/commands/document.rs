//! What a reading command prints: a value as JSON or YAML, and the width that a table has.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

use super::flags::OutputFormat;
use super::session::{Session, print};
use crate::core::exit::Exit;
use crate::error::{CommandError, CommandResult};
use crate::render::document::Document;
use crate::render::jsonpath;
use crate::render::text::{clean, fold_lines, json};

/// Prints what was read: as the document that the format wants, or else as `text`, for people. That is told whether it may
/// be wide, and how many columns there are; with nothing to show, it says so on stderr and is empty.
pub fn show<'a, D: Into<Document<'a>>>(
    session: &Session,
    value: impl FnOnce() -> D,
    text: impl FnOnce(bool, usize) -> String,
) -> CommandResult {
    let format = &session.output.output;
    let text = document(format, value)?.unwrap_or_else(|| text(format.name() == "wide", columns()));
    print(&text)?;
    Ok(Exit::Done)
}

/// The value as the format wants it; `None` for the formats that are for people.
pub fn document<'a, D: Into<Document<'a>>>(
    format: &OutputFormat,
    value: impl FnOnce() -> D,
) -> CommandResult<Option<String>> {
    match format {
        OutputFormat::Json => Ok(Some(escaped(&value().into()))),
        OutputFormat::Yaml => yaml(&value().into()).map(Some),
        OutputFormat::JsonPath(template) => {
            let text = jsonpath::print(template, &value().into().tree());
            text.map(|text| Some(harmless(&text))).map_err(|why| CommandError::usage(format!("-o jsonpath: {why}")))
        }
        OutputFormat::Table | OutputFormat::Wide | OutputFormat::Name | OutputFormat::Html | OutputFormat::Markdown => {
            Ok(None)
        }
    }
}

/// What a template adds between the values stays; the values may hold what a terminal obeys.
fn harmless(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(clean).collect::<Vec<_>>().join("\t");
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// JSON with nothing in it that a terminal obeys.
fn escaped(value: &Document<'_>) -> String {
    let text = value.lines();
    if let Cow::Owned(escaped) = json(&text) { escaped } else { text }
}

pub fn yaml(value: &Document<'_>) -> CommandResult<String> {
    let text = serde_saphyr::to_string(value).map_err(|error| CommandError::new(Exit::Unexpected, error))?;
    // Where a text holds what a terminal could obey, the document is JSON with escapes, which is YAML too.
    let plain = text.lines().all(|line| clean(line) == line);
    Ok(if plain { text } else { escaped(value) })
}

/// Stdout for the summary of a run: a terminal gets it in lines of its width, a program as it is.
pub fn summary_out(format: &OutputFormat) -> Box<dyn Write + Send> {
    match (format, columns()) {
        (OutputFormat::Json, _) | (_, usize::MAX) => Box::new(io::stdout()),
        (_, columns) => Box::new(Folded { columns }),
    }
}

/// Breaks lines between words. Takes whole lines, as a summary is written.
struct Folded {
    columns: usize,
}

impl Write for Folded {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        io::stdout().write_all(fold_lines(&String::from_utf8_lossy(text), self.columns).as_bytes())?;
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Columns of the terminal behind stdout; no limit where there is none, so that nothing is cut in a pipe.
pub fn columns() -> usize {
    if !io::stdout().is_terminal() {
        return usize::MAX;
    }
    terminal_size::terminal_size_of(io::stdout()).map_or(80, |(columns, _)| usize::from(columns.0))
}
