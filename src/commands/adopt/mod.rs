//! `kubectl kapr adopt`: writes validated values into pod templates without replacing pods.

mod after_deploy;
mod before_deploy;
pub(crate) mod deploy_command;
mod hold_progress;
mod preflight;
mod prompt;
mod refusals;
mod restoration;
mod selection;
mod stale_checkout;
mod summary;

use std::cell::Cell;
use std::time::Duration;

use clap::Args;
use futures::future::{FutureExt as _, join_all};
use tokio::sync::Semaphore;

use self::after_deploy::{Expected, Role};
use self::before_deploy::Outlook;
use self::deploy_command::DeployCommand;
use self::preflight::{Checked, check_all};
use self::prompt::deploy_prompt;
use self::restoration::UnheldWorkloads;
use self::selection::{Selection, how_selected, select};
use crate::cli::args::control::PreviewArg;
use crate::cli::args::fleet::ContextsArg;
use crate::cli::args::formats;
use crate::cli::args::git::GitArgs;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::policy::startup_mode;
use crate::cli::args::rollout::ForceArg;
use crate::cli::args::selection::{SelectionArgs, only_git, with_help};
use crate::cli::environment::Scope;
use crate::cli::session::{Session, shared_flags};
use crate::cli::ui::confirm::confirm;
use crate::cli::ui::screen::Screen;
use crate::cli::ui::streams::{inform, say, stderr_columns, warn};
use crate::cli::ui::{progress, signals};
use crate::clock::Clock as _;
use crate::commands::adopt::deploy_command::MergeFailure;
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::preflight::consent::ConsentDecision;
use crate::core::preflight::hazards::overrides;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::startup::StartupMode;
use crate::core::rollout::adopt::Adoptable;
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::fleet::Parallel;
use crate::core::rollout::intent::RunIntent;
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::engine::{DeployGate, RunRequest, Shutdown};
use crate::error::{CommandError, CommandResult};
use crate::render::adopt::{AdoptReporter, SharedNotes};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::prompt::Prompt;
use crate::render::term::mode::{OutputFlag, Progress};
use crate::workflows::branch::remote_tip::PendingMerge;
use crate::workflows::branch::steps::DEPLOY_PLACEHOLDER;
use crate::workflows::pipeline::Clusters;
use crate::workflows::pipeline::execute::{RunEnvironment, execute_request};

const FILE_HELP: &str = "The workloads of these recommendations: a file, directory, URL or -";
const FILE_DETAILS: &str = "May be repeated. Workloads with nothing to adopt are skipped. COMMAND is not run while the \
    checkout has an unvalidated decrease on a branch, or an unvalidated value from `commit -f`.";
const FROM_HELP: &str = "With git: the workloads whose requests or limits the checked-out branch changes";
const FROM_DETAILS: &str = "COMMAND is run only if HEAD is pushed, its values are validated, nobody else has changed \
    them, and the remote branch has no other values. Make COMMAND check the commit too, as \
    `gh pr merge --match-head-commit` does.";

/// Write validated values into the pod template without replacing pods
///
/// Running pods are kept, and new pods get the values. If git, Argo CD, Flux or Helm manages the manifest, the values
/// must come from there. The command after `--` applies them while kapr holds the workloads, so that their controllers
/// replace no pods.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = crate::cli::args::examples::ADOPT,
    mut_arg("selector", |arg| arg.help("Select the workloads that have these labels and a validated run")),
    mut_arg("all", |arg| arg.help("Select every workload that has validated values")),
    mut_arg("filename", |arg| with_help(arg, FILE_HELP, FILE_DETAILS)),
    mut_arg("from", |arg| only_git(arg, FROM_HELP, FROM_DETAILS)),
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct AdoptArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    #[command(flatten)]
    pub git: GitArgs,
    #[command(flatten)]
    pub contexts_arg: ContextsArg,
    /// Change this many workloads at a time
    ///
    /// With --hold or COMMAND, a workload does not count against this limit once it is held.
    #[arg(long, value_name = "N|auto", default_value = "16")]
    pub parallel: Parallel,
    /// Hold the workloads until another tool applies their manifests
    #[arg(long, conflicts_with = "command")]
    pub hold: bool,
    /// Maximum time to hold the workloads
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = crate::core::record::run::policy::parse_timeout)]
    pub hold_timeout: Duration,
    /// Check that a new pod can start with the values
    ///
    /// If it cannot, the run is rolled back. The pod must become ready within the run's --resize-timeout and stay ready for its
    /// --min-ready. MODE `pod`, the default, starts an extra pod, and `replace` evicts one.
    #[arg(long, num_args = 0..=1, default_missing_value = "pod", require_equals = true, value_name = "MODE", value_parser = startup_mode())]
    pub verify_startup: Option<StartupMode>,
    /// Keep the values even if pods have been OOM-killed or are crash-looping with these values
    #[arg(long)]
    pub allow_unhealthy: bool,
    #[command(flatten)]
    pub force: ForceArg,
    #[command(flatten)]
    pub preview: PreviewArg,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The command that applies the manifests, such as `argocd app sync shop`
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
    #[arg(skip)]
    pub ends_with_separator: bool,
}

/// The number of workloads that are checked concurrently.
const PREFLIGHT_CONCURRENCY: usize = 16;

/// A workload that is to be adopted.
struct AdoptTarget<'a> {
    session: &'a Session,
    /// The workload's name in the output.
    label: String,
    adoptable: Adoptable,
}

impl AdoptArgs {
    const fn waits_for_manifest(&self) -> bool {
        self.hold || !self.command.is_empty()
    }

    fn options(&self) -> AdoptOptions {
        AdoptOptions {
            hold_timeout: self.waits_for_manifest().then_some(self.hold_timeout),
            verify_startup: self.verify_startup,
            allow_unhealthy: self.allow_unhealthy,
            force: self.force.force,
            is_merged: false,
            is_by_selector: self.selection.is_by_selector(),
        }
    }
}

fn check_command(args: &AdoptArgs) -> CommandResult<()> {
    if args.command.is_empty() && args.ends_with_separator {
        return Err(CommandError::usage("expected the command that applies the manifests after --"));
    }
    if args.command.iter().any(|word| word.contains(DEPLOY_PLACEHOLDER)) {
        return Err(CommandError::usage(format!("{DEPLOY_PLACEHOLDER} is a placeholder; nothing was changed"))
            .hint("replace it with the command that your pipeline runs, or with one that starts the pipeline"));
    }
    if args.selection.is_git() && !args.waits_for_manifest() {
        return Err(CommandError::usage("--from git requires the command that merges the branch, or --hold")
            .hint("add `-- COMMAND`, or add --hold and merge in the browser once the workloads are held"));
    }
    Ok(())
}

pub(crate) async fn run(args: &AdoptArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<CommandOutcome> {
    formats::validate(&output.output, "adopt")?;
    check_command(args)?;
    let Clusters { sessions, is_partial } = if args.contexts_arg.is_set() {
        Clusters::connect_contexts(&args.contexts_arg.named(), kube, output, "adopt").await?
    } else {
        Clusters::single(Session::open(kube, output, "adopt").await?)
    };
    if is_partial && args.waits_for_manifest() {
        return Err(CommandError::refused(
            "a context is unreachable: its workloads cannot be held, so the manifests would replace their pods",
        )
        .hint("retry, or remove it from --contexts"));
    }
    let Selection { workloads: selected, waiting, not_held, merges, clusters, is_partial: has_unchecked } =
        select(args, &sessions).await?;
    let mode = Session::mode_of(output);
    let mut outlooks = Vec::new();
    for cluster in clusters.iter().filter(|_| args.waits_for_manifest()) {
        let checking =
            Box::pin(Outlook::check(args, cluster.session, cluster.snapshot.checkout.as_ref(), &cluster.reach));
        outlooks.push(progress::during(mode, "checking the deploy", None, checking).await?);
    }
    let total = Some(selected.len());
    let deployed = outlooks.iter().flat_map(|outlook| outlook.deployed_values(args)).collect();
    let checking = check_all(args, selected, how_selected(args, &sessions), &deployed);
    let mut checked = progress::during(mode, "checking workloads", total, checking).await?;
    for (label, values) in not_held {
        checked.expected.insert(label.clone(), Expected { values, role: Role::AwaitsManifest });
        checked.restarted.push(label);
    }

    let flags = shared_flags(&sessions);
    checked.has_skipped |= is_partial || has_unchecked;
    checked.has_merged_harm |= outlooks.iter().any(|outlook| outlook.has_merged_harm);
    let question = deploy_prompt(args, &checked, &outlooks, waiting);
    if args.preview.is_set() {
        sessions[0].print_preview(&question.unwrap_or_else(|| Prompt::new("No template needs a change or a hold.")))?;
        return Ok(CommandOutcome::Previewed.partial_if(checked.has_skipped));
    }
    if !question.map_or(Ok(args.waits_for_manifest()), |prompt| confirm(prompt, args.yes))? {
        return Ok(CommandOutcome::NothingToDo.partial_if(checked.has_skipped).incomplete_if(checked.keeps_values));
    }
    for session in &sessions {
        let own = checked.targets.iter().filter(|target| std::ptr::eq(target.session, session));
        session.start_hold_informers(own.map(|target| &target.adoptable.workload.reference));
    }
    let is_partial = checked.has_skipped || checked.has_merged_harm;
    let keeps_values = checked.keeps_values;
    Ok(Box::pin(execute(args, checked, &outlooks, &merges, mode.output, &flags))
        .await?
        .partial_if(is_partial)
        .incomplete_if(keeps_values))
}

/// Holds the targets, runs the deploy command, and checks what that has left.
async fn execute(
    args: &AdoptArgs,
    checked: Checked<'_>,
    outlooks: &[Outlook<'_>],
    merges: &[PendingMerge],
    output: OutputFlag,
    flags: &ConnectionFlags,
) -> CommandResult<CommandOutcome> {
    let Checked { targets, unchanged, restarted, expected, has_skipped, ignore_rules, .. } = checked;
    let labels = targets.iter().map(|target| target.label.clone()).collect::<Vec<_>>();
    let is_synced = targets.iter().all(|target| target.adoptable.workload.managed_by.is_some_and(ManagedBy::syncs_git));
    let notes = SharedNotes::new(Scope::current().said.clone(), targets.len());
    let merge = MergeFailure { merges, is_synced, hold: in_scope(args, "adopt").with_flags(" --hold"), notes: &notes };
    let deploy = DeployCommand::new(&args.command, flags.clone(), output, merge);
    let unheld = UnheldWorkloads::of(args, outlooks, &labels);
    let adoptions = adopt_all(args, targets, outlooks, &deploy, &notes);
    let (outcomes, command_result) = Box::pin(signals::alongside(unheld.watch(), adoptions)).await;
    let restored = Box::pin(unheld.finish()).await;
    let was_command_skipped = matches!(command_result, Ok(false));
    let deployed = deploy.outcome(command_result);

    let is_without_effect = notes.is_merge_without_effect(outcomes.len()) && output == OutputFlag::Text;
    if is_without_effect {
        inform(&["the workloads are released, and the values in their templates are unchanged".to_owned()]);
    } else {
        say(notes.take_withheld());
    }

    let unchanged = unchanged.into_iter().map(|label| (label, Ok(Outcome::Unchanged)));
    let mut results = labels.into_iter().zip(outcomes).chain(unchanged).collect::<Vec<_>>();
    for (label, result) in &results {
        if let (Some(rule), Ok(Outcome::StoppedWhilePersisting(StopReason::TimedOut))) =
            (ignore_rules.get(label), result)
        {
            warn(&[format!("{label}: a possible cause of the timeout: {rule}")]);
        }
    }
    if args.waits_for_manifest() && !was_command_skipped && matches!(deployed, Ok(CommandOutcome::Written)) {
        results.extend(restarted.into_iter().map(|label| (label, Ok(Outcome::Done(Goal::Persisted)))));
        let failed = results.iter().filter(|(_, result)| !result.as_ref().is_ok_and(Outcome::is_success));
        let failed = failed.map(|(label, _)| label).collect::<Vec<_>>();
        let aftermath = Box::pin(after_deploy::check(args, outlooks, &expected, &failed, &deploy.shutdown)).await;
        if aftermath.has_restarts || has_skipped {
            notes.note_other_restarts();
        }
        results.retain(|(label, _)| !aftermath.failures.contains_key(label));
        results.extend(aftermath.failures);
        if args.selection.is_git() {
            notes.note_merge(flags.show(in_scope(args, "rollback")));
        }
    }

    for label in restored {
        results.retain(|(other, result)| *other != label || !result.as_ref().is_ok_and(Outcome::is_success));
        if results.iter().all(|(other, _)| *other != label) {
            results.push((label, Ok(Outcome::Partial(Goal::Persisted))));
        }
    }

    let notes = (output == OutputFlag::Text && !is_without_effect).then_some(&notes);
    summary::finish(results, deployed, was_command_skipped, notes, flags)
}

/// Adopts the targets alongside the deploy command. Returns their outcomes, and whether the command was run.
async fn adopt_all(
    args: &AdoptArgs,
    targets: Vec<AdoptTarget<'_>>,
    outlooks: &[Outlook<'_>],
    deploy: &DeployCommand<'_>,
    shared: &SharedNotes,
) -> (Vec<CommandResult<Outcome>>, CommandResult<bool>) {
    let shows_progress = args.waits_for_manifest()
        && targets.len() > 1
        && !matches!(targets[0].session.mode().progress, Progress::Json | Progress::Quiet);
    let stale =
        |label| outlooks.iter().find_map(|outlook| outlook.stale.get(label)).map(|stale| stale.template.clone());
    let gates = targets.iter().map(|target| DeployGate::restoring(stale(&target.label))).collect::<Vec<_>>();
    let slots = Semaphore::new(args.parallel.resolve(targets.len()).min(targets.len()));
    // Steps take minutes and may fail. The other workloads are held only afterwards, so that their holds do not time out.
    let has_steps = |target: &AdoptTarget<'_>| args.waits_for_manifest() && target.adoptable.new_pods > 0;
    let first = targets.iter().zip(&gates).filter(|(target, _)| has_steps(target));
    let first = first.map(|(_, gate)| gate).collect::<Vec<_>>();
    let adoptions = targets.into_iter().zip(&gates).map(|(target, gate)| {
        let (slots, first, shutdown) = (&slots, &first, &deploy.shutdown);
        async move {
            if !has_steps(&target) {
                let has_failure = join_all(first.iter().map(|gate| gate.ready())).await.contains(&false);
                if has_failure && !args.command.is_empty() {
                    gate.resolve(false);
                    return Ok(Outcome::NotTried);
                }
            }
            let slot = slots.acquire().await;
            // A held workload frees its slot, because the command runs only when all are held.
            let free_slot = async {
                gate.ready().await;
                drop(slot);
            };
            let (outcome, ()) = tokio::join!(Box::pin(adopt(args, target, gate, shutdown, shared.clone())), free_slot);
            outcome
        }
    });

    let ended = Cell::new(0);
    let adoptions = join_all(adoptions.map(|adoption| adoption.inspect(|_| ended.set(ended.get() + 1))));
    let progress = async {
        if shows_progress {
            hold_progress::report(&gates, &ended).await;
        }
    };
    deploy.run_alongside(Box::pin(signals::alongside(progress, adoptions)), &gates).await
}

fn in_scope(args: &AdoptArgs, verb: &str) -> Suggestion {
    let command = Suggestion::kapr(verb).reading_git();
    if args.selection.all_namespaces { command.in_all_namespaces() } else { command }
}

fn context_name(session: &Session) -> &str {
    session.connection.context.as_deref().unwrap_or("none")
}

/// The name of a workload in the output, with its context and namespace if the selection may span several.
fn label(args: &AdoptArgs, session: &Session, workload: &WorkloadRef) -> String {
    let context = args.contexts_arg.is_set().then(|| format!("context {}", context_name(session)));
    let namespace = (args.selection.shows_namespaces() || workload.namespace != session.connection.namespace)
        .then(|| format!("namespace {}", workload.namespace));
    let scope = context.into_iter().chain(namespace).collect::<Vec<_>>().join(", ");
    if scope.is_empty() { workload.to_string() } else { format!("{workload} ({scope})") }
}

async fn adopt(
    args: &AdoptArgs,
    target: AdoptTarget<'_>,
    deploy_gate: &DeployGate,
    shutdown: &Shutdown,
    shared: SharedNotes,
) -> CommandResult<Outcome> {
    let AdoptTarget { session, label, adoptable } = target;
    // Interrupted while it waited for a slot. The exit code comes from the signal.
    if shutdown.reason().is_some() {
        deploy_gate.resolve(false);
        return Ok(Outcome::NotTried);
    }
    let options = args.options();
    let screen = match session.mode().output {
        OutputFlag::Json => session.screen(crate::render::reporter),
        OutputFlag::Text => Screen::new(
            Box::new(AdoptReporter::new(
                label.clone(),
                adoptable.workload.deployer.clone(),
                shared,
                session.streams(),
                stderr_columns(),
            )),
            session.clock.clone(),
        ),
    };
    let is_in_template = adoptable.is_in_template();
    let keeps_values = adoptable.keeps_values;
    let overrides = overrides(&adoptable.hazards, session.clock.now());
    let request = RunRequest {
        history_source: None,
        revision: adoptable.validated.revision.clone(),
        workload: adoptable.workload,
        read_at: None,
        cached_record: None,
        hazards: adoptable.hazards,
        is_confirmed_at_prompt: false,
        intent: RunIntent::Adopt {
            options,
            confirmed: Box::new(adoptable.validated),
            is_in_template,
            startup_gap: adoptable.startup_gap,
            overrides,
        },
    };
    let environment = RunEnvironment { screen, deploy_gate, in_flight: None, metrics: None, shutdown };
    let result = execute_request(session, request, &ConsentDecision::Yes, environment).await;
    let outcome = result.map(|result| result.end.outcome);
    // Resolves the gate of a run that ended without a hold: applying the manifest is safe if the adoption succeeded.
    let is_done = outcome.as_ref().is_ok_and(Outcome::is_success);
    deploy_gate.resolve(is_done);
    if !is_done {
        // A hold may already have resolved the gate as ready. Cancelling keeps the deploy command from starting.
        deploy_gate.cancel();
    }

    let restored = deploy_gate.restored();
    if !restored.is_empty() {
        restoration::report(session, &label, &restored);
        return if is_done { Ok(Outcome::Partial(Goal::Persisted)) } else { outcome };
    }
    if is_done && keeps_values { Ok(Outcome::RollbackIncomplete) } else { outcome }
}
