//! Suggested commands, and the hints that contain them.
//!
//! They have no connection flags, which only the command layer knows. `Display` and JSON omit them, and
//! `render::connection_flags` supplies them when text is written for a person.

use std::fmt::{self, Write as _};

use serde::{Serialize, Serializer};

use crate::core::model::managed_by::ManagedBy;
use crate::core::model::workload::WorkloadRef;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    Kapr,
    Kubectl,
    ArgoRollouts,
    ArgoCd,
    Flux,
    Helm,
}

/// A command to run next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Suggestion {
    pub program: Program,
    /// The words before the operands, such as `persist status`.
    pub verb: String,
    operands: Vec<String>,
    namespace: Option<String>,
    /// Each with a leading space.
    pub flags: String,
    /// The tool whose deploy command follows `--`.
    deploys_with: Option<ManagedBy>,
}

impl Suggestion {
    pub fn of(program: Program, verb: &str) -> Self {
        let verb = verb.to_owned();
        Self { program, verb, operands: Vec::new(), namespace: None, flags: String::new(), deploys_with: None }
    }

    pub fn kapr(verb: &str) -> Self {
        Self::of(Program::Kapr, verb)
    }

    pub fn kubectl(verb: &str) -> Self {
        Self::of(Program::Kubectl, verb)
    }

    /// `kubectl get` for the objects of one type in a namespace.
    pub fn list(resource: &str, namespace: &str) -> Self {
        Self::kubectl("get").operand(resource).in_namespace(namespace)
    }

    #[must_use]
    pub fn operand(mut self, word: impl fmt::Display) -> Self {
        self.operands.push(word.to_string());
        self
    }

    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..self }
    }

    /// Names a workload and its namespace.
    #[must_use]
    pub fn on(self, workload: &WorkloadRef) -> Self {
        self.operand(workload).in_namespace(&workload.namespace)
    }

    /// Appends flags, each with a leading space.
    #[must_use]
    pub fn with_flags(mut self, flags: &str) -> Self {
        self.flags.push_str(flags);
        self
    }

    /// Ends with `-- COMMAND`, which makes the tool apply the manifest now.
    #[must_use]
    pub fn deploying_with(self, tool: Option<ManagedBy>) -> Self {
        Self { deploys_with: tool, ..self }
    }

    /// Adds the workloads of `other`, if one command can do both.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let takes_several = |one: &Self| {
            matches!(one.verb.as_str(), "adopt" | "commit" | "resume")
                && one.flags.is_empty()
                && one.deploys_with.is_none()
        };
        let can_merge =
            takes_several(self) && takes_several(other) && self.verb == other.verb && self.namespace == other.namespace;
        if can_merge {
            self.operands.extend(other.operands.iter().cloned());
        }
        can_merge
    }

    /// The command line. `connection` gives a program's connection flags, each with a leading space.
    pub(crate) fn format(&self, connection: &dyn Fn(Program) -> String) -> String {
        let (verb, flags) = (&self.verb, connection(self.program));
        let mut line = match self.program {
            // kubectl accepts no flag before the name of a plugin.
            Program::Kapr => format!("kubectl kapr{flags} {verb}"),
            Program::ArgoRollouts => format!("kubectl argo rollouts{flags} {verb}"),
            Program::Kubectl => format!("kubectl {verb}{flags}"),
            Program::ArgoCd => format!("argocd {verb}{flags}"),
            Program::Flux => format!("flux {verb}{flags}"),
            Program::Helm => format!("helm {verb}{flags}"),
        };
        line.extend(self.operands.iter().flat_map(|operand| [" ", operand]));
        line.extend(self.namespace.iter().flat_map(|namespace| [" -n ", namespace]));
        line.push_str(&self.flags);
        if let Some(tool) = self.deploys_with {
            let _ = write!(line, " -- {}", deploy_command(tool).format(connection));
        }
        line
    }
}

/// Runs a kapr subcommand, which is a verb and its flags, on a workload.
pub fn command(subcommand: &str, workload: &WorkloadRef) -> Suggestion {
    let (verb, flags) = subcommand.split_at(subcommand.find(" -").unwrap_or(subcommand.len()));
    // The default format of `export` would replace the whole container list of a custom resource.
    let needs_json_patch = subcommand == "export" && !workload.kind.merges_containers();
    Suggestion::kapr(verb).on(workload).with_flags(if needs_json_patch { " --format json6902" } else { flags })
}

fn deploy_command(tool: ManagedBy) -> Suggestion {
    match tool {
        ManagedBy::Flux => {
            Suggestion::of(Program::Flux, "reconcile").operand("kustomization NAME").with_flags(" --with-source")
        }
        ManagedBy::ArgoCd => Suggestion::of(Program::ArgoCd, "app sync").operand("NAME"),
        ManagedBy::Helm => Suggestion::of(Program::Helm, "upgrade").operand("RELEASE CHART"),
    }
}

/// A sentence that may contain suggested commands.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Hint(Vec<Part>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Text(String),
    Command(Suggestion),
}

/// Joins texts, suggestions and hints into one hint.
macro_rules! hint {
    ($($part:expr),+ $(,)?) => {
        [$($crate::core::suggestion::Hint::from($part)),+].into_iter().collect::<$crate::core::suggestion::Hint>()
    };
}
pub(crate) use hint;

impl Hint {
    /// See [`Suggestion::format`].
    pub(crate) fn format(&self, connection: &dyn Fn(Program) -> String) -> String {
        let format = |part: &Part| match part {
            Part::Text(text) => text.clone(),
            Part::Command(command) => command.format(connection),
        };
        self.0.iter().map(format).collect()
    }
}

impl FromIterator<Self> for Hint {
    fn from_iter<I: IntoIterator<Item = Self>>(hints: I) -> Self {
        Self(hints.into_iter().flat_map(|hint| hint.0).collect())
    }
}

impl From<String> for Hint {
    fn from(text: String) -> Self {
        Self(vec![Part::Text(text)])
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

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format(&|_| String::new()))
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format(&|_| String::new()))
    }
}

impl Serialize for Suggestion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for Hint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
