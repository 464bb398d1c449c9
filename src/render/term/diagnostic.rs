//! Warnings and notes. They stay typed until they are printed, so that each is said once, with all of its subjects.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::style::Line;
use super::text;

/// Further subjects are only counted.
const MAX_SUBJECTS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Severity {
    /// The user may have to act on it.
    Warning,
    Note,
    /// What the command does or has found. It has no label.
    Info,
}

impl Severity {
    const fn label(self) -> &'static str {
        match self {
            Self::Warning => "Warning: ",
            Self::Note => "Note: ",
            Self::Info => "",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Diagnostic {
    severity: Severity,
    /// The workloads or pods for which it holds. There are none if the command has only one.
    subjects: Vec<String>,
    pub text: Line,
}

impl Diagnostic {
    pub(crate) fn new(severity: Severity, text: impl Into<Line>) -> Self {
        Self { severity, subjects: Vec::new(), text: text.into().sanitized() }
    }

    pub(crate) fn warning(text: impl Into<Line>) -> Self {
        Self::new(Severity::Warning, text)
    }

    pub(crate) fn note(text: impl Into<Line>) -> Self {
        Self::new(Severity::Note, text)
    }

    pub(crate) fn info(text: impl Into<Line>) -> Self {
        Self::new(Severity::Info, text)
    }

    #[must_use]
    pub(crate) fn about(mut self, subjects: impl IntoIterator<Item = String>) -> Self {
        self.subjects.extend(subjects);
        self
    }

    pub(crate) fn line(&self) -> Line {
        let names = text::list(self.subjects.iter().map(String::as_str), MAX_SUBJECTS);
        let separator = if names.is_empty() { "" } else { ": " };
        Line::from(format!("{}{names}{separator}", self.severity.label())).then(self.text.clone())
    }

    /// Further lines start below the text, so that words from the cluster cannot pass for a new line of output.
    pub(crate) fn wrap(&self, columns: usize) -> String {
        self.line().wrap_indented(self.severity.label().len(), columns, false) + "\n"
    }

    fn says_the_same(&self, other: &Self) -> bool {
        self.severity == other.severity && self.text.to_plain() == other.text.to_plain()
    }
}

/// One for each distinct text, in the order of their first mention.
pub(crate) fn grouped(diagnostics: impl IntoIterator<Item = Diagnostic>) -> Vec<Diagnostic> {
    let mut groups = Vec::<Diagnostic>::new();
    for diagnostic in diagnostics {
        match groups.iter_mut().find(|group| group.says_the_same(&diagnostic)) {
            Some(group) => {
                let further = diagnostic.subjects.into_iter().filter(|subject| !group.subjects.contains(subject));
                group.subjects.extend(further.collect::<Vec<_>>());
            }
            None => groups.push(diagnostic),
        }
    }
    groups
}

/// Like [`grouped`], with the most common first, for a list that may be cut short.
pub(crate) fn most_common_first(diagnostics: impl IntoIterator<Item = Diagnostic>) -> Vec<Diagnostic> {
    let mut groups = grouped(diagnostics);
    groups.sort_by_cached_key(|group| (std::cmp::Reverse(group.subjects.len()), group.text.to_plain()));
    groups
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Mention {
    text: String,
    subject: Option<String>,
}

/// What a command has told its user so far. Its clones share that.
#[derive(Clone, Default, Debug)]
pub struct Said(Arc<Mutex<BTreeSet<Mention>>>);

impl Said {
    /// The text of those that are new, grouped and wrapped. They count as said from now on.
    pub(crate) fn say(&self, diagnostics: impl IntoIterator<Item = Diagnostic>, columns: usize) -> String {
        grouped(diagnostics).into_iter().filter_map(|group| self.new_part(group)).map(|new| new.wrap(columns)).collect()
    }

    /// Whether the text has been said about anything.
    pub(crate) fn includes(&self, text: &str) -> bool {
        self.mentions().iter().any(|mention| mention.text == text)
    }

    /// For a command that starts over with other input.
    pub(crate) fn forget(&self) {
        self.mentions().clear();
    }

    fn new_part(&self, mut group: Diagnostic) -> Option<Diagnostic> {
        let text = group.text.to_plain();
        let mut mentions = self.mentions();
        if group.subjects.is_empty() {
            return mentions.insert(Mention { text, subject: None }).then_some(group);
        }

        group.subjects.retain(|name| mentions.insert(Mention { text: text.clone(), subject: Some(name.clone()) }));
        (!group.subjects.is_empty()).then_some(group)
    }

    fn mentions(&self) -> MutexGuard<'_, BTreeSet<Mention>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(subject: &str, text: &str) -> Diagnostic {
        Diagnostic::warning(text).about([subject.to_owned()])
    }

    #[test]
    fn a_text_is_said_once_with_its_subjects() {
        let said = Said::default();
        let first = [warning("a", "it is slow"), Diagnostic::note("see the log"), warning("b", "it is slow")];
        assert_eq!(said.say(first.clone(), 80), "Warning: a, b: it is slow\nNote: see the log\n");
        assert_eq!(said.say(first, 80), "");
        assert_eq!(said.say([warning("b", "it is slow"), warning("c", "it is slow")], 80), "Warning: c: it is slow\n");
    }

    #[test]
    fn text_from_the_cluster_cannot_start_a_line() {
        let text = Diagnostic::warning("one two\nerror: three").wrap(20);
        assert_eq!(text, "Warning: one\n         two\\nerror:\n         three\n");
    }
}
