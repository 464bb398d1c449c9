//! The `helmfile` commands of a script. kapr renders each environment, but only a command says which clusters and
//! namespaces it goes to.

use super::statement::{PARAMETER, Statement, Text, VARIABLE};
use crate::repository::files::{base_name, child, join};

const VERBS: [&str; 2] = ["apply", "sync"];

/// A command that deploys a helmfile.
pub(super) struct Command {
    /// With each variable that names a target replaced by the flag that means the same.
    pub statement: Statement,
    /// The position of `helmfile`.
    pub index: usize,
    /// `None` for the default environment.
    pub environment: Option<String>,
    /// The command names a cluster or a namespace.
    pub has_target: bool,
}

impl Command {
    /// Whether the caller chooses the environment.
    pub(super) fn has_variable_environment(&self) -> bool {
        self.environment.as_ref().is_some_and(|name| name.contains([VARIABLE, PARAMETER]))
    }
}

/// The commands in `text` that may deploy the helmfile `root`.
pub(super) fn commands(text: &Text, root: &str) -> Vec<Command> {
    if !text.text.contains("helmfile") {
        return Vec::new();
    }
    let statements = text.statements(&["helmfile"].into());
    statements.into_iter().filter_map(|statement| command(text, statement, root)).collect()
}

fn command(text: &Text, mut statement: Statement, root: &str) -> Option<Command> {
    let index = statement.words.iter().position(|word| base_name(word) == "helmfile")?;
    let (before, after) = statement.words.split_at_mut(index);
    let is_text = before.iter().any(|word| ["echo", "printf", "name:", "desc:", "description:"].contains(&&**word));
    if is_text || !after.iter().any(|word| VERBS.contains(&word.as_str())) {
        return None;
    }
    let value = |flags: [&str; 2]| after.windows(2).find(|pair| flags.contains(&&*pair[0])).map(|pair| pair[1].clone());
    let file = value(["-f", "--file"]).unwrap_or_else(|| ".".to_owned());
    let is_root = |path: String| root == path || root.strip_prefix(&child(&path, "")).is_some_and(is_default_name);
    let mut paths = text.directories().iter().filter_map(|directory| join(directory, &file));
    if !file.contains([VARIABLE, PARAMETER]) && !paths.any(is_root) {
        return None;
    }
    let assigned = before.windows(2).find(|pair| pair[0] == "HELMFILE_ENVIRONMENT").map(|pair| pair[1].clone());
    let inherited = || text.text.contains("HELMFILE_ENVIRONMENT").then(|| VARIABLE.to_string());
    let environment = value(["-e", "--environment"]).or(assigned).or_else(inherited);
    for word in before.iter_mut().filter(|word| word.chars().all(|next| next.is_ascii_uppercase() || next == '_')) {
        if word.contains("NAMESPACE") || *word == "NS" {
            "--namespace".clone_into(word);
        } else if word.contains("CONTEXT") || word.contains("CLUSTER") {
            "--kube-context".clone_into(word);
        }
    }
    let targets = ["-n", "--namespace", "--kube-context", "--kubeconfig", "KUBECONFIG"];
    let has_target = statement.words.iter().any(|word| targets.contains(&word.as_str()))
        || ["use-context", "kubectx"].iter().any(|word| text.text.contains(word));
    Some(Command { statement, index, environment: environment.filter(|name| name != "default"), has_target })
}

/// Whether Helmfile finds this path in its working directory.
fn is_default_name(path: &str) -> bool {
    path.starts_with("helmfile.d/") || path.starts_with("helmfile.") && !path.contains('/')
}
