//! Lines of styled spans, measured and truncated as plain text and colored last.
//!
//! Only the 16 standard colors are used, with no background, so the terminal theme applies. Yellow and cyan are for
//! symbols only, since they are hard to read as text on a light background. Color is never the only signal.

use std::borrow::Cow;
use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};

use super::text;

/// The semantic style of a span.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TextStyle {
    Plain,
    /// To be pasted, so it is never broken.
    Command,
    Strong,
    /// De-emphasized.
    Faint,
    Good,
    Bad,
    /// A wait or a warning.
    Attention,
    InFlight,
}

impl TextStyle {
    fn style(self) -> Style {
        match self {
            Self::Plain | Self::Command => Style::new(),
            Self::Strong => Style::new().bold(),
            Self::Faint => Style::new().dimmed(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
            Self::Attention => AnsiColor::Yellow.on_default(),
            Self::InFlight => AnsiColor::Cyan.on_default(),
        }
    }
}

/// One line. Input must already be sanitized (`text::sanitize`).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Line {
    spans: Vec<(TextStyle, Cow<'static, str>)>,
}

impl Line {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub(crate) fn with(mut self, style: TextStyle, text: impl Into<Cow<'static, str>>) -> Self {
        self.add(style, text);
        self
    }

    pub(crate) fn add(&mut self, style: TextStyle, text: impl Into<Cow<'static, str>>) {
        let text = text.into();
        if !text.is_empty() {
            self.spans.push((style, text));
        }
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.spans.extend(other.spans);
    }

    #[must_use]
    pub(crate) fn then(mut self, other: impl Into<Self>) -> Self {
        self.append(other.into());
        self
    }

    #[must_use]
    pub(crate) fn sanitized(mut self) -> Self {
        for (_, span) in &mut self.spans {
            *span = text::sanitize(span).into_owned().into();
        }
        self
    }

    pub(crate) fn has_command(&self) -> bool {
        self.spans.iter().any(|(style, _)| *style == TextStyle::Command)
    }

    /// Removes the command with which the line ends. Empty if there is none.
    pub(crate) fn take_last_command(&mut self) -> String {
        let last_prose = self.spans.iter().rposition(|(style, _)| *style != TextStyle::Command);
        Self { spans: self.spans.split_off(last_prose.map_or(0, |index| index + 1)) }.to_plain()
    }

    pub(crate) fn to_plain(&self) -> String {
        self.spans.iter().map(|(_, text)| text.as_ref()).collect()
    }

    /// Word-wraps the line as `text::wrap_hanging` does, and keeps each command whole.
    pub(crate) fn wrap(&self, columns: usize, colored: bool) -> String {
        self.wrap_indented(text::value_column(&self.to_plain()), columns, colored)
    }

    /// Like [`Self::wrap`], with further lines that start at the column `indent`.
    pub(crate) fn wrap_indented(&self, indent: usize, columns: usize, colored: bool) -> String {
        let mut out = String::new();
        let mut commands = Vec::new();
        for (text_style, span) in &self.spans {
            let start = out.len();
            let style = if colored { text_style.style() } else { Style::new() };
            let _ = write!(out, "{style}{span}{style:#}");
            commands.extend((*text_style == TextStyle::Command).then_some(start..out.len()));
        }
        text::wrap_around(out.trim_end(), &commands, indent, columns)
    }

    pub(crate) fn width(&self) -> usize {
        self.spans.iter().map(|(_, text)| text::width(text)).sum()
    }

    /// Renders the line in at most `columns` columns, without trailing spaces.
    pub(crate) fn render(&self, columns: usize, colored: bool) -> String {
        let mut remaining = columns;
        let is_truncated = self.width() > columns;
        let mut visible: Vec<(TextStyle, Cow<'_, str>)> = Vec::with_capacity(self.spans.len());
        for (text_style, span) in &self.spans {
            let span_width = text::width(span);
            if is_truncated && span_width >= remaining {
                // `truncate` adds an ellipsis only to text that is too wide, so pad a span that fits exactly.
                let too_wide =
                    if span_width > remaining { Cow::Borrowed(span.as_ref()) } else { Cow::Owned(format!("{span} ")) };
                visible.push((*text_style, text::truncate(&too_wide, remaining).into_owned().into()));
                break;
            }
            remaining -= span_width;
            visible.push((*text_style, Cow::Borrowed(span)));
        }
        // Remove trailing spaces, which may extend over several spans.
        while let Some((_, last)) = visible.last_mut() {
            let trimmed = last.trim_end().to_owned();
            if !trimmed.is_empty() {
                *last = Cow::Owned(trimmed);
                break;
            }
            visible.pop();
        }
        let mut out = String::new();
        for (text_style, span) in visible {
            let style = if colored { text_style.style() } else { Style::new() };
            let _ = write!(out, "{style}{span}{style:#}");
        }
        out
    }
}

impl From<String> for Line {
    fn from(prose: String) -> Self {
        Self::new().with(TextStyle::Plain, prose)
    }
}

impl From<&str> for Line {
    fn from(prose: &str) -> Self {
        prose.to_owned().into()
    }
}

/// The lines as text for a terminal of `columns`.
pub(crate) fn wrap_lines(lines: impl IntoIterator<Item = Line>, columns: usize, colored: bool) -> String {
    lines.into_iter().map(|line| line.wrap(columns, colored) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(20, "abc def")]
    #[case(7, "abc def")]
    #[case(6, "abc d…")]
    #[case(4, "abc…")]
    #[case(3, "ab…")]
    #[case(1, "…")]
    #[case(0, "")]
    fn a_line_is_cut_with_an_ellipsis(#[case] columns: usize, #[case] want: &str) {
        let line = Line::new().with(TextStyle::Plain, "abc").with(TextStyle::Plain, " def");
        assert_eq!(line.render(columns, false), want);
    }

    #[test]
    fn only_visible_spans_are_colored() {
        let line = Line::new().with(TextStyle::Plain, "a ").with(TextStyle::Bad, "bad").with(TextStyle::Plain, "   ");
        assert_eq!(line.render(80, true), "a \x1b[31mbad\x1b[0m");
        assert_eq!(line.render(80, false), "a bad");
    }

    proptest! {
        #[test]
        fn never_wider_than_the_terminal(pieces in proptest::collection::vec("[a-z日 ]{0,12}", 0..8), columns in 0usize..60) {
            let mut line = Line::new();
            for piece in pieces {
                line.add(TextStyle::Plain, piece);
            }
            prop_assert!(text::width(&line.render(columns, false)) <= columns);
        }
    }

    #[test]
    fn a_command_is_never_broken() {
        let command = Line::new().with(TextStyle::Command, "any-tool get pods").with(TextStyle::Command, " > a file");
        let line = Line::from("hint: run ").then(command.clone()).then(", and read that");
        assert_eq!(line.wrap(20, false), "hint: run\nany-tool get pods > a file,\nand read that");

        let field = Line::new().with(TextStyle::Faint, "  next  ").then(command);
        assert_eq!(field.wrap(20, true), "\x1b[2m  next  \x1b[0many-tool get pods > a file");
    }
}
