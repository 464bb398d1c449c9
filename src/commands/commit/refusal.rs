//! The hints of a refused workload: the flags that were found to work, its files, and the values to enter by hand.

use super::CommitArgs;
use super::output::CommitItem;
use super::planner::Refusal;
use crate::core::status::owner_advice;
use crate::error::CommandError;
use crate::render::term::text::shell_quote;
use crate::repository::PlacementOptions;
use crate::repository::error::PlacementError;
use crate::repository::git::Git;

pub(super) fn explain(
    Refusal { error, advice }: Refusal,
    item: &CommitItem,
    args: &CommitArgs,
    git: &Git,
) -> CommandError {
    // The path flags are relative to `--repo`.
    let is_in_root = args.repo.canonicalize().ok() == git.root.canonicalize().ok();
    let path = |file: &String| {
        if is_in_root { shell_quote(file) } else { shell_quote(&git.root.join(file).to_string_lossy()) }
    };
    let selects_source = matches!(
        error,
        PlacementError::Ambiguous { .. } | PlacementError::SplitValues { .. } | PlacementError::Unconfirmed { .. }
    );
    let flags = |options: &PlacementOptions| {
        let file = options.file.iter().map(|file| format!("--file {}", path(file)));
        let values_file = options.values_file.iter().map(|file| format!("--values-file {}", path(file)));
        let shared = options.allow_shared.then(|| "--allow-shared".to_owned());
        file.chain(values_file).chain(shared).collect::<Vec<_>>().join(" ")
    };
    let remedy = match error {
        PlacementError::Shared { .. } => "give this environment its own patch or values file",
        PlacementError::SideEffect { .. } => "add a patch or Helm value that sets only this container's resources",
        PlacementError::Generated { .. } => "set the values in its source and regenerate it",
        _ => "set the values by hand",
    };
    let hint = advice.choices.map(|choices| match &choices[..] {
        [] => remedy.to_owned(),
        [first, ..] if selects_source && (first.file.is_some() || first.values_file.is_some()) => {
            let workload = &item.recommendation.workload;
            let named = if args.workloads.len() == 1 { String::new() } else { format!(" for {workload} alone") };
            let choices = choices.iter().map(flags).collect::<Vec<_>>().join(", or ");
            format!(
                "name this environment's source{named}: {choices}{}",
                if advice.has_more { ", or another" } else { "" }
            )
        }
        _ => format!("{remedy}, or pass --allow-shared to accept the risk"),
    });
    let owner = item.owner.as_deref().filter(|_| matches!(error, PlacementError::Absent { .. }));
    let mut error = CommandError::from(error);
    if let Some(hint) = owner.map(owner_advice).or(hint) {
        error.hints = vec![hint.into()];
    }
    if !advice.release_files.is_empty() {
        error = error.hint(format!("the release has its values from {}", advice.release_files.join(", ")));
    }
    let values = item.recommendation.containers().iter().map(|(name, values)| format!("{name}: {values}"));
    error.hint(format!("the validated values are {}", values.collect::<Vec<_>>().join("; ")))
}
