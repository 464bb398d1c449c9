//! The flags of the user's command that a suggestion with `--force` repeats for some of its workloads.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};

use super::command_line::printable;
use crate::cli::args::selection::SelectionArgs;
use crate::core::preflight::request::Repetition;
use crate::render::term::text::shell_quote;

/// The suggestion names its workloads and its cluster, makes the change, and has `--force` and `--verify` itself.
const NOT_REPEATED: [&str; 8] =
    ["selector", "all", "all_namespaces", "contexts", "waves", "dry_run", "force", "verify"];

const FILE_FLAGS: [&str; 4] = ["filename", "recursive", "strict", "requests_only"];

/// `None` for a command without `--force`. A plan suggests its rollout.
pub(crate) fn of(root: &clap::Command, matches: &ArgMatches, selection: &SelectionArgs) -> Option<Repetition> {
    let (name, given) = matches.subcommand()?;
    let verb = match name {
        "plan" | "rollout" => "rollout",
        "job" => "job",
        "adopt" => "adopt",
        _ => return None,
    };

    let command = root.find_subcommand(verb)?;
    let typed = |is_selected: &dyn Fn(&str) -> bool| {
        let own = command.get_arguments().filter(|argument| !argument.is_global_set());
        let words =
            own.filter(|argument| is_selected(argument.get_id().as_str())).flat_map(|argument| words(argument, given));
        words.map(|word| format!(" {}", shell_quote(&word))).collect::<Vec<_>>().concat()
    };

    let is_spent = !selection.filename.is_empty() && selection.reusable_flags().is_none();
    let is_of_spent_source = |id: &str| is_spent && FILE_FLAGS.contains(&id);
    Some(Repetition {
        verb,
        flags: typed(&|id| !NOT_REPEATED.contains(&id) && !is_of_spent_source(id)),
        spent_source: is_spent.then(|| typed(&is_of_spent_source)),
        verify: given.try_get_one::<bool>("verify").ok().flatten().copied(),
    })
}

/// Empty unless the user has typed this flag.
fn words(argument: &Arg, given: &ArgMatches) -> Vec<String> {
    let id = argument.get_id().as_str();
    let is_typed =
        given.try_contains_id(id).unwrap_or(false) && given.value_source(id) == Some(ValueSource::CommandLine);
    let Some(long) = argument.get_long().filter(|_| is_typed) else { return Vec::new() };
    let flag = if id == "filename" { "-f".to_owned() } else { format!("--{long}") };
    if !argument.get_action().takes_values() {
        return vec![flag];
    }

    let values = given.get_raw(id).into_iter().flatten().map(|value| printable(argument, &value.to_string_lossy()));
    let with_flag = |value: String| {
        let must_join = argument.is_require_equals_set() || value.starts_with('-');
        if must_join { vec![format!("{flag}={value}")] } else { vec![flag.clone(), value] }
    };
    values.flat_map(with_flag).collect()
}
