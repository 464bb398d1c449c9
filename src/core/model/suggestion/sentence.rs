//! A sentence with suggested commands, which stay values until it is printed.

use std::cmp::Ordering;

use serde::{Serialize, Serializer};

use super::{BranchArgs, Program, REQUIRE_CANARY, Scope, Suggestion, Verb};

/// A sentence that may contain suggested commands. It has no `Display`, so that `format!` cannot drop their flags.
#[derive(Clone, Default, Debug)]
pub struct Hint(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    Command(Suggestion),
    Shell(String),
}

/// A part of a hint as it is printed.
pub(crate) struct Span {
    pub text: String,
    pub is_command: bool,
}

/// A command that needs no connection flags, or what continues a suggested one, such as ` > FILE`.
pub(crate) fn shell(words: impl Into<String>) -> Hint {
    Hint(vec![Part::Shell(words.into())])
}

/// Joins texts, suggestions and hints into one hint.
macro_rules! hint {
    ($($part:expr),+ $(,)?) => {
        [$($crate::core::model::suggestion::Hint::from($part)),+].into_iter().collect::<$crate::core::model::suggestion::Hint>()
    };
}
pub(crate) use hint;

impl Hint {
    pub(crate) fn join(hints: impl IntoIterator<Item = Self>, separator: &str) -> Self {
        hints.into_iter().reduce(|all, next| hint![all, separator, next]).unwrap_or_default()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Gives this namespace to each command of kapr that has none, and is not for all namespaces.
    pub(crate) fn in_default_namespace(mut self, namespace: Option<&String>) -> Self {
        for part in &mut self.0 {
            if let Part::Command(command @ Suggestion { program: Program::Kapr, scope: Scope::Unnamed, .. }) = part
                && let Some(namespace) = namespace
            {
                command.scope = Scope::Namespace(namespace.clone());
            }
        }
        self
    }

    /// Gives the scope and the flags to each command that has `--from git`.
    pub(crate) fn on_branch(mut self, args: &BranchArgs) -> Self {
        for part in &mut self.0 {
            let Part::Command(command) = part else { continue };
            if args.all_namespaces && command.reads_branch() && matches!(command.scope, Scope::Namespace(_)) {
                command.scope = Scope::AllNamespaces;
            }

            let lacks_strictness = command.verb != Verb::Rollback && !command.flags.contains(REQUIRE_CANARY);
            let strictness = if args.require_canary && lacks_strictness { REQUIRE_CANARY } else { "" };
            if let Some(checkout) = &mut command.checkout {
                *checkout = format!("{}{strictness}", args.checkout);
            }
        }
        self
    }

    /// Takes these Prometheus flags out of each command that has no further ones, with which the variables would not apply.
    pub(crate) fn without_flags(mut self, flags: &str) -> Self {
        for part in &mut self.0 {
            if let Part::Command(command) = part
                && let Some((before, after)) = command.flags.split_once(flags)
                && (after.is_empty() || (after.starts_with(' ') && !after.starts_with(" --prometheus-")))
            {
                command.flags = format!("{before}{after}");
            }
        }
        self
    }

    /// Without connection flags, for data such as JSON and commit messages. Nothing adds them to the text later.
    pub fn to_data(&self) -> String {
        self.spans(&|_| String::new()).into_iter().map(|span| span.text).collect()
    }

    /// See [`Suggestion::format`].
    pub(crate) fn spans(&self, connection: &dyn Fn(Program) -> String) -> Vec<Span> {
        let spans = self.0.iter().map(|part| match part {
            Part::Text(text) => Span { text: text.clone(), is_command: false },
            Part::Command(command) => Span { text: command.format(connection), is_command: true },
            Part::Shell(words) => Span { text: words.clone(), is_command: true },
        });
        spans.collect()
    }
}

/// Sentences compare as their text, however they were put together.
impl Ord for Hint {
    fn cmp(&self, other: &Self) -> Ordering {
        self.to_data().cmp(&other.to_data())
    }
}

impl PartialOrd for Hint {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Hint {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Hint {}

impl FromIterator<Self> for Hint {
    fn from_iter<I: IntoIterator<Item = Self>>(hints: I) -> Self {
        Self(hints.into_iter().flat_map(|hint| hint.0).collect())
    }
}

impl From<String> for Hint {
    fn from(text: String) -> Self {
        if text.is_empty() { Self::default() } else { Self(vec![Part::Text(text)]) }
    }
}

impl From<&String> for Hint {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&Self> for Hint {
    fn from(hint: &Self) -> Self {
        hint.clone()
    }
}

impl From<&str> for Hint {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<Suggestion> for Hint {
    fn from(command: Suggestion) -> Self {
        Self(vec![Part::Command(command)])
    }
}

impl Serialize for Hint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_data())
    }
}

#[cfg(test)]
impl PartialEq<&str> for Hint {
    fn eq(&self, text: &&str) -> bool {
        self.to_data() == *text
    }
}
