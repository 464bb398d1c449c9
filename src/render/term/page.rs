//! A page of text for stdout: labeled fields, tables and blank lines, word-wrapped to the terminal.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

use super::diagnostic::Diagnostic;
use super::style::Line;
use super::text;
use crate::core::model::suggestion::Hint;
use crate::render::connection_flags::ConnectionFlags;

/// A page builder. Input must already be sanitized (`text::sanitize`); tables sanitize their own cells.
#[derive(Debug)]
pub(crate) struct Page {
    line_width: usize,
    text: String,
    flags: ConnectionFlags,
}

/// The width of the label column, including the padding.
const LABEL_WIDTH: usize = 11;
/// A value that wraps to more lines than this is truncated.
const MAX_LINES: usize = 12;

impl Page {
    /// `line_width` is the terminal width, or `usize::MAX` to disable wrapping.
    pub(crate) fn new(line_width: usize) -> Self {
        Self { line_width, text: String::new(), flags: ConnectionFlags::default() }
    }

    /// Sets the flags that suggested commands repeat.
    pub(crate) fn with_flags(self, flags: &ConnectionFlags) -> Self {
        Self { flags: flags.clone(), ..self }
    }

    /// Hints or suggestions under one label. They need not be sanitized.
    pub(crate) fn hints(&mut self, name: &str, hints: impl IntoIterator<Item = impl Into<Hint>>) {
        self.labeled(name, hints.into_iter().map(|hint| self.flags.hint_line(hint)).collect());
    }

    /// Messages of `core` under one label. They need not be sanitized.
    pub(crate) fn messages(&mut self, name: &str, messages: impl IntoIterator<Item = impl Into<Hint>>) {
        self.labeled(name, messages.into_iter().map(|message| self.flags.line(message)).collect());
    }

    /// A hint on a line of its own.
    pub(crate) fn hint(&mut self, hint: impl Into<Hint>) {
        let _ = writeln!(self.text, "{}", self.flags.hint_line(hint).wrap(self.line_width, false));
    }

    pub(crate) fn diagnostic(&mut self, diagnostic: &Diagnostic) {
        self.text.push_str(&diagnostic.wrap(self.line_width));
    }

    fn labeled(&mut self, name: &str, values: Vec<Line>) {
        for (index, value) in values.into_iter().enumerate() {
            self.add_field(if index == 0 { name } else { "" }, &value);
        }
    }

    pub(crate) const fn line_width(&self) -> usize {
        self.line_width
    }

    /// `name       value`. An empty name continues the previous field.
    pub(crate) fn field(&mut self, name: &str, value: &str) {
        self.add_field(name, &value.into());
    }

    fn add_field(&mut self, name: &str, value: &Line) {
        let width = self.line_width.saturating_sub(LABEL_WIDTH).max(LABEL_WIDTH);
        for (index, line) in wrap(value, width).iter().enumerate() {
            let label = text::pad(if index == 0 { name } else { "" }, LABEL_WIDTH);
            // Keep a space after a label that fills its column.
            let separator = if label.ends_with(' ') || line.is_empty() { "" } else { " " };
            let _ = writeln!(self.text, "{}", format!("{label}{separator}{line}").trim_end());
        }
    }

    /// Several values under one label.
    pub(crate) fn fields(&mut self, name: &str, values: &[String]) {
        self.labeled(name, values.iter().cloned().map(Line::from).collect());
    }

    pub(crate) fn line(&mut self, line: &str) {
        for line in wrap(&line.into(), self.line_width) {
            let _ = writeln!(self.text, "{line}");
        }
    }

    /// Adds a blank line, unless the page is empty or already ends with one.
    pub(crate) fn gap(&mut self) {
        if !self.text.is_empty() && !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    pub(crate) fn table(&mut self, table: &impl Display) {
        let _ = write!(self.text, "{table}");
    }

    /// The page, without trailing blank lines.
    pub(crate) fn into_text(mut self) -> String {
        self.text.truncate(self.text.trim_end().len());
        self.text.push('\n');
        self.text
    }
}

/// Word-wraps a value. A command is not broken, so that it can be pasted.
pub(crate) fn wrap(value: &Line, line_width: usize) -> Vec<String> {
    if value.has_command() {
        return value.wrap(line_width, false).split('\n').take(MAX_LINES).map(str::to_owned).collect();
    }
    text::wrap(&value.to_plain(), line_width, MAX_LINES).into_iter().map(Cow::into_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::model::suggestion::{Suggestion, hint};

    #[test]
    fn a_command_is_not_broken() {
        let mut page = Page::new(40);
        page.hints(
            "next",
            [hint!["to keep it: ", Suggestion::kapr("adopt").operand("deployment/web").in_namespace("shop")]],
        );
        assert_eq!(page.into_text(), "next       to keep it:\n           kubectl kapr adopt deployment/web -n shop\n");
    }

    #[test]
    fn values_wrap_with_a_hanging_indent() {
        let mut page = Page::new(40);
        page.field("workload", "deployment/web");
        page.field("note", "one two three four five six seven eight");
        page.gap();
        page.line("the end");
        let want =
            "workload   deployment/web\nnote       one two three four five six\n           seven eight\n\nthe end\n";
        assert_eq!(page.into_text(), want);
    }
}
