//! Output on stdout: the results of read-only commands as JSON, YAML, jsonpath or text, and a run's summary.

use std::borrow::Cow;
use std::io::{self, Write};

use super::streams::stdout_columns;
use crate::cli::args::global::OutputFormat;
use crate::cli::environment;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::format::document::Document;
use crate::render::format::jsonpath;
use crate::render::term::text::{sanitize, sanitize_json, wrap_hanging_lines};

/// Serializes the value. `None` for human-readable formats.
pub(crate) fn document<'a, D: Into<Document<'a>>>(
    format: &OutputFormat,
    value: impl FnOnce() -> D,
) -> CommandResult<Option<String>> {
    match format {
        OutputFormat::Json => Ok(Some(escaped_json(&value().into()))),
        OutputFormat::Yaml => yaml(&value().into()).map(Some),
        OutputFormat::JsonPath(template) => {
            let text = jsonpath::print(template, &value().into().to_value());
            text.map(|text| Some(escape_controls(&text)))
                .map_err(|reason| CommandError::usage(format!("-o jsonpath: {reason}")))
        }
        _ => Ok(None),
    }
}

/// Escapes control characters, except the tabs and newlines that a template may add.
fn escape_controls(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(sanitize).collect::<Vec<_>>().join("\t");
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Serializes as JSON with terminal control characters escaped.
fn escaped_json(value: &Document<'_>) -> String {
    let text = value.to_pretty_json();
    if let Cow::Owned(escaped) = sanitize_json(&text) { escaped } else { text }
}

pub(crate) fn yaml(value: &Document<'_>) -> CommandResult<String> {
    let text = serde_saphyr::to_string(value).map_err(|error| CommandError::new(ErrorKind::Unexpected, error))?;
    // If the YAML contains control characters, print escaped JSON, which is also valid YAML.
    let is_printable = text.lines().all(|line| sanitize(line) == line);
    Ok(if is_printable { text } else { escaped_json(value) })
}

/// The writer for a run's summary. Lines are wrapped only on a terminal.
pub(crate) fn summary_writer(format: &OutputFormat) -> Box<dyn Write + Send> {
    // A width of `usize::MAX` means that stdout is not a terminal.
    match (format, stdout_columns()) {
        (OutputFormat::Json, _) | (_, usize::MAX) => environment::current().stdout(),
        (_, columns) => Box::new(WrappingWriter { out: environment::current().stdout(), columns }),
    }
}

/// Word-wraps stdout. Each write must consist of whole lines.
struct WrappingWriter {
    out: Box<dyn Write + Send>,
    columns: usize,
}

impl Write for WrappingWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.out.write_all(wrap_hanging_lines(&String::from_utf8_lossy(text), self.columns).as_bytes())?;
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
