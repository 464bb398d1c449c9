//! `kubectl kapr commit`: what was proven goes into the manifests of a git work tree, one commit for each workload.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use super::commit_result::{self, Item};
use super::confirm::confirm;
use super::export::values_paths;
use super::formats;
use super::history::kept;
use super::proven::{leave_injected_out, proven, recheck_pods};
use super::session::{Session, tell, warn};
use super::signals::Signals;
use super::status::{listed, none_recorded};
use super::workload_arg::parse_all;
use crate::core::evidence::recheck;
use crate::core::exit::Exit;
use crate::core::journal::Record;
use crate::core::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::render::commit_message::Proof;
use crate::render::text::plural;
use crate::repository::git::{Git, GitError, Write};
use crate::repository::place::{Placed, Unplaced};
use crate::repository::{Choice, Repository};

/// Write proven values into the manifests of a git repository, one commit for each workload
///
/// Takes what the last validated run of each workload proved, finds its manifest, its kustomization or the values of its chart,
/// and changes nothing but these values. Other changes in the work tree stay out of the commits. It never pushes.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::examples::COMMIT)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct CommitArgs {
    /// The workloads, as TYPE/NAME… or TYPE NAME…; without them, all of the namespace that have a validated run
    #[arg(value_name = "TYPE/NAME", num_args = 0.., add = clap_complete::ArgValueCompleter::new(super::candidates::workloads))]
    pub workloads: Vec<String>,
    /// All workloads of all namespaces that have a validated run
    #[arg(short = 'A', long, conflicts_with = "workloads")]
    pub all_namespaces: bool,
    /// A folder of the git work tree
    #[arg(long, value_name = "DIR", default_value = ".", value_hint = ValueHint::DirPath)]
    pub repo: PathBuf,
    /// Where several files make a workload: the manifest, the patch, or the folder with the kustomization that is meant
    #[arg(long, value_name = "PATH", value_hint = ValueHint::AnyPath)]
    pub file: Option<PathBuf>,
    /// The file with the values of the chart that makes the workload; remembered in .kapr.yaml
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "file")]
    pub values_file: Option<PathBuf>,
    /// Where that file has the resources of a container, as CONTAINER=PATH; may be repeated
    #[arg(long, value_name = "CONTAINER=PATH", requires = "values_file")]
    pub values_path: Vec<String>,
    /// Only show the changes, as a diff
    #[arg(long)]
    pub dry_run: bool,
    /// Commit the values even if pods have been OOM-killed or are crash-looping at them
    #[arg(long)]
    pub allow_unhealthy: bool,
    /// Do not ask
    #[arg(short, long)]
    pub yes: bool,
}

pub async fn run(args: &CommitArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "commit")?;
    if args.values_file.is_some() && parse_all(&args.workloads, "")?.len() != 1 {
        return Err(CommandError::usage("--values-file is for one workload: name it as TYPE/NAME"));
    }
    let git = Git::open(&args.repo).await.map_err(|error| {
        CommandError::from(error).hint("--repo names a folder of the git work tree that has the manifests")
    })?;
    let choice = choice(args, &git)?;
    let found = Repository::new(git.files().await?, &choice, |file| git.read(file))?;
    let mut repository = found.clone();
    let (mut items, some_refused) = chosen(args, session).await?;
    if items.is_empty() && some_refused {
        return Err(CommandError::refused("nothing was committed: every workload was left out"));
    }
    if items.is_empty() {
        tell(&format!("nothing to commit: {}, or none was validated\n", none_recorded(session, args.all_namespaces)));
    }
    let left_out = plan(args, &git, &choice, &mut repository, &mut items).await?;
    let exit = if left_out || some_refused { Exit::DoneExcept } else { Exit::Done };
    if args.dry_run {
        commit_result::print(session, &git, &items, || commit_result::diff(&git, &repository, &items))?;
        return Ok(exit);
    }
    let count = items.iter().filter(|item| !item.placed.changes.is_empty()).count();
    if count > 0 {
        let branch = git.branch().await;
        let place = branch.as_ref().map_or_else(|| "a detached HEAD".to_owned(), |branch| format!("branch {branch}"));
        let question = format!("This makes {} on {place} of {}.", plural(count, "commit"), git.root.display());
        if !args.yes {
            tell(&items.iter().map(Item::plan).collect::<String>());
        }
        if !confirm(&question, args.yes)? {
            return Ok(Exit::Done);
        }
        let done = commit(session, &git, &choice, found, &mut items).await;
        commit_result::print(session, &git, &items, || commit_result::lines(&items))?;
        done?;
        tell(&commit_result::next(&items, branch.as_deref()));
        return Ok(exit);
    }
    commit_result::print(session, &git, &items, String::new)?;
    Ok(exit)
}

/// Paths as git has them. They are written from the folder that is the repository for this command.
fn choice(args: &CommitArgs, git: &Git) -> CommandResult<Choice> {
    let path = |given: &PathBuf| {
        let failed = |error: std::io::Error| {
            let error = anyhow::Error::new(error).context(format!("cannot find {}", given.display()));
            CommandError::new(Exit::Usage, error).hint("paths begin at --repo, or else where you are")
        };
        let (path, root) = (args.repo.join(given).canonicalize().map_err(failed)?, git.root.canonicalize()?);
        let inside = path.strip_prefix(&root).map_err(|_| {
            CommandError::usage(format!("{} is not in the work tree {}", given.display(), root.display()))
        })?;
        Ok::<_, CommandError>(slashes(inside))
    };
    Ok(Choice {
        file: args.file.as_ref().map(path).transpose()?,
        values_file: args.values_file.as_ref().map(path).transpose()?,
        values_paths: values_paths(&args.values_path)?,
    })
}

fn slashes(path: &Path) -> String {
    path.iter().map(|key| key.to_string_lossy()).collect::<Vec<_>>().join("/")
}

/// The selected workloads with their validated values, and whether any had to be left out.
async fn chosen(args: &CommitArgs, session: &Session) -> CommandResult<(Vec<Item>, bool)> {
    let (mut items, mut some_refused) = (Vec::new(), false);
    for workload in parse_all(&args.workloads, &session.connection.namespace)? {
        let record = kept(session, &workload).await?.record;
        items.push(item(args, session, &workload, &record).await?);
    }
    if !args.workloads.is_empty() {
        return Ok((items, some_refused));
    }
    for one in listed(session, args.all_namespaces).await? {
        let made = match &one.record {
            Ok(record) if record.validated().is_some() => item(args, session, &one.workload, record).await,
            Ok(_) => continue,
            Err(reason) => Err(CommandError::refused(format!("its record cannot be read: {reason}"))),
        };
        some_refused |= made.is_err();
        match made {
            Ok(item) => items.push(item),
            Err(error) => warn(&[format!("{} is left out: {:#}", named(&one.workload), error.error)]),
        }
    }
    Ok((items, some_refused))
}

async fn item(args: &CommitArgs, session: &Session, workload: &WorkloadRef, record: &Record) -> CommandResult<Item> {
    let (mut recommendation, run) = proven(workload, record)?;
    let unhealthy = match recheck_pods(session, workload, record).await {
        Err(_) if args.allow_unhealthy => Vec::new(),
        pods => pods.map_err(|error| error.hint("--allow-unhealthy commits without the health recheck"))?,
    };
    if let Some(refusal) = recheck::refusal(workload, record, &unhealthy) {
        if !args.allow_unhealthy {
            return Err(refusal.into());
        }
        warn(&[refusal.to_string()]);
    }
    let proof = Proof::new(workload, &run, record, &unhealthy);
    let found = leave_injected_out(session, &mut recommendation).await?;
    let delivery = found.as_ref().and_then(|found| found.delivery);
    let is_adopted = found.is_some_and(|found| found.new_pods_have(recommendation.containers()));
    Ok(Item { recommendation, proof, is_adopted, delivery, placed: Placed::default(), commit: None })
}

fn named(workload: &WorkloadRef) -> String {
    format!("{workload} in {}", workload.namespace)
}

/// Finds a place for each workload, and keeps those that have one. Who was named and has none is an error;
/// otherwise it is left out, which is the answer.
async fn plan(
    args: &CommitArgs,
    git: &Git,
    choice: &Choice,
    repository: &mut Repository,
    items: &mut Vec<Item>,
) -> CommandResult<bool> {
    let (mut kept, mut left_out, mut elsewhere) = (Vec::new(), false, Vec::new());
    for mut item in std::mem::take(items) {
        let workload = &item.recommendation.workload;
        let placed = match repository.place(workload, item.recommendation.containers(), choice) {
            Ok(placed) => untouched(git, placed.files.keys()).await.map(|()| placed),
            // A repository need not have everything that runs in a cluster.
            Err(Unplaced::Absent { .. }) if args.workloads.is_empty() => {
                elsewhere.push(named(workload));
                continue;
            }
            Err(error) => Err(error.into()),
        };
        match placed {
            Ok(placed) => {
                if placed.changes.is_empty() {
                    tell(&format!("{}: git has the proven values already\n", named(workload)));
                }
                item.placed = placed;
                for (file, text) in &item.placed.files {
                    repository.put(file, text.clone());
                }
                kept.push(item);
            }
            Err(error) if args.workloads.is_empty() => {
                left_out = true;
                warn(&[format!("{} is left out: {:#}", named(workload), error.error)]);
            }
            Err(error) => return Err(error),
        }
    }
    if !elsewhere.is_empty() {
        tell(&format!("no file that git knows here makes {}\n", elsewhere.join(", ")));
    }
    *items = kept;
    Ok(left_out)
}

/// Refuses files that have changes of somebody else: they would be in the commit.
async fn untouched(git: &Git, files: impl Iterator<Item = &String>) -> CommandResult<()> {
    let files = files.map(String::as_str).collect::<BTreeSet<_>>();
    let touched = if files.is_empty() { Vec::new() } else { git.touched(&files).await? };
    let Some(first) = touched.first() else { return Ok(()) };
    let sentence = format!("{} has changes that are not committed", touched.join(", "));
    Err(CommandError::refused(sentence)
        .hint(format!("commit them first, or put them aside: git stash push -- {first}")))
}

/// One commit after the other. The first that git refuses ends it.
async fn commit(
    session: &Session,
    git: &Git,
    choice: &Choice,
    mut repository: Repository,
    items: &mut [Item],
) -> CommandResult<()> {
    // Ctrl-C reaches git and its hooks too: what they leave behind is put back before this process ends.
    let mut signals = Signals::listen()?;
    let mut commits = 0;
    for item in items.iter_mut().filter(|item| !item.placed.changes.is_empty()) {
        // Anew: a hook may have given the file another form.
        let wanted = &item.recommendation;
        let placed = repository.place(&wanted.workload, wanted.containers(), choice)?;
        let changes = placed.changes.iter().map(|change| format!("{}: {}", change.container, change.words()));
        let message = item.proof.message(&changes.collect::<Vec<_>>(), session.connection.context.as_deref());
        let (done, signal) = write(git, &repository, &placed, &message, &mut signals).await;
        commits += usize::from(done.is_ok());
        if let Some(signal) = signal {
            item.commit = done.ok();
            let exit = if signal == 2 { Exit::Interrupted } else { Exit::Terminated };
            return Err(CommandError::say(exit, format!("stopped after {}", plural(commits, "commit"))));
        }
        item.commit = Some(done.map_err(|error| {
            let refused = CommandError::from(error);
            let exit = if commits == 0 { refused.exit } else { Exit::DoneExcept };
            CommandError { exit, ..refused }.hint(format!("the files of {} are as they were", named(&wanted.workload)))
        })?);
        for file in placed.files.keys() {
            repository.put(file, git.read(file).unwrap_or_default());
        }
    }
    Ok(())
}

/// One commit, to its end, and the signal that came meanwhile.
async fn write(
    git: &Git,
    repository: &Repository,
    placed: &Placed,
    message: &str,
    signals: &mut Signals,
) -> (Result<String, GitError>, Option<i32>) {
    let writes = placed.files.iter().map(|(file, after)| Write { file, before: repository.text(file), after });
    let writes = writes.collect::<Vec<_>>();
    let mut work = Box::pin(git.commit(&writes, message));
    tokio::select! {
        // Where the signal ended git too, it is the reason.
        biased;
        signal = signals.next() => (work.await, Some(signal)),
        done = &mut work => (done, None),
    }
}
