//! The paths of the flags that name a source.

use std::io;
use std::path::{Path, PathBuf};

use super::CommitArgs;
use crate::cli::args::values_path::parse_values_paths;
use crate::cli::environment::working_directory;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::repository::git::Git;
use crate::repository::{Declaration, DeclaredRelease, NAME, Naming, PlacementOptions};

/// The path flags are relative to `--repo`; the returned paths are relative to the root of the work tree.
pub(super) fn placement_options(args: &CommitArgs, git: &Git) -> CommandResult<PlacementOptions> {
    if args.environment.is_some() && args.values_file.len() > 1 {
        return Err(CommandError::usage("--environment takes its values files from the helmfile")
            .hint("pass at most one --values-file, to choose the file to edit"));
    }

    let chart = args.chart.as_ref().map(|chart| chart_path(args, git, chart)).transpose()?;
    let mut values_files: Vec<_> =
        args.values_file.iter().map(|file| values_path(args, git, file)).collect::<Result<_, _>>()?;
    values_files.dedup();
    let naming = Naming {
        file: args.file.as_ref().map(|file| existing_path(args, git, file)).transpose()?,
        declaration: args.environment.clone().map(Declaration::Environment),
        // Only a command that does nothing but save its answer, because `--force` has other uses.
        is_exclusive: args.force && args.selection.is_git() && !args.drop_blocked,
        values_paths: parse_values_paths(&args.values_path)?,
        ..Naming::default()
    };
    let naming = naming.with_release(DeclaredRelease { name: None, chart, values_files });
    Ok(PlacementOptions { naming, allow_shared: args.allow_shared, strict: args.strict, ..PlacementOptions::default() })
}

fn chart_path(args: &CommitArgs, git: &Git, given: &Path) -> CommandResult<String> {
    let chart = existing_path(args, git, given)?;
    if !chart.contains(NAME) && !git.root.join(&chart).join("Chart.yaml").is_file() {
        return Err(CommandError::usage(format!("{} has no Chart.yaml", given.display()))
            .hint("--chart takes the directory of a chart in the repository"));
    }
    Ok(if chart.is_empty() { ".".to_owned() } else { chart })
}

/// A file of a whole declaration may be missing, as one with secrets is.
fn values_path(args: &CommitArgs, git: &Git, given: &Path) -> CommandResult<String> {
    let may_be_missing = args.chart.is_some() || args.values_file.len() > 1;
    let path = working_directory().join(&args.repo).join(given);
    if !may_be_missing || path.symlink_metadata().is_ok() {
        return existing_path(args, git, given);
    }
    in_work_tree(git, given, canonical_if_created(&path))
}

fn canonical_if_created(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize().or_else(|error| {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(error)?;
        Ok(canonical_if_created(parent)?.join(name))
    })
}

/// Of a pattern, only the expansions exist.
fn existing_path(args: &CommitArgs, git: &Git, given: &Path) -> CommandResult<String> {
    let path = working_directory().join(&args.repo).join(given);
    let is_pattern = given.to_string_lossy().contains(NAME);
    in_work_tree(git, given, if is_pattern { canonical_if_created(&path) } else { path.canonicalize() })
}

fn in_work_tree(git: &Git, given: &Path, canonical: io::Result<PathBuf>) -> CommandResult<String> {
    let path = canonical.map_err(|error| {
        let error = anyhow::Error::new(error).context(format!("cannot find {}", given.display()));
        CommandError::new(ErrorKind::Usage, error).hint("paths are relative to --repo, or to the current directory")
    })?;

    let root = git.root.canonicalize()?;
    let Some(inside) = path.strip_prefix(&root).ok().filter(|inside| !inside.starts_with(".git")) else {
        return Err(CommandError::usage(format!("{} is not in the work tree {}", given.display(), root.display()))
            .hint("leave out the files that are outside the repository"));
    };
    Ok(inside.iter().map(|component| component.to_string_lossy()).collect::<Vec<_>>().join("/"))
}
