//! The `-o` formats of each command, for help and validation.

use super::global::{JSONPATH, OutputFormat};
use crate::error::{CommandError, CommandResult};

/// Formats of mutating commands, which stream events.
const STREAMING: &[&str] = &["table", "wide", "json"];
/// Formats of commands that print one document.
const DOCUMENT: &[&str] = &["table", "wide", "json", "yaml", JSONPATH];

/// The same, and the text of a pull request.
const FOR_REVIEW: &[&str] = &["table", "wide", "json", "yaml", "markdown", JSONPATH];

/// Formats by command path. Commands that are not listed ignore `-o`.
const FORMATS: &[(&str, &[&str])] = &[
    ("rollout", STREAMING),
    ("resume", STREAMING),
    ("rollback", STREAMING),
    ("abort", STREAMING),
    ("evict", STREAMING),
    ("respond", STREAMING),
    ("demo", STREAMING),
    ("adopt", STREAMING),
    ("plan", FOR_REVIEW),
    ("recommend", &["table", "wide", "json", "yaml", "markdown", "csv", JSONPATH]),
    ("status", &["table", "wide", "json", "yaml", "name", "csv", JSONPATH]),
    ("history", DOCUMENT),
    ("report", &["html", "markdown", "json", "yaml", JSONPATH]),
    ("denied", DOCUMENT),
    ("allow", &["table", "name"]),
    ("persist status", DOCUMENT),
    ("persist policy", &["table", "yaml"]),
    ("persist clear", &["table", "name"]),
    ("persist prune", &["table", "name"]),
    ("job", &["table", "yaml"]),
    ("commit", &["table", "json", "yaml", JSONPATH]),
    ("check", &["table", "json", "yaml", JSONPATH]),
];

/// The formats of a command, such as `persist status`.
pub(crate) fn of(command: &str) -> &'static [&'static str] {
    FORMATS.iter().find(|(name, _)| *name == command).map_or(&[], |(_, formats)| formats)
}

/// Rejects a format that the command does not support.
pub(crate) fn validate(output: &OutputFormat, command: &str) -> CommandResult<()> {
    output.expect_one_of(of(command)).map_err(CommandError::usage)
}
