//! Messages on stderr and results on stdout, wrapped to the terminal.

use std::io::{self, Write};

use super::progress;
use crate::cli::environment::{self, Scope, Stream};
use crate::core::model::suggestion::Hint;
use crate::error::CommandResult;
use crate::render::format::json::add_failures;
use crate::render::term::diagnostic::{Diagnostic, Severity};
use crate::render::term::style::Line;
use crate::render::term::text::wrap_paragraphs;

/// The minimum width for wrapping. A narrower terminal wraps the lines itself.
const MIN_COLUMNS: usize = 40;

/// Writes preformatted text to stderr, ignoring errors.
pub(crate) fn write_stderr_verbatim(text: &str) {
    progress::suspend(|| drop(environment::current().stderr().write_all(text.as_bytes())));
}

pub(crate) fn notice(message: &str) -> serde_json::Value {
    let mut line =
        serde_json::json!({"at": environment::current().now(), "kind": "Notice", "level": "info", "message": message});
    add_failures(&mut line, &Scope::current().failures.failures());
    line
}

/// Names the reads that have failed since the last call.
pub(crate) fn say_not_read() {
    if let Some(reads) = Scope::current().failures.take_unreported() {
        say_field("not read", &reads);
    }
}

/// For a document that is read without the command's stderr.
pub(crate) fn not_read_note() -> Option<String> {
    Scope::current().failures.summary().map(|reads| format!("not read: {reads}"))
}

pub(crate) fn say_field(label: &str, text: &str) {
    let label = format!("{label}   ");
    let line = Line::from(format!("{label}{text}")).sanitized();
    write_stderr_verbatim(&(line.wrap_indented(label.len(), stderr_columns(), false) + "\n"));
}

/// Writes warnings and notes to stderr. What the command has already said is left out.
pub(crate) fn say(diagnostics: impl IntoIterator<Item = Diagnostic>) {
    let text = Scope::current().said.say(diagnostics, stderr_columns());
    if !text.is_empty() {
        write_stderr_verbatim(&text);
    }
}

/// Whether its text has been said about anything.
pub(crate) fn has_said(diagnostic: &Diagnostic) -> bool {
    Scope::current().said.includes(&diagnostic.text.to_plain())
}

/// Gives the commands of each message the connection flags of the command line.
fn say_as(severity: Severity, messages: &[impl Into<Hint> + Clone]) {
    let flags = Scope::current().invocation.get().map_or_default(|invocation| invocation.flags.clone());
    say(messages.iter().map(|message| Diagnostic::new(severity, flags.line(message.clone()))));
}

pub(crate) fn warn(warnings: &[impl Into<Hint> + Clone]) {
    say_as(Severity::Warning, warnings);
}

pub(crate) fn note(message: impl Into<Hint>) {
    say_as(Severity::Note, &[message.into()]);
}

/// Prints notices to stderr, such as which Prometheus was discovered.
pub(crate) fn inform(notices: &[impl Into<Hint> + Clone]) {
    say_as(Severity::Info, notices);
}

/// Writes prose to stderr, word-wrapped if it is a terminal.
pub(crate) fn write_stderr(text: &str) {
    write_stderr_verbatim(&wrap_paragraphs(text, stderr_columns()));
}

pub(crate) fn stderr_size() -> Option<(u16, u16)> {
    environment::current().terminal_size(Stream::Stderr)
}

/// The width of the terminal on stderr, or `usize::MAX`.
pub(crate) fn stderr_columns() -> usize {
    stderr_size().map_or(usize::MAX, |(columns, _)| usize::from(columns).max(MIN_COLUMNS))
}

/// Like `write_stderr`, for stdout.
pub(crate) fn print_wrapped(text: &str) -> CommandResult<()> {
    print(&wrap_paragraphs(text, stdout_columns()))
}

/// Writes to stdout verbatim. A closed pipe is not an error.
pub(crate) fn print(text: &str) -> CommandResult<()> {
    let mut out = environment::current().stdout();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// The width of stdout. Unlimited if it is not a terminal, so piped output is never truncated.
pub(crate) fn stdout_columns() -> usize {
    if !environment::is_terminal(Stream::Stdout) {
        return usize::MAX;
    }
    environment::current().terminal_size(Stream::Stdout).map_or(80, |(columns, _)| usize::from(columns))
}

/// The height of stdout. Unlimited if it is not a terminal.
pub(crate) fn stdout_rows() -> usize {
    if !environment::is_terminal(Stream::Stdout) {
        return usize::MAX;
    }
    environment::current().terminal_size(Stream::Stdout).map_or(24, |(_, rows)| usize::from(rows))
}
