//! Shell syntax that hides a path: braces, command substitutions and the script's own directory.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::variables::find_variable;

/// A path with alternatives, as in `k8s/{web,db}.yaml`.
static BRACES: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"([^ \t=]*/[-.[:word:]]*)\{([-./[:word:]]+(?:,[-./[:word:]]+)+)\}([-./*[:word:]]*)")
        .expect("the pattern is valid")
});

/// The commands that print paths without reading the files.
const PATH_COMMANDS: [&str; 6] = ["ls", "find", "wildcard", "dirname", "basename", "cd"];

/// Writes each alternative of a path as a word.
pub(super) fn expand_braces(line: String) -> String {
    if !line.contains('{') {
        return line;
    }
    let paths = |parts: &Captures<'_>| {
        parts[2].split(',').map(|name| [&parts[1], name, &parts[3]].concat()).collect::<Vec<_>>().join(" ")
    };
    BRACES.replace_all(&line, paths).into_owned()
}

/// The commands in `$(…)` that the expansion of a line replaces with an unknown value.
pub(super) fn substituted_commands(mut line: &str) -> Vec<&str> {
    let mut commands = Vec::new();
    while let Some((range, name)) = find_variable(line, false) {
        let command = line[range.clone()].strip_prefix("$(").and_then(|rest| rest.strip_suffix(')'));
        commands.extend(command.filter(|command| command.contains(' ') && !PATH_COMMANDS.contains(&name)));
        line = &line[range.end..];
    }
    commands
}

/// Whether a substitution is the directory of the script, as `$(dirname "$0")` is.
pub(super) fn is_script_directory(substitution: &str) -> bool {
    substitution.matches("dirname ").count() == 1
        && (substitution.contains("$0") || substitution.contains("BASH_SOURCE"))
        && !substitution.replace("/dev/null", "").contains('/')
        && !substitution.contains("..")
}

/// The value after `:-` in `${NAME:-value}`, if it is a path.
pub(super) fn default_path(variable: &str) -> Option<&str> {
    let (_, default) = variable.strip_suffix('}')?.split_once(":-")?;
    Some(default).filter(|default| default.contains('/'))
}
