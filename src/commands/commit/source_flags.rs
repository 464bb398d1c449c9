//! The flags that name a source: their paths, and the one release that they are meant for.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use super::CommitArgs;
use crate::cli::args::values_path::parse_values_paths;
use crate::cli::environment::signals::Signals;
use crate::cli::environment::working_directory;
use crate::cli::session::Session;
use crate::cli::ui::streams::warn;
use crate::core::base::name_list::name_list;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::repository::git::Git;
use crate::repository::{CONFIG_FILE, Declaration, DeclaredRelease, Naming, PlacementOptions};
use crate::workflows::planner::Planner;
use crate::workflows::validated_values::WorkloadState;

/// The most releases in a message.
const MAX_NAMES: usize = 4;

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
        values_paths: parse_values_paths(&args.values_path)?,
        ..Naming::default()
    };
    let naming = naming.with_release(DeclaredRelease { name: None, chart, values_files });
    Ok(PlacementOptions { naming, allow_shared: args.allow_shared, strict: args.strict, ..PlacementOptions::default() })
}

fn chart_path(args: &CommitArgs, git: &Git, given: &Path) -> CommandResult<String> {
    let chart = existing_path(args, git, given)?;
    if !git.root.join(&chart).join("Chart.yaml").is_file() {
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

fn existing_path(args: &CommitArgs, git: &Git, given: &Path) -> CommandResult<String> {
    in_work_tree(git, given, working_directory().join(&args.repo).join(given).canonicalize())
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

/// Limits `--chart` and `--values-file` to the one release that they fit.
pub(super) async fn for_one_release(
    planner: Planner,
    session: &Session,
    selected: &[WorkloadState],
    signals: &Signals,
) -> CommandResult<Planner> {
    if planner.dirty.iter().any(|file| file == CONFIG_FILE) {
        warn(&[format!("{CONFIG_FILE} has uncommitted changes; commit it, so that every command reads its entries")]);
    }
    let options = planner.options();
    if selected.len() < 2 || options.naming.values_file.is_none() && options.naming.declared_release().is_none() {
        return Ok(planner);
    }

    let mut releases = BTreeMap::new();
    for present in selected {
        releases.insert(&present.reference, planner.fit_of(session, &present.reference, signals).await?);
    }
    let fitting = releases.values().filter(|fit| fit.is_source).map(|fit| &fit.release).collect::<BTreeSet<_>>();
    if fitting.len() > 1 {
        let message =
            format!("--chart and --values-file describe one release, but fit {}", name_list(&fitting, MAX_NAMES));
        return Err(CommandError::usage(message).hint("name the workloads of one release, as TYPE/NAME"));
    }

    let others = releases.iter().filter(|(_, fit)| fitting.first().is_some_and(|own| **own != fit.release));
    Ok(planner.except_for(others.map(|(workload, _)| (*workload).clone()).collect()))
}
