//! Output on stdout: the results of read-only commands as JSON, YAML, jsonpath or text.

use std::borrow::Cow;

use crate::cli::args::global::OutputFormat;
use crate::cli::environment::Scope;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::format::document::Document;
use crate::render::format::json::add_failures;
use crate::render::format::jsonpath;
use crate::render::term::text::{sanitize, sanitize_json};

/// Serializes the value. `None` for human-readable formats.
pub(crate) fn document<'a, D: Into<Document<'a>>>(
    format: &OutputFormat,
    value: impl FnOnce() -> D,
) -> CommandResult<Option<String>> {
    match format {
        OutputFormat::Json => Ok(Some(escaped_json(&with_failures(value())))),
        OutputFormat::Yaml => yaml(&with_failures(value())).map(Some),
        OutputFormat::JsonPath(template) => {
            let text = jsonpath::print(template, &with_failures(value()).to_value());
            text.map(|text| Some(escape_controls(&text)))
                .map_err(|reason| CommandError::usage(format!("-o jsonpath: {reason}")))
        }
        _ => Ok(None),
    }
}

pub(crate) fn with_failures<'a>(value: impl Into<Document<'a>>) -> Document<'a> {
    let mut document = value.into();
    add_failures(&mut document.fields, &Scope::current().failures.failures());
    document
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
