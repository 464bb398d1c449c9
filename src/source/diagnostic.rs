//! Diagnostics for input files: a message, a position and a source snippet.
//!
//! All displayed input is sanitized, so a file cannot inject terminal escape sequences. Source lines that may contain a
//! secret are omitted.

use std::fmt;

use crate::core::base::quote::{escape_unprintable, is_unprintable};

/// A span in a text. Lines and columns start at 1 and count characters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SourceSpan {
    pub line: usize,
    pub column: usize,
    /// How many characters to underline.
    pub width: usize,
}

/// A parse error that is not yet associated with a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InputError {
    pub span: Option<SourceSpan>,
    pub text: String,
}

impl InputError {
    pub fn at(span: SourceSpan, text: impl Into<String>) -> Self {
        Self { span: Some(span), text: text.into() }
    }

    /// An error at the start of a line.
    pub(crate) fn at_line(line: usize, text: impl Into<String>) -> Self {
        Self::at(SourceSpan { line, column: 1, width: 1 }, text)
    }

    /// Attaches the file's name and a snippet of its `content`.
    pub(crate) fn in_source(self, source: &str, content: &str) -> Diagnostic {
        let snippet = self.span.and_then(|span| snippet(content, span));
        Diagnostic { source_name: escape_unprintable(source), span: self.span, text: self.text, snippet }
    }
}

/// Displays as `FILE:LINE:COLUMN: message`, followed by the underlined source line.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct Diagnostic {
    source_name: String,
    span: Option<SourceSpan>,
    text: String,
    snippet: Option<String>,
}

impl Diagnostic {
    /// The message, without the position.
    pub fn message(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source_name)?;
        if let Some(span) = self.span {
            write!(f, ":{}:{}", span.line, span.column)?;
        }
        write!(f, ": {}", self.text)?;
        self.snippet.as_ref().map_or(Ok(()), |snippet| write!(f, "\n{snippet}"))
    }
}

/// Maximum width of a snippet.
const SNIPPET_WIDTH: usize = 100;

/// Words that mark a line, and the lines nested under it, as possibly secret. Prometheus settings can hold credentials.
const SECRET_WORDS: [&str; 8] =
    ["authorization", "bearer", "cookie", "headers", "password", "prometheus", "secret", "token"];

/// Whether the line or one of its YAML ancestors may contain a secret.
fn may_hold_a_secret(content: &str, line_number: usize) -> bool {
    // Indentation in half columns. A dash adds one, because a list item may be in the same column as its parent key.
    let indent =
        |line: &str| 2 * (line.len() - line.trim_start().len()) + usize::from(line.trim_start().starts_with('-'));
    let lines = content.lines().take(line_number).collect::<Vec<_>>();
    // Going upward, each ancestor is the next line with less indentation.
    let mut child_indent = usize::MAX;
    lines.iter().rev().any(|line| {
        if line.trim().is_empty() || indent(line) >= child_indent {
            return false;
        }
        // The depth of a line that is indented with a tab is unknown, so it rules out no ancestor.
        if !line.trim_start_matches(' ').starts_with('\t') {
            child_indent = indent(line);
        }
        let lowercase = line.to_ascii_lowercase();
        let has_url_credentials = line.contains("://") && line.contains(['@', '?']);
        has_url_credentials || SECRET_WORDS.iter().any(|word| lowercase.contains(word))
    })
}

/// The underlined source line, truncated around the span. `None` if it may contain a secret.
fn snippet(content: &str, span: SourceSpan) -> Option<String> {
    let line = content.lines().nth(span.line.checked_sub(1)?)?;
    if may_hold_a_secret(content, span.line) {
        return None;
    }
    let column = span.column.checked_sub(1)?;
    let skipped = column.saturating_sub(SNIPPET_WIDTH / 2);
    let shown = line.chars().skip(skipped).take(SNIPPET_WIDTH).map(|c| if is_unprintable(c) { ' ' } else { c });
    let shown = shown.collect::<String>();
    let number = span.line.to_string();
    let gutter = " ".repeat(number.len());
    let remaining = SNIPPET_WIDTH - (column - skipped);
    let mark = format!("{}{}", " ".repeat(column - skipped), "^".repeat(span.width.clamp(1, remaining)));
    Some(format!("{gutter} |\n{number} | {}\n{gutter} | {mark}", shown.trim_end()))
}

#[cfg(test)]
mod tests {
    use insta::assert_snapshot;
    use proptest::prelude::*;

    use super::*;
    use crate::core::base::quote::quote;

    fn diagnostic(content: &str, line: usize, column: usize, width: usize) -> String {
        InputError::at(SourceSpan { line, column, width }, "wrong").in_source("web.yaml", content).to_string()
    }

    #[test]
    fn the_span_is_underlined_in_its_source_line() {
        assert_snapshot!(diagnostic("a: 1\nbb: 22\n", 2, 5, 2), @r"
        web.yaml:2:5: wrong
          |
        2 | bb: 22
          |     ^^
        ");
        let long = format!("{}bad{}", "x".repeat(300), "y".repeat(300));
        assert_snapshot!(diagnostic(&long, 1, 301, 3), @r"
        web.yaml:1:301: wrong
          |
        1 | xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxbadyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy
          |                                                   ^^^
        ");
    }

    #[test]
    fn a_line_with_a_secret_is_not_shown() {
        assert_eq!(diagnostic("a: 1\nurl: http://ann:hunter2@h/\n", 2, 1, 3), "web.yaml:2:1: wrong");
        assert_eq!(diagnostic("headers:\n  X-Api-Key: @hunter2\n", 2, 14, 1), "web.yaml:2:14: wrong");
        assert_eq!(diagnostic("a:\n  headers:\n    b: 1\n\tX-Api-Key: hunter2\n", 4, 1, 1), "web.yaml:4:1: wrong");
        assert_eq!(diagnostic("headers:\n- X-Api-Key: hunter2\n", 2, 1, 1), "web.yaml:2:1: wrong");
        assert_eq!(diagnostic("- name: DB_PASSWORD\n  value: hunter2\n", 2, 1, 1), "web.yaml:2:1: wrong");
        assert_eq!(diagnostic("headers: {Authorization: Basic hunter2}\n", 1, 1, 3), "web.yaml:1:1: wrong");
    }

    #[test]
    fn escape_sequences_do_not_reach_the_terminal() {
        assert_eq!(quote("a\u{1b}[2Jb\u{202e}c"), "\"a\\u{1b}[2Jb\\u{202e}c\"");
        assert!(!diagnostic("k: \u{1b}[31m\r\n", 1, 4, 1).contains('\u{1b}'));
    }

    proptest! {
        #[test]
        fn no_control_character_survives(text in "\\PC*|[\\x00-\\x1f\\x7f-\\x9f\u{200b}-\u{206f}\u{e0001}a]*") {
            prop_assert!(!escape_unprintable(&text).chars().any(is_unprintable));
        }

        #[test]
        fn arbitrary_spans_do_not_panic(text in "(.|\n){0,80}", line in 0usize..9, column in 0usize..200, width in 0usize..300) {
            let _ = diagnostic(&text, line, column, width);
        }
    }
}
