//! `kubectl kapr commit`: writes validated or proposed values to the manifests in a git work tree, one commit per workload.

mod admission;
mod ahead;
mod answers;
mod blocked;
mod choice;
mod declare;
mod edits;
mod finish;
mod hazards;
mod history;
mod hooks;
#[cfg(test)]
mod name_tests;
mod next_steps;
mod output;
mod overwrite;
mod progress;
mod question;
mod refusal;
mod revert;
mod revert_range;
mod review;
mod saving;
mod selection;
mod shared;
mod skipped;
mod source_flags;
mod stale_clone;
mod take_out;
mod untestable;
mod write;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{EnumValueParser, TypedValueParser as _};
use clap::{Args, ValueHint};
use futures::future::OptionFuture;

use self::answers::Answers;
use self::choice::Chooser;
use self::edits::{Planned, plan_edits};
use self::finish::finish;
use self::output::Refused;
use self::progress::Tally;
use self::revert::Reverted;
use self::revert_range::NamedCommits;
use self::review::Proposed;
use self::selection::{Selection, select, select_proposed};
use self::take_out::Rejections;
use crate::cli::args::formats;
use crate::cli::args::rollout::DryRun;
use crate::cli::args::selection::{SelectionArgs, only_git, with_help};
use crate::cli::args::workload::parse_all;
use crate::cli::environment::working_directory;
use crate::cli::session::Session;
use crate::cli::ui::progress::during;
use crate::cli::ui::signals;
use crate::cli::ui::streams::write_stderr;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::error::{CommandError, CommandResult};
use crate::repository::git::Git;
use crate::repository::{SourceQuestion, Tools};
use crate::workflows::branch::BranchReader;
use crate::workflows::branch::blocked::{Blocked, find as find_blocked};
use crate::workflows::planner::Planner;
use crate::workflows::records::none_recorded;
use crate::workflows::renderers::tools_for;
use crate::workflows::validated_values::WorkloadState;

/// Commit values to a git repository, one commit per workload
///
/// Finds the manifest, patch or Helm values behind each workload, starting from its Argo CD, Flux or Helm owner. Writes
/// the workload's validated values, the values that a rollback restored, or the values from -f for review. Each edit is
/// verified with kubectl kustomize and helm template: the workload gets the values, and nothing else changes in any
/// environment. Other changes in the work tree are not committed. Never pushes.
#[derive(Args, Clone, Debug, Default)]
#[command(
    after_help = crate::cli::args::examples::COMMIT,
    mut_arg("workload", |arg| arg.help("The workloads, as [NAMESPACE/]TYPE/NAME… or TYPE NAME…; by default, all in the namespace with a validated run")),
    mut_arg("all_namespaces", |arg| arg.help("All workloads with a validated run, in all namespaces")),
    mut_arg("filename", |arg| with_help(
        arg,
        "Commit the values of these recommendations for a review: a file, directory, URL or -",
        "May be repeated. Refused on the deployed branch until the values are validated. A rerun removes values that \
            have failed.",
    )),
    mut_arg("from", |arg| only_git(arg, "With git: only take rejected or conflicting values out of the checked-out branch", "The other values stay as they are.")),
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct CommitArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// Restore the requests and limits that this commit has changed; for a rebase merge, FIRST^..LAST
    ///
    /// Use a new branch off the deployed branch. Values changed since that commit, and all other lines, are kept. A
    /// workload that is unready or in trouble gets only its decreases reverted.
    #[arg(long, value_name = "COMMIT", conflicts_with_all = ["filename", "from"])]
    pub revert: Option<String>,
    /// A directory in the git work tree
    #[arg(long, value_name = "DIR", default_value = ".", value_hint = ValueHint::DirPath)]
    pub repo: PathBuf,
    /// The manifest or overlay that this cluster deploys; saved in .kapr.yaml
    ///
    /// In this path and those of --values-file and --chart, {name} means the name of each release, workload or namespace.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::AnyPath)]
    pub file: Option<PathBuf>,
    /// A Helm values file of the release; may be repeated, in Helm's order
    ///
    /// The last file is edited. The files apply to all selected workloads of one release, and are saved in .kapr.yaml
    /// for this cluster.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "file")]
    pub values_file: Vec<PathBuf>,
    /// The release's chart in the repository; saved in .kapr.yaml
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, conflicts_with = "file", hide_short_help = true)]
    pub chart: Option<PathBuf>,
    /// The helmfile environment of this cluster; saved in .kapr.yaml
    #[arg(long, value_name = "NAME", conflicts_with_all = ["file", "chart"], hide_short_help = true)]
    pub environment: Option<String>,
    /// The path of a container's resources in the last values file, as CONTAINER=PATH; may be repeated
    #[arg(long, value_name = "CONTAINER=PATH", requires = "values_file")]
    pub values_path: Vec<String>,
    /// With -f, also write the values of KRR or a VPA that only new pods can get; they get no canary
    #[arg(long, requires = "filename")]
    pub all_values: bool,
    /// With --from git: also take out every workload for which adopt would refuse the merge, or whose Argo CD or Flux
    /// owner ignores changes to resources
    ///
    /// The values do not go on the deny-list, so they can be proposed again unless they have failed. A value that undoes a decrease stays.
    #[arg(long, requires = "from")]
    pub drop_blocked: bool,
    /// With -f or --drop-blocked: leave out the decreases that no canary can test
    #[arg(long)]
    pub require_canary: bool,
    /// With -f, take only the requests, and keep the limits
    #[arg(long, requires = "filename")]
    pub requests_only: bool,
    /// Refuse every edit that rendering cannot verify
    #[arg(long)]
    pub strict: bool,
    /// Allow an edit that also changes other environments or containers, or that a script appears to generate
    #[arg(long)]
    pub allow_shared: bool,
    /// Commit despite a doubt about the source or the edit, or an objection of admission
    ///
    /// It never chooses a source. With --from git, it also confirms that a source whose namespace is a variable serves only this environment.
    #[arg(long, hide_short_help = true)]
    pub force: bool,
    /// Do not download charts or remote kustomize bases, and do not ask git remotes
    #[arg(long)]
    pub offline: bool,
    /// Timeout for each run of kubectl kustomize or helm
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = crate::core::record::run::policy::parse_timeout)]
    pub render_timeout: Duration,
    /// Print the changes as a diff without committing
    #[arg(long, value_name = "MODE", action = clap::ArgAction::Set, value_parser = EnumValueParser::<DryRun>::new().map(|mode| mode != DryRun::None), default_value = "none", hide_default_value = true, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    pub dry_run: bool,
    /// Stage the verified edits, and leave the commit to you
    #[arg(long, hide_short_help = true)]
    pub no_commit: bool,
    /// Start the subject of each commit with this text, such as 'chore: '
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, hide_short_help = true, value_parser = parse_subject_prefix)]
    pub subject_prefix: String,
    /// Add a Signed-off-by trailer to each commit
    #[arg(long, hide_short_help = true)]
    pub signoff: bool,
    /// Commit the values even if pods have been OOM-killed or are crash-looping with these values
    #[arg(long)]
    pub allow_unhealthy: bool,
    /// Do not prompt for confirmation, and skip a workload whose source is not known
    #[arg(short, long)]
    pub yes: bool,
}

impl CommitArgs {
    /// It writes no new values.
    const fn only_takes_out(&self) -> bool {
        self.selection.from.is_some() || self.revert.is_some()
    }

    fn check_values_path(&self, workloads: usize) -> CommandResult<()> {
        if self.values_path.is_empty() || workloads == 1 {
            return Ok(());
        }
        Err(CommandError::usage("--values-path requires exactly one workload, as TYPE/NAME"))
    }
}

pub(crate) async fn run(args: &CommitArgs, live: &Session) -> CommandResult<CommandOutcome> {
    formats::validate(&live.output.output, "commit")?;
    let session = &live.snapshot();
    if args.selection.filename.is_empty() {
        args.check_values_path(parse_all(&args.selection.workload, &session.connection.namespace)?.len())?;
    }
    let git = open_repository(args).await?;
    let options = source_flags::placement_options(args, &git)?;
    let git = git.with_named_manifests(options.naming.file.clone()).with_manifests_of_branch().await;
    let named = OptionFuture::from(args.revert.as_ref().map(|commits| NamedCommits::read(&git, commits)));
    let named = named.await.transpose()?;
    let git = if let Some(named) = &named { named.with_manifests(git).await } else { git };
    let mut proposed =
        if args.selection.filename.is_empty() { None } else { Some(Proposed::read(args, session, &git).await?) };
    proposed.iter().try_for_each(|proposed| args.check_values_path(proposed.loaded.len()))?;
    let blocked = Box::pin(blocked_workloads(args, live)).await?;
    let mut reverted = None;
    let selecting = Box::pin(async {
        let Some(named) = named else { return select_any(args, session, proposed.as_mut(), &blocked).await };
        let (read, selection) = Box::pin(Reverted::read(args, session, &git, &options, named)).await?;
        reverted = Some(read);
        Ok(selection)
    });
    let Selection { mut selected, refused: mut unread, is_partial } =
        during(session.mode(), "reading records", None, selecting).await?;
    let tools = tools(args, session).await;
    // From here on, signals are handled so that scratch files are removed and the work tree is restored.
    let signals = signals::current()?;
    let reader = BranchReader::open_at(session, &git, tools.clone(), "HEAD".to_owned()).await?;
    let opening = Planner::open(session, &git, options, tools.clone(), &signals);
    let planner = during(session.mode(), "reading the repository", None, opening).await?;
    let planner = if proposed.is_some() { planner.following_operators() } else { planner };

    let mut answers = Answers { args, session, git: &git, signals: &signals, planner, unsaved: None };
    unread.extend(Box::pin(answers.add_flags(&mut selected)).await?);
    if selected.is_empty() && !unread.is_empty() && !args.drop_blocked {
        output::print(session, &git, &[], &unread, None, String::new)?;
        return Err(CommandError::refused("nothing was committed: every workload was skipped"));
    }

    let task = Task { selected, unread, proposed, blocked, reverted, tools };
    Ok(Box::pin(plan_and_finish(answers, reader.undoing(), task)).await?.partial_if(is_partial))
}

/// What a command has selected.
struct Task {
    selected: Vec<WorkloadState>,
    /// The workloads that were refused before planning.
    unread: Vec<Refused>,
    proposed: Option<Proposed>,
    blocked: Blocked,
    reverted: Option<Reverted>,
    tools: Tools,
}

/// Plans again if the user answers questions. An answer about a source may lead to one about its other uses.
async fn plan_and_finish(
    mut answers: Answers<'_>,
    mut reader: BranchReader,
    task: Task,
) -> CommandResult<CommandOutcome> {
    let Answers { args, session, git, signals, .. } = answers;
    let Task { selected, unread, proposed, blocked, reverted, tools } = task;
    let mut asked = BTreeSet::new();
    loop {
        reader = reader.with_options(answers.planner.options().clone());
        let chooser = Chooser {
            args,
            session,
            git,
            planner: &answers.planner,
            reader: &reader,
            signals,
            blocked: &blocked,
            reverted: reverted.as_ref(),
            rejections: &Rejections::default(),
        };
        let tally = Tally::new(selected.len());
        let key = |question: &SourceQuestion| (question.workload.clone(), question.variable_field);
        let may_ask = |question: &SourceQuestion| args.may_ask() && !asked.contains(&key(question));
        let planning = plan_edits(&chooser, &selected, proposed.as_ref(), &tally, may_ask);
        let edits = match tally.during(session, &tools, planning).await? {
            Planned::Edits(edits) => edits,
            Planned::Questions(questions) => {
                Box::pin(answers.ask(&questions)).await?;
                asked.extend(questions.iter().map(key));
                continue;
            }
        };

        if selected.is_empty() && !args.only_takes_out() {
            write_stderr(&format!("nothing to commit: {}\n", none_recorded(session, args.selection.all_namespaces)));
        }
        let evictions = next_steps::other_evictions(&selected, &edits.items, &session.connection_flags);
        let outcome = Box::pin(finish(&chooser, edits, unread, answers.unsaved.take())).await?;
        write_stderr(&evictions);
        return Ok(outcome);
    }
}

async fn open_repository(args: &CommitArgs) -> CommandResult<Git> {
    Git::open(&working_directory().join(&args.repo)).await.map_err(|error| {
        CommandError::from(error).hint("set --repo to a directory in the git work tree with the manifests")
    })
}

/// Empty without `--drop-blocked`.
async fn blocked_workloads(args: &CommitArgs, live: &Session) -> CommandResult<Blocked> {
    if !args.drop_blocked {
        return Ok(Blocked::default());
    }
    let git_args = args.git_args();
    let finding = Box::pin(find_blocked(&args.selection, &git_args, live, args.allow_unhealthy));
    during(live.mode(), "checking the merge", None, finding).await
}

async fn select_any(
    args: &CommitArgs,
    session: &Session,
    proposed: Option<&mut Proposed>,
    blocked: &Blocked,
) -> CommandResult<Selection> {
    if args.drop_blocked {
        return Box::pin(blocked::select_blocked(session, blocked)).await;
    }
    let Some(proposed) = proposed else { return Box::pin(select(args, session)).await };

    let mut selection = Box::pin(select_proposed(args, session, proposed)).await?;
    if args.require_canary {
        untestable::leave_out(proposed, &mut selection)?;
    }
    Ok(selection)
}

async fn tools(args: &CommitArgs, session: &Session) -> Tools {
    Tools { timeout: args.render_timeout, is_offline: args.offline, ..tools_for(session).await }
}

fn parse_subject_prefix(text: &str) -> Result<String, String> {
    if text.contains(char::is_control) {
        return Err("it must be one line, without control characters".to_owned());
    }
    Ok(text.to_owned())
}
