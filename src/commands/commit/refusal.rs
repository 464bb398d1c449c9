//! The hints of a refused workload: the sources to choose from, what `--allow-shared` would change, its files, and the values to enter by hand.

use super::CommitArgs;
use super::output::CommitItem;
use crate::core::model::suggestion::hint;
use crate::core::model::suggestion::keeping::owner_advice;
use crate::error::CommandError;
use crate::render::term::text::shell_quote;
use crate::repository::PlacementOptions;
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::workflows::planner::Refusal;

/// The most sources that are offered.
const MAX_SOURCES: usize = 16;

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
    let flag = |options: &PlacementOptions| {
        let values_file = options.values_file.as_ref().map(|file| format!("--values-file {}", path(file)));
        values_file.or_else(|| Some(format!("--file {}", path(options.file.as_ref()?))))
    };
    let owner = item.owner.as_deref().filter(|_| matches!(error, PlacementError::Absent { .. }));
    let is_shared_block = matches!(error, PlacementError::SideEffect { shared: Some(_), .. });
    let mut error = CommandError::from(error);
    if is_shared_block && !args.selection.filename.is_empty() {
        error.hints = vec!["give each container that shares these resources the same values in the file".into()];
    }
    if let Some(owner) = owner {
        error.hints = vec![owner_advice(owner).into()];
    } else if !advice.sources.is_empty() {
        let workload = &item.recommendation.workload;
        let named = if args.selection.workload.len() == 1 {
            String::new()
        } else {
            format!(" in a command for {workload} alone")
        };
        let choices = advice.sources.iter().take(MAX_SOURCES).filter_map(flag).collect::<Vec<_>>().join(", or ");
        let more = if advice.sources.len() > MAX_SOURCES { ", or another" } else { "" };
        error.hints = vec![format!("name this environment's source{named}: {choices}{more}").into()];
    } else if let Some(others) = advice.shared_with {
        let effect = match Vec::from_iter(others).join(", ") {
            others if others.is_empty() => "to accept the risk".to_owned(),
            others => format!("to also change {others}"),
        };
        error.hints = error
            .hints
            .iter()
            .take(1)
            .map(|hint| hint![hint.clone(), format!(", or pass --allow-shared {effect}")])
            .collect();
    }
    if !advice.release_files.is_empty() {
        error = error.hint(format!("the release has its values from {}", advice.release_files.join(", ")));
    }
    let values = item.recommendation.containers().iter().map(|(name, values)| format!("{name}: {values}"));
    error.hint(format!("the {} values are {}", item.evidence.kind(), values.collect::<Vec<_>>().join("; ")))
}
