//! The command line: one module per command, with its arguments and its `run`. Doc comments on arguments are the help
//! text.

mod abort;
pub(crate) mod adopt;
pub(crate) mod allow;
pub(crate) mod check;
pub(crate) mod commit;
pub(crate) mod completion;
pub(crate) mod demo;
mod denied;
pub(crate) mod evict;
pub(crate) mod export;
pub mod help;
mod history;
pub(crate) mod inject;
pub(crate) mod job;
pub(crate) mod persist;
mod plan;
pub(crate) mod recommend;
pub(crate) mod report;
pub(crate) mod respond;
mod resume;
pub(crate) mod revision;
mod rollback;
pub(crate) mod rollout;
pub(crate) mod sandbox;
pub(crate) mod status;

use std::ffi::OsString;
use std::sync::Arc;

use clap::{CommandFactory, FromArgMatches as _, Parser, Subcommand};

use crate::cli::args;
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::git::GitArgs;
use crate::cli::args::global::{KubeFlags, OutputFlags, OutputFormat};
use crate::cli::args::pod::NamedPods;
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::args::selection::SelectionArgs;
use crate::cli::environment::Invocation;
use crate::cli::environment::Scope;
use crate::cli::environment::{self, Environment, Stream};
use crate::cli::session::Session;
use crate::cli::ui::streams::{print, say_field, say_not_read, stderr_columns, write_stderr_verbatim};
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::BranchArgs;
use crate::core::preflight::request::Repetition;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::format::json::add_failures;
use crate::workflows::bare_names;
use crate::workflows::recommendations::offline_source_scope;

/// Resize running pods in place as a canary, then keep the values or roll back
#[derive(Parser, Debug)]
#[command(
    name = "kubectl-kapr",
    bin_name = "kubectl kapr",
    version,
    max_term_width = 100,
    subcommand_required = true,
    // As in kubectl, the last value of a repeated flag wins, so the defaults in a shell alias can be overridden.
    args_override_self = true,
    arg_required_else_help = true
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    #[command(flatten)]
    pub kube: KubeFlags,
    #[command(flatten)]
    pub output: OutputFlags,
    #[arg(skip)]
    repetition: Option<Arc<Repetition>>,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    Rollout(RolloutArgs),
    Plan(plan::PlanArgs),
    Recommend(recommend::RecommendArgs),
    Status(status::StatusArgs),
    Resume(resume::ResumeArgs),
    Rollback(rollback::RollbackArgs),
    Abort(abort::AbortArgs),
    Adopt(adopt::AdoptArgs),
    History(history::HistoryArgs),
    Report(report::ReportArgs),
    Denied(denied::DeniedArgs),
    Allow(allow::AllowArgs),
    Evict(evict::EvictArgs),
    Respond(respond::RespondArgs),
    Persist(persist::PersistArgs),
    Revision(revision::RevisionArgs),
    Job(job::JobArgs),
    Export(export::ExportArgs),
    Inject(inject::InjectArgs),
    Commit(commit::CommitArgs),
    Check(check::CheckArgs),
    Demo(demo::DemoArgs),
    Sandbox(sandbox::SandboxArgs),
    Completion(completion::CompletionArgs),
    /// List the connection, output and Prometheus flags
    Options,
    /// Print the version, as --version does
    #[command(hide = true)]
    Version,
    #[command(hide = true)]
    Reference(help::reference::ReferenceArgs),
}

impl Cli {
    /// Those of `--contexts` or `--waves`.
    fn contexts(&self) -> Vec<String> {
        let contexts_of = |fleet: &FleetArgs| fleet.contexts().into_iter().flatten().collect();
        match &self.command {
            Command::Rollout(args) => contexts_of(&args.fleet),
            Command::Plan(args) => contexts_of(&args.fleet),
            Command::Resume(args) => contexts_of(&args.common.fleet),
            Command::Rollback(args) => contexts_of(&args.common.fleet),
            Command::Abort(args) => contexts_of(&args.common.fleet),
            Command::Adopt(args) => args.contexts_arg.contexts.clone(),
            Command::Status(args) => args.contexts_arg.contexts.clone(),
            Command::History(args) => args.contexts_arg.contexts.clone(),
            _ => Vec::new(),
        }
    }

    /// The connection flags to add to suggested commands in output that is not tied to one cluster, such as an error.
    /// With several contexts, the context is a placeholder.
    fn connection_flags(&self) -> ConnectionFlags {
        // These run an embedded cluster, to which the connection flags do not apply.
        if matches!(self.command, Command::Demo(_) | Command::Sandbox(_)) {
            return ConnectionFlags::default();
        }
        let flags = self.kube.connection_flags();
        match &self.contexts()[..] {
            [] => flags,
            [only] => flags.with_context(Some(only.as_str())),
            _ => flags.for_any_context(),
        }
    }

    /// Whether the command prints a JSON event stream, which must end with an event even on error.
    fn streams_events(&self) -> bool {
        let is_streaming = matches!(
            self.command,
            Command::Rollout(_)
                | Command::Resume(_)
                | Command::Rollback(_)
                | Command::Abort(_)
                | Command::Adopt(_)
                | Command::Evict(_)
                | Command::Respond(_)
        );
        is_streaming && self.output.output.name() == "json"
    }
}

impl Command {
    fn branch_args(&self) -> BranchArgs {
        let git = match self {
            Self::Rollout(args) => args.git.clone(),
            Self::Plan(args) => args.git.clone(),
            Self::Adopt(args) => args.git.clone(),
            Self::Commit(args) => args.git_args(),
            Self::Rollback(args) => GitArgs { repo: args.repo.clone(), offline: args.offline, require_canary: false },
            _ => GitArgs::default(),
        };
        git.branch_args()
    }

    /// The name and the arguments of a command that selects workloads.
    const fn selection(&mut self) -> Option<(&'static str, &mut SelectionArgs)> {
        Some(match self {
            Self::Rollout(args) => ("rollout", &mut args.recommendation.source.selection),
            Self::Plan(args) => ("plan", &mut args.recommendation.source.selection),
            Self::Job(args) => ("job", &mut args.recommendation.source.selection),
            Self::Revision(args) => ("revision", &mut args.recommendation.source.selection),
            Self::Export(args) => ("export", &mut args.source.selection),
            Self::Resume(args) => ("resume", &mut args.common.selection),
            Self::Rollback(args) => ("rollback", &mut args.common.selection),
            Self::Abort(args) => ("abort", &mut args.common.selection),
            Self::Adopt(args) => ("adopt", &mut args.selection),
            Self::Commit(args) => ("commit", &mut args.selection),
            Self::Recommend(args) => ("recommend", &mut args.selection),
            Self::Status(args) => ("status", &mut args.selection),
            Self::History(args) => ("history", &mut args.selection),
            Self::Report(args) => ("report", &mut args.selection),
            Self::Denied(args) => ("denied", &mut args.selection),
            _ => return None,
        })
    }

    /// Whether repeating the command line finishes the workloads that it has left.
    const fn can_be_continued(&self) -> bool {
        matches!(self, Self::Rollout(_) | Self::Resume(_) | Self::Rollback(_) | Self::Abort(_) | Self::Adopt(_))
    }

    /// Whether the session must write nothing, not even the bookkeeping entries that `status` may add to a record.
    fn is_read_only(&self) -> bool {
        match self {
            Self::Plan(_) | Self::Recommend(_) | Self::Job(_) | Self::Export(_) | Self::Inject(_) => true,
            Self::Rollout(args) => args.dry_run != DryRun::None,
            Self::Evict(args) => args.dry_run != DryRun::None,
            Self::Commit(args) => args.dry_run,
            Self::Rollback(args) => args.preview.is_set(),
            Self::Adopt(args) => args.preview.is_set(),
            _ => false,
        }
    }
}

/// The command tree with its help, for parsing, completion and the generated reference.
pub fn command() -> clap::Command {
    help::with_help_layout(Cli::command())
}

/// Parses a command line that starts with the program name.
pub fn parse<W: Into<OsString>>(words: impl IntoIterator<Item = W>) -> Result<Cli, clap::Error> {
    let words = help::suggestions::with_joined_values(words.into_iter().map(Into::into));
    let try_parse = |words: &[OsString]| {
        let mut command = command();
        let matches = command.try_get_matches_from_mut(words)?;
        if let Some(flag) = args::repeated::conflicting_flag(words) {
            let message = format!("{flag} was given different values: run the command once for each");
            return Err(command.error(clap::error::ErrorKind::ArgumentConflict, message));
        }
        let mut cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
        if let Command::Adopt(args) = &mut cli.command {
            // clap accepts a trailing `--` and reports no command, so only the raw arguments reveal it.
            args.ends_with_separator = words.last().is_some_and(|last| last == "--");
        }
        let selection = cli.command.selection().map(|(_, selection)| &*selection);
        cli.repetition =
            selection.and_then(|selection| help::repetition::of(&command, &matches, selection)).map(Arc::new);
        cli.kube.branch_args = cli.command.branch_args();
        cli.kube.is_for_all_namespaces =
            cli.command.selection().is_some_and(|(_, selection)| selection.may_span_namespaces());
        Ok(cli)
    };
    let parsed = try_parse(&words);
    match help::suggestions::resolve_rollout_alias(&words, parsed.as_ref()) {
        Some(rewritten) => try_parse(&rewritten).or(parsed),
        None => parsed,
    }
}

/// Runs a command line that starts with the program name, and returns its exit code.
pub async fn run(words: Vec<OsString>, environment: Arc<dyn Environment>) -> u8 {
    environment::scope(environment, Box::pin(parse_and_run(words))).await
}

async fn parse_and_run(words: Vec<OsString>) -> u8 {
    let cli = match parse(&words) {
        Ok(cli) => cli,
        Err(error) => return print_usage(&help::suggestions::with_tip(error, &words)),
    };
    let flags = cli.connection_flags();
    let streams_events = cli.streams_events();
    let line = cli.command.can_be_continued().then(|| help::command_line::CommandLine::parse(&words).to_string());
    Scope::current().invocation.get_or_init(|| Invocation {
        flags: flags.clone(),
        line,
        repetition: cli.repetition.clone(),
    });
    let result = Box::pin(dispatch_with_pod_hints(cli, &words)).await;
    say_failures(&result);

    let exit = result.unwrap_or_else(|error| {
        write_stderr_verbatim(&error.render(stderr_columns(), &flags));
        if streams_events {
            let mut event = error.event(environment::current().now());
            add_failures(&mut event, &Scope::current().failures.failures());
            let _ = print(&format!("{event}\n"));
        }
        error.exit()
    });
    exit.code()
}

/// Names the failed requests that may explain the result. The error of a request names that request itself.
fn say_failures(result: &CommandResult) {
    let is_explained = result
        .as_ref()
        .is_err_and(|error| error.is_forbidden() || matches!(error.kind, ErrorKind::Usage | ErrorKind::Unreachable));
    if !is_explained {
        say_not_read();
    }

    let has_succeeded = matches!(result, Ok(Exit::Done));
    if let Some(message) = Scope::current().failures.failures().last_error.filter(|_| !has_succeeded) {
        say_field("last error", &message);
    }
}

/// Help and version go to stdout with exit code 0, usage errors to stderr with 2. A closed pipe is ignored.
fn print_usage(error: &clap::Error) -> u8 {
    let environment = environment::current();
    let (stream, mut out) = if error.use_stderr() {
        (Stream::Stderr, environment.stderr())
    } else {
        (Stream::Stdout, environment.stdout())
    };
    let has_colors = environment.is_terminal(stream) && environment.variable("TERM").is_none_or(|term| term != "dumb");
    let _ = if has_colors { error.print() } else { write!(out, "{}", error.render()) };
    u8::try_from(error.exit_code()).unwrap_or(Exit::Usage.code())
}

/// If the command refuses a pod, looks up its workload in the command's first cluster.
async fn dispatch_with_pod_hints(cli: Cli, words: &[OsString]) -> CommandResult {
    let context = cli.contexts().into_iter().next().or_else(|| cli.kube.context.clone());
    let kube = KubeFlags { context, ..cli.kube.clone() };
    let output = cli.output.clone();

    let mut result = Box::pin(dispatch(cli)).await;
    if let Err(refusal) = &mut result
        && let Some(pods) = refusal.error.downcast_ref::<NamedPods>()
    {
        refusal.hints.extend(Box::pin(pods.hints(words, &kube, &output)).await);
    }
    result
}

async fn dispatch(cli: Cli) -> CommandResult {
    let has_contexts = !cli.contexts().is_empty();
    let Cli { mut command, mut kube, output, .. } = cli;
    if let Some((verb, selection)) = command.selection() {
        selection.validate(verb)?;
        // A name may mean another kind in each cluster.
        if !has_contexts {
            Box::pin(bare_names::resolve(&mut selection.workload, verb, &kube, &output)).await?;
        }
    }
    kube.is_read_only = command.is_read_only();
    // These have their own output formats.
    let is_status_csv = matches!(command, Command::Status(_)) && output.output == OutputFormat::Csv;
    if !is_status_csv && !matches!(command, Command::Report(_) | Command::Plan(_) | Command::Recommend(_)) {
        output.output.expect_common().map_err(CommandError::usage)?;
    }
    let open = |verb| Session::open(&kube, &output, verb);
    match command {
        Command::Rollout(args) => Ok(Box::pin(rollout::run(&args, &kube, &output)).await?.exit()),
        Command::Plan(args) => Box::pin(plan::run(args, &kube, &output)).await,
        Command::Recommend(args) => Box::pin(recommend::run(&args, &kube, &output)).await,
        Command::Status(args) if args.contexts_arg.is_set() => status::run_in_contexts(&args, &kube, &output).await,
        Command::Status(args) => status::run(&args, &open("status").await?).await,
        Command::History(args) if args.contexts_arg.is_set() => history::run_in_contexts(&args, &kube, &output).await,
        Command::History(args) => history::run(&args, &open("history").await?).await,
        Command::Report(args) => Box::pin(report::run(&args, &open("report").await?)).await,
        Command::Denied(args) => Box::pin(denied::run(&args, &open("denied").await?)).await,
        Command::Allow(args) => Ok(Box::pin(allow::run(&args, &open("allow").await?)).await?.exit()),
        Command::Resume(args) => Ok(resume::run(&args, &kube, &output).await?.exit()),
        Command::Rollback(args) => Ok(rollback::run(args, &kube, &output).await?.exit()),
        Command::Abort(args) => Ok(abort::run(&args, &kube, &output).await?.exit()),
        Command::Adopt(args) => Ok(Box::pin(adopt::run(&args, &kube, &output)).await?.exit()),
        Command::Evict(args) => Ok(Box::pin(evict::run(&args.normalized()?, &open("evict").await?)).await?.exit()),
        Command::Respond(args) => Box::pin(respond::run(&args, &kube, &open("respond").await?)).await,
        Command::Persist(args) => Ok(persist::run(&args, &open("persist").await?).await?.exit()),
        Command::Revision(args) => revision::run(&args, &offline_source_scope(&kube)?, Session::mode_of(&output)).await,
        Command::Job(args) => job::run(&args, open("job").await?).await,
        Command::Export(args) => Box::pin(export::run(&args, &kube, &output)).await,
        Command::Commit(args) => Ok(Box::pin(commit::run(&args, &open("commit").await?)).await?.exit()),
        Command::Inject(args) => inject::run(&args, &kube, &output).await,
        Command::Demo(args) => Box::pin(demo::run(&args, &output)).await,
        Command::Sandbox(args) => sandbox::run(&args).await,
        Command::Check(args) => check::run(&args, &kube, &output, &mut environment::current().stdout()).await,
        Command::Completion(args) => {
            completion::run(&args, &mut environment::current().stdout())
                .map_err(|error| CommandError::new(ErrorKind::Unexpected, error))?;
            Ok(Exit::Done)
        }
        Command::Options => print(&help::options::text()).map(|()| Exit::Done),
        Command::Version => print(&self::command().render_version()).map(|()| Exit::Done),
        Command::Reference(args) => {
            help::reference::run(&args, self::command())?;
            Ok(Exit::Done)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_tree_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn the_last_of_a_repeated_flag_wins_and_lists_grow() {
        let line =
            "kapr rollout -n a deploy --set a=requests.cpu=1 -n b web --pause 5m --set b=requests.cpu=1 --pause 1s";
        let cli = Cli::try_parse_from(line.split(' ')).unwrap();
        assert_eq!(cli.kube.namespace.as_deref(), Some("b"));
        let Command::Rollout(args) = cli.command else { panic!("not a rollout") };
        assert_eq!(args.recommendation.policy.pause, Some(std::time::Duration::from_secs(1).into()));
        assert_eq!(args.recommendation.source.set.len(), 2);
        assert_eq!(args.recommendation.source.selection.workload, ["deploy", "web"]);
    }
}
