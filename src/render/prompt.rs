//! The layout of confirmation prompts: a title, labeled fields and warnings.

use std::fmt::{self, Write as _};

use super::decreases::Field;
use super::term::diagnostic::Diagnostic;
use super::term::style::Line;
use super::term::text::pad;

/// The width of the label column, including the indent and the gap.
const LABEL_WIDTH: usize = 13;

/// What the user is asked to confirm. `Display` is the single-line form for errors.
#[derive(Clone, Debug, Default)]
pub(crate) struct Prompt {
    /// The operation, with its workload, namespace and context.
    title: String,
    fields: Vec<(&'static str, Line)>,
    warnings: Vec<Diagnostic>,
    /// It asks for the next step of a run, whose earlier steps may be those of the same command.
    kind: PromptKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum PromptKind {
    #[default]
    Change,
    Approval,
}

impl Prompt {
    /// The label of the duration.
    pub(crate) const TIME: &str = "time";

    pub(crate) fn new(title: impl Into<String>) -> Self {
        Self { title: title.into(), ..Self::default() }
    }

    #[must_use]
    pub(crate) fn field(self, label: &'static str, value: impl Into<String>) -> Self {
        self.fields(label, [value.into()])
    }

    /// Adds one line per value. Only the first line has the label.
    #[must_use]
    pub(crate) fn fields(self, label: &'static str, values: impl IntoIterator<Item = String>) -> Self {
        self.lines(label, values.into_iter().map(Line::from))
    }

    /// Like [`Self::fields`], for values that may have commands.
    #[must_use]
    pub(crate) fn lines(mut self, label: &'static str, values: impl IntoIterator<Item = Line>) -> Self {
        let labels = std::iter::once(label).chain(std::iter::repeat(""));
        self.fields.extend(labels.zip(values));
        self
    }

    #[must_use]
    pub(crate) fn labeled(mut self, fields: impl IntoIterator<Item = Field>) -> Self {
        self.fields.extend(fields.into_iter().map(|field| (field.label, field.text)));
        self
    }

    #[must_use]
    pub(crate) fn warnings(mut self, warnings: impl IntoIterator<Item = impl Into<Line>>) -> Self {
        self.warnings.extend(warnings.into_iter().map(Diagnostic::warning));
        self
    }

    #[must_use]
    pub(crate) fn approving(self, step: Option<String>) -> Self {
        let kind = if step.is_some() { PromptKind::Approval } else { self.kind };
        Self { kind, ..self.fields("approve", step) }
    }

    /// What is said if the user declines.
    pub(crate) const fn declined(&self) -> &'static str {
        match self.kind {
            PromptKind::Change => "cancelled; this request changed nothing",
            PromptKind::Approval => "the step is not approved",
        }
    }

    /// The sanitized text, wrapped to `columns`. The caller appends the yes/no question.
    pub(crate) fn render(&self, columns: usize) -> String {
        let line = |label: &str, value: Line| Line::from(label).then(value.sanitized()).wrap(columns, false) + "\n";
        let fields =
            self.fields.iter().map(|(label, value)| line(&pad(&format!("  {label}  "), LABEL_WIDTH), value.clone()));

        let mut sections = vec![line("", self.title.clone().into()), fields.collect::<String>()];
        sections.extend(self.warnings.iter().map(|warning| warning.wrap(columns)));
        sections.retain(|section| !section.is_empty());
        sections.join("\n") + if sections.len() > 1 { "\n" } else { "" }
    }
}

impl<T: AsRef<str> + ?Sized> From<&T> for Prompt {
    fn from(title: &T) -> Self {
        Self::new(title.as_ref())
    }
}

impl fmt::Display for Prompt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.title.trim_end_matches('.'))?;
        for (label, value) in &self.fields {
            write!(f, "; {label}{}{}", if label.is_empty() { "" } else { ": " }, value.to_plain())?;
        }
        f.write_char('.')?;
        self.warnings.iter().try_for_each(|warning| write!(f, " {}.", warning.line().to_plain().trim_end_matches('.')))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_and_warnings_have_their_own_lines() {
        let prompt = Prompt::new("Resize deployment/web.")
            .fields("change", ["app: requests.cpu 100m → 250m".to_owned(), "log: \x1b[2J".to_owned()])
            .fields("startup", None)
            .field("pods", "3 of 3")
            .warnings(["startup is not tested".to_owned()]);
        let expected = [
            "Resize deployment/web.",
            "",
            "  change     app: requests.cpu 100m →",
            "             250m",
            "             log: \\x1b[2J",
            "  pods       3 of 3",
            "",
            "Warning: startup is not tested",
            "",
            "",
        ];
        assert_eq!(prompt.render(40), expected.join("\n"));
        assert_eq!(Prompt::from("Remove 2 policies.").render(40), "Remove 2 policies.\n");
    }
}
