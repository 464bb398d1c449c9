//! `kubectl kapr commit`: writes validated values to the manifests in a git work tree, one commit per workload.

mod choice;
mod next_steps;
mod output;
mod planner;
mod refusal;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueHint};

use self::choice::{Choice, Chooser};
use self::next_steps::{Checkout, Committed};
use self::output::CommitItem;
use self::planner::{Planner, interrupted};
use super::args::formats;
use super::args::workload::parse_all;
use super::export::parse_values_paths;
use super::session::{Session, warn, write_stderr};
use super::status::history::read_workload_record;
use super::status::{list_records, none_recorded};
use super::ui::confirm::confirm_interruptibly;
use super::ui::progress;
use super::ui::signals::{self, Signals};
use super::validated_values::Present;
use crate::core::evidence::preflight::unhealthy_refusal;
use crate::core::exit::Exit;
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::text::{plural, sanitize, shell_quote};
use crate::repository::error::PlacementError;
use crate::repository::git::{Git, GitError, Write};
use crate::repository::{Placement, PlacementOptions, Repository, Tools};

/// Commit validated values to a git repository, one commit per workload
///
/// Finds the manifest, patch or Helm values behind each workload, starting from its Argo CD, Flux or Helm owner, and writes
/// its validated values, or the restored ones after a rollback. Each edit is verified with kubectl kustomize and helm template: the workload gets the
/// values, and nothing else changes in any environment. Other changes in the work tree are not committed. Never pushes.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::help::examples::COMMIT)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct CommitArgs {
    /// The workloads, as TYPE/NAME… or TYPE NAME…; by default, all in the namespace with a validated run
    #[arg(value_name = "TYPE/NAME", num_args = 0.., add = clap_complete::ArgValueCompleter::new(super::completion::candidates::workloads))]
    pub workloads: Vec<String>,
    /// All workloads with a validated run, in all namespaces
    #[arg(short = 'A', long, conflicts_with = "workloads")]
    pub all_namespaces: bool,
    /// A directory in the git work tree
    #[arg(long, value_name = "DIR", default_value = ".", value_hint = ValueHint::DirPath)]
    pub repo: PathBuf,
    /// The manifest, patch or directory to use when several sources match
    #[arg(long, value_name = "PATH", value_hint = ValueHint::AnyPath)]
    pub file: Option<PathBuf>,
    /// The Helm values file to edit; saved in .kapr.yaml for this environment
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "file")]
    pub values_file: Option<PathBuf>,
    /// The path of a container's resources in that file, as CONTAINER=PATH; may be repeated
    #[arg(long, value_name = "CONTAINER=PATH", requires = "values_file")]
    pub values_path: Vec<String>,
    /// Refuse an edit that cannot be verified by rendering
    #[arg(long)]
    pub strict: bool,
    /// Allow an edit that also changes other environments or containers, or that a script may overwrite
    #[arg(long)]
    pub allow_shared: bool,
    /// Do not download charts or remote kustomize bases
    #[arg(long)]
    pub offline: bool,
    /// Timeout for each run of kubectl kustomize or helm
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = crate::core::run::policy::parse_timeout)]
    pub render_timeout: Duration,
    /// Print the changes as a diff without committing
    #[arg(long)]
    pub dry_run: bool,
    /// Commit the values even if pods have been OOM-killed or are crash-looping with these values
    #[arg(long)]
    pub allow_unhealthy: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub yes: bool,
}

pub(crate) async fn run(args: &CommitArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "commit")?;
    if args.values_file.is_some() && parse_all(&args.workloads, &session.connection.namespace)?.len() != 1 {
        return Err(CommandError::usage("--values-file requires exactly one workload, as TYPE/NAME"));
    }
    let git = Git::open(&args.repo).await.map_err(|error| {
        CommandError::from(error).hint("set --repo to a directory in the git work tree with the manifests")
    })?;
    let options = placement_options(args, &git)?;
    let (selected, some_not_loaded) =
        progress::during(session.mode(), "reading records", None, Box::pin(select(args, session))).await?;
    if selected.is_empty() && some_not_loaded {
        return Err(CommandError::refused("nothing was committed: every workload was skipped"));
    }
    // From here on, signals are handled so that scratch files are removed and the work tree is restored.
    let signals = signals::current()?;
    let tools = Tools { timeout: args.render_timeout, is_offline: args.offline, ..Tools::default() };
    let opening = Planner::open(session, &git, options, tools, &signals);
    let planner = progress::during(session.mode(), "reading the repository", None, opening).await?;
    let (total, chooser) =
        (Some(selected.len()), Chooser { args, session, git: &git, planner: &planner, signals: &signals });
    let (mut items, some_not_planned) =
        progress::during(session.mode(), "rendering", total, plan_edits(&chooser, &selected)).await?;
    if selected.is_empty() {
        write_stderr(&format!("nothing to commit: {}\n", none_recorded(session, args.all_namespaces)));
    }
    let exit = if some_not_planned || some_not_loaded { Exit::PartiallyDone } else { Exit::Done };
    if args.dry_run {
        output::print(session, &git, &items, || output::diff(&git, &items))?;
        return Ok(exit);
    }
    let commit_count = items.iter().filter(|item| !item.placement.changes.is_empty()).count();
    if commit_count == 0 {
        output::print(session, &git, &items, String::new)?;
        return Ok(exit);
    }
    let branch = git.branch().await;
    let destination = branch.as_ref().map_or_else(|| "a detached HEAD".to_owned(), |branch| format!("branch {branch}"));
    if !args.yes {
        super::session::write_stderr_verbatim(&items.iter().map(CommitItem::preview).collect::<String>());
        let commits = plural(commit_count, "commit");
        let question = format!("This makes {commits} on {destination} of {}.", git.root.display());
        if !confirm_interruptibly(question.as_str()).await? {
            return Ok(Exit::Done);
        }
    }
    let commit_result = commit_all(session, &git, &planner, &mut items, &signals).await;
    // The commits that were made are listed even if a later one failed.
    output::print(session, &git, &items, || output::oneline_log(&items))?;
    commit_result?;
    let (default_branch, current_dir) = (git.default_branch().await, std::env::current_dir().unwrap_or_default());
    let (branches, flags) = (git.branches().await, session.connection_flags.clone());
    let has_remote = !git.remotes().await.is_empty();
    let checkout = Checkout { root: git.root, current_dir, branch, default_branch, branches, has_remote, flags };
    write_stderr(&checkout.next_steps(&items.iter().filter_map(Committed::of).collect::<Vec<_>>()));
    Ok(exit)
}

/// The path flags are relative to `--repo`; the returned paths are relative to the root of the work tree.
fn placement_options(args: &CommitArgs, git: &Git) -> CommandResult<PlacementOptions> {
    let resolve = |given: &PathBuf| {
        let failed = |error: std::io::Error| {
            let error = anyhow::Error::new(error).context(format!("cannot find {}", given.display()));
            CommandError::new(ErrorKind::Usage, error).hint("paths are relative to --repo, or to the current directory")
        };
        let (path, root) = (args.repo.join(given).canonicalize().map_err(failed)?, git.root.canonicalize()?);
        let inside = path.strip_prefix(&root).map_err(|_| {
            CommandError::usage(format!("{} is not in the work tree {}", given.display(), root.display()))
        })?;
        Ok::<_, CommandError>(to_slash_path(inside))
    };
    Ok(PlacementOptions {
        file: args.file.as_ref().map(resolve).transpose()?,
        values_file: args.values_file.as_ref().map(resolve).transpose()?,
        values_paths: parse_values_paths(&args.values_path)?,
        allow_shared: args.allow_shared,
        strict: args.strict,
        only_reads: false,
    })
}

fn to_slash_path(path: &Path) -> String {
    path.iter().map(|component| component.to_string_lossy()).collect::<Vec<_>>().join("/")
}

/// The selected workloads, and whether any could not be read and was skipped. If workloads were named on the command
/// line, a failure ends the command.
async fn select(args: &CommitArgs, session: &Session) -> CommandResult<(Vec<Present>, bool)> {
    let read = async |workload: &WorkloadRef, record| {
        let mut present = Present::read(session, workload, record, !args.workloads.is_empty()).await?;
        match present.pods_error.take().filter(|_| !args.allow_unhealthy && !present.standing.validated.is_empty()) {
            Some(error) => Err(CommandError::from(error).hint("--allow-unhealthy commits without the health recheck")),
            None => Ok(present),
        }
    };
    let (mut selected, mut some_not_loaded) = (Vec::new(), false);
    for workload in parse_all(&args.workloads, &session.connection.namespace)? {
        let present = read(&workload, read_workload_record(session, &workload).await?.record).await?;
        if present.standing.values_with(present.standing.restored_in(None).as_ref()).is_empty() {
            return Err(present.standing.refusal(&workload).into());
        }
        reject_unhealthy(args, &present)?;
        selected.push(present);
    }
    if !args.workloads.is_empty() {
        return Ok((selected, some_not_loaded));
    }
    for stored in list_records(session, args.all_namespaces).await? {
        let result = match stored.record {
            Ok(record) => read(&stored.workload, record).await,
            Err(reason) => Err(CommandError::refused(format!("its record cannot be read: {reason}"))),
        };
        some_not_loaded |= result.is_err();
        match result {
            Ok(present) => selected.push(present),
            Err(error) => warn(&[format!("{} is skipped: {:#}", workload_label(&stored.workload), error.error)]),
        }
    }
    Ok((selected, some_not_loaded))
}

/// Refuses to write values at which pods have crashed.
fn reject_unhealthy(args: &CommitArgs, present: &Present) -> CommandResult<()> {
    let refusal = unhealthy_refusal(&present.reference, &present.record, &present.unhealthy);
    match refusal.filter(|_| !present.standing.validated.is_empty()) {
        Some(refusal) if !args.allow_unhealthy => Err(refusal.into()),
        refusal => {
            warn(refusal.map(|refusal| refusal.to_string()).as_slice());
            Ok(())
        }
    }
}

fn workload_label(workload: &WorkloadRef) -> String {
    format!("{workload} in {}", workload.namespace)
}

/// Plans each workload's edit. Also returns whether any was skipped, not counting those that have nothing to do or are
/// not in the repository. If workloads were named on the command line, a failure ends the command.
async fn plan_edits(chooser: &Chooser<'_>, selected: &[Present]) -> CommandResult<(Vec<CommitItem>, bool)> {
    let Chooser { args, git, planner, signals, .. } = *chooser;
    let (mut items, mut some_not_planned, mut not_in_repository) = (Vec::new(), false, Vec::new());
    let dirty = signals.interruptible("interrupted", git.dirty()).await??;
    for present in selected {
        let (name, choice) = (workload_label(&present.reference), chooser.choose(present).await);
        progress::advance();
        let item = match choice {
            Ok(Choice::Placed(item)) => {
                // A named workload has been checked, even if git has its values.
                let is_unchecked = args.workloads.is_empty() && !item.placement.changes.is_empty();
                let health = if is_unchecked { reject_unhealthy(args, present) } else { Ok(()) };
                health.and(reject_dirty(git, &dirty, &item.placement)).map(|()| *item)
            }
            Ok(Choice::Nothing(reason)) if args.workloads.is_empty() => {
                write_stderr(
                    &reason.map_or_else(String::new, |reason| format!("{name} is left out: {}\n", sanitize(&reason))),
                );
                continue;
            }
            Ok(Choice::Nothing(_)) => Err(present.standing.refusal(&present.reference).into()),
            // A repository need not contain everything that runs in a cluster.
            Ok(Choice::Refused(item, refusal))
                if args.workloads.is_empty() && matches!(refusal.error, PlacementError::Absent { .. }) =>
            {
                not_in_repository
                    .push(item.owner.map_or(name.clone(), |owner| format!("{name} (set its values in {owner})")));
                continue;
            }
            Ok(Choice::Refused(item, refusal)) => Err(refusal::explain(*refusal, &item, args, git)),
            Err(error) if error.kind == ErrorKind::Refused => Err(error),
            Err(error) => return Err(error),
        };
        match item {
            Ok(item) => {
                let placement = &item.placement;
                present.warn(present.standing.notes());
                if placement.changes.is_empty() {
                    let kind = if item.evidence.validated.is_empty() { "restored" } else { "validated" };
                    let other = if item.is_partial { " other" } else { "" };
                    write_stderr(&format!("{name}: git already has the{other} {kind} values\n"));
                }
                let unverified = placement.unverified.iter().map(|reason| format!("{name}: not verified: {reason}"));
                let shared = placement.shared_with.iter().map(|other| format!("{name}: this also changes {other}"));
                warn(&unverified.chain(shared).collect::<Vec<_>>());
                planner.update(|repository| repository.apply(placement.files.clone()));
                items.push(item);
            }
            Err(error) if args.workloads.is_empty() => {
                some_not_planned = true;
                let hint = error.hints.first().map_or_else(String::new, |hint| format!("; {hint}"));
                warn(&[format!("{name} is skipped: {:#}{hint}", error.error)]);
            }
            Err(error) => return Err(error),
        }
    }
    if !not_in_repository.is_empty() {
        write_stderr(&format!("no tracked file produces {}\n", not_in_repository.join(", ")));
    }
    Ok((items, some_not_planned))
}

/// Refuses uncommitted changes in an edited file, which would become part of the commit. Also refuses them in any other
/// input of the render, because the edit would be verified against contents that git does not have.
fn reject_dirty(git: &Git, dirty: &[String], placement: &Placement) -> CommandResult<()> {
    let is_used = |file: &&str| placement.files.contains_key(*file) || placement.inputs.contains(*file);
    let dirty = dirty.iter().map(String::as_str).filter(is_used).collect::<Vec<_>>();
    if dirty.is_empty() {
        return Ok(());
    }
    let files = dirty.iter().copied().map(shell_quote).collect::<Vec<_>>().join(" ");
    let stash =
        format!("git -C {} stash push --include-untracked -- {files}", shell_quote(&git.root.to_string_lossy()));
    let message = format!("{} has uncommitted changes", dirty.join(", "));
    Err(CommandError::refused(message).hint(format!("commit or stash them first: {stash}")))
}

/// Commits each workload in turn, and stops at the first failure.
async fn commit_all(
    session: &Session,
    git: &Git,
    planner: &Planner,
    items: &mut [CommitItem],
    signals: &Signals,
) -> CommandResult<()> {
    // Planning applied every edit in memory. From here on, only committed edits are applied.
    planner.update(Repository::reset);
    let mut commits = 0;
    for item in items.iter_mut().filter(|item| !item.placement.changes.is_empty()) {
        let name = workload_label(&item.recommendation.workload);
        let failed = move |error: CommandError| {
            let kind = if commits == 0 { error.kind } else { ErrorKind::PartiallyDone };
            CommandError { kind, ..error }.hint(format!("the files of {name} are unchanged"))
        };
        // Plan again if a file differs from what the edit expects: a git hook may have reformatted it in an earlier
        // commit.
        if commits > 0 && item.placement.original_files.iter().any(|(file, text)| git.read(file).as_ref() != Some(text))
        {
            let placement = planner.place(session, &item.recommendation, signals).await?;
            item.placement = placement.map_err(|refusal| failed(refusal.error.into()))?;
        }
        let placement = &item.placement;
        if placement.files.is_empty() {
            continue;
        }
        let changes = placement.changes.iter().map(|change| format!("{}: {}", change.container, change.describe()));
        let context = session.connection.context.as_deref();
        let message = item.evidence.message(&changes.collect::<Vec<_>>(), context, placement.unverified.as_deref());
        let (result, signal) = commit_placement(git, placement, &message, signals).await;
        commits += usize::from(result.is_ok());
        if let Some(signal) = signal {
            item.commit = result.ok();
            return Err(interrupted(signal, format!("stopped after {}", plural(commits, "commit"))));
        }
        item.commit = Some(result.map_err(|error| failed(error.into()))?);
        let written = placement.files.keys().map(|file| (file.clone(), git.read(file).unwrap_or_default()));
        planner.update(|repository| repository.apply(written.collect()));
    }
    Ok(())
}

/// Runs one commit to completion, and returns any signal that arrived meanwhile.
async fn commit_placement(
    git: &Git,
    placement: &Placement,
    message: &str,
    signals: &Signals,
) -> (Result<String, GitError>, Option<i32>) {
    let before = |file: &String| placement.original_files.get(file).map(String::as_str);
    let writes =
        placement.files.iter().map(|(file, after)| Write { file, before: before(file), after }).collect::<Vec<_>>();
    let mut work = Box::pin(git.commit(&writes, message));
    tokio::select! {
        // If the signal also killed git, report the signal.
        biased;
        signal = signals.first() => {
            write_stderr("stopping after this commit\n");
            (work.await, Some(signal))
        }
        result = &mut work => (result, None),
    }
}
