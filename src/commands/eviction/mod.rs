//! `kubectl kapr evict`: graceful pod eviction that respects responders and PDBs.

mod budget_warnings;
mod cleanup;
mod dry_run;
mod loss_warnings;
mod selection;

use std::time::Duration;

use clap::{Args, ValueEnum};
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::selection::SelectedPods;
use super::args::formats;
use super::args::rollout::DryRun;
use super::session::{Session, write_stderr};
use super::ui::confirm::confirm;
use super::ui::{progress, signals};
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::Lifecycle as _;
use crate::cluster::eviction::permissions::permissions_to_evict;
use crate::cluster::rbac::missing_permissions;
use crate::core::eviction::event::Event;
use crate::core::eviction::mode::{Mode, ResolvedMode};
use crate::core::eviction::outcome::EvictStopReason;
use crate::core::eviction::requester::request_name;
use crate::core::exit::Exit;
use crate::core::preflight::PermissionPurpose;
use crate::core::run::event::Level;
use crate::core::suggestion::Suggestion;
use crate::engine::eviction::{EvictionRunner, EvictionSpec};
use crate::error::{CommandError, CommandResult};
use crate::render::eviction::reporter;
use crate::render::prompt::Prompt;
use crate::render::term::text::{list, plural};

/// The number of pods that the prompt names.
const MAX_PROMPT_NAMES: usize = 10;

/// Evict pods gracefully, respecting responders and disruption budgets
///
/// Requests each pod's eviction through lifecycle.k8s.io, shows responder progress, and waits until the pod is gone. If
/// the cluster has the API but no controllers for it, kapr acts as the controllers. Without the API, kapr uses the
/// eviction subresource. Ctrl-C withdraws pending evictions.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::help::examples::EVICT)]
pub struct EvictArgs {
    /// Pods to evict, or workloads to evict all of their pods
    ///
    /// Accepts pod/NAME…, pod NAME…, TYPE/NAME… or TYPE NAME….
    #[arg(value_name = "pod/NAME | TYPE/NAME", num_args = 0.., add = clap_complete::ArgValueCompleter::new(super::completion::candidates::pods))]
    pub pods_or_workload: Vec<String>,
    /// Label selector of the pods to evict
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "pods_or_workload", value_parser = super::args::selector::parse_selector)]
    pub selector: Option<String>,
    /// Only pods not at the last run's values
    ///
    /// Evicts the workload's pods that differ from the recommendation of the active run, or of the last successful one.
    // The conflict is explicit, because clap waives `requires` if the required argument conflicts with a given one.
    #[arg(long, requires = "pods_or_workload", conflicts_with = "selector")]
    pub off_target: bool,
    /// Eviction mode: request, drive or api
    ///
    /// request relies on the cluster's controllers, drive acts as the controllers, and api skips responders.
    #[arg(
        long,
        value_name = "MODE",
        value_enum,
        default_value_t,
        hide_default_value = true,
        hide_possible_values = true
    )]
    pub mode: ModeFlag,
    /// Maximum number of unavailable pods
    ///
    /// Includes evicted pods whose replacement is not available yet. Applies to all selected workloads together.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_unavailable: u32,
    /// Withdraw pending evictions after this long
    #[arg(long, value_name = "DURATION", value_parser = crate::core::run::policy::parse_timeout)]
    pub timeout: Option<Duration>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    pub yes: bool,
    /// Preview without evicting: client or server
    ///
    /// Shows each pod's responders and disruption budgets. server also sends a dry-run eviction to the API server.
    #[arg(
        long,
        value_name = "MODE",
        value_enum,
        default_value_t,
        hide_default_value = true,
        hide_possible_values = true
    )]
    pub dry_run: DryRun,
}

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ModeFlag {
    /// Detect from the cluster
    #[default]
    Auto,
    Request,
    Drive,
    Api,
}

pub(crate) async fn run(args: &EvictArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "evict")?;
    let lifecycle = KubeLifecycle::new(&session.connection, &session.field_manager);
    let (resolved, selected) =
        progress::during(session.mode(), "planning", None, plan(args, session, &lifecycle)).await?;
    if args.dry_run != DryRun::None {
        session.warn(&selected.warnings);
        return dry_run::print_plan(session, &lifecycle, &selected, resolved.mode, args.dry_run).await;
    }
    if selected.targets.is_empty() {
        if resolved.mode != Mode::Api {
            cleanup::delete_orphaned_requests(session, &lifecycle, &[]).await;
        }
        // JSON consumers expect a result event.
        if session.output.output.name() == "json" {
            return execute(args, session, &lifecycle, resolved, selected).await;
        }
        session.warn(&selected.warnings);
        write_stderr("no pod to evict\n");
        return Ok(Exit::Done);
    }
    // Without --yes, the prompt shows the warnings.
    if args.yes {
        session.warn(&selected.warnings);
    }
    if !confirm(confirmation_prompt(args, session, &selected).with_flags(&session.connection_flags), args.yes)? {
        return Ok(Exit::Done);
    }
    if resolved.mode != Mode::Api {
        cleanup::delete_orphaned_requests(session, &lifecycle, &selected.targets).await;
    }
    execute(args, session, &lifecycle, resolved, selected).await
}

/// Resolves the mode and selects the pods, with all warnings. Changes nothing.
async fn plan(
    args: &EvictArgs,
    session: &Session,
    lifecycle: &KubeLifecycle,
) -> CommandResult<(ResolvedMode, SelectedPods)> {
    let resolved = resolve_mode(args.mode, session, lifecycle).await?;
    let mut selected = selection::select_pods(args, session, lifecycle, resolved.mode).await?;
    let max_unavailable = usize::try_from(args.max_unavailable).unwrap_or(usize::MAX);
    selected.warnings.extend(loss_warnings::warnings(session, lifecycle, &selected.pods, max_unavailable).await);
    if resolved.mode == Mode::Api {
        selected.warnings.extend(loss_warnings::skipped_responders(&selected.pods));
    }
    selected.warnings.extend(budget_warnings::warnings(session, &selected.pods, resolved.mode).await);
    Ok((resolved, selected))
}

async fn resolve_mode(flag: ModeFlag, session: &Session, lifecycle: &KubeLifecycle) -> CommandResult<ResolvedMode> {
    let requested = match flag {
        ModeFlag::Auto => None,
        ModeFlag::Request => Some(Mode::Request),
        ModeFlag::Drive => Some(Mode::Drive),
        ModeFlag::Api => Some(Mode::Api),
    };
    let is_served = flag != ModeFlag::Api && lifecycle.is_served().await?;
    let mode = Mode::select(requested, is_served).ok_or_else(|| {
        CommandError::refused("the cluster does not serve lifecycle.k8s.io/v1alpha1")
            .hint("requires Kubernetes 1.37 or later with that API and the EvictionRequestAPI feature gate enabled")
            .hint("--mode api evicts without responders")
    })?;
    let namespace = &session.connection.namespace;
    session.preflight().require_permissions(namespace, &permissions_to_evict(mode), PermissionPurpose::Run).await?;
    if requested.is_some() || !is_served {
        return Ok(ResolvedMode::fixed(mode));
    }
    // Automatic mode may choose or fall back to `drive`, which needs more permissions.
    let missing = missing_permissions(&session.connection.read, namespace, &permissions_to_evict(Mode::Drive)).await?;
    Ok(ResolvedMode::automatic(session.version.minor, &missing.iter().map(ToString::to_string).collect::<Vec<_>>()))
}

fn confirmation_prompt(args: &EvictArgs, session: &Session, selected: &SelectedPods) -> Prompt {
    let names = selected.targets.iter().map(|target| &*target.name);
    let count = selected.targets.len();
    let title = format!(
        "Evict {} of {} in namespace {} of context {}, {} at a time.",
        plural(count, "pod"),
        selected.description,
        session.connection.namespace,
        session.connection.context.as_deref().unwrap_or("none"),
        args.max_unavailable,
    );
    Prompt::new(title).field("pods", list(names, MAX_PROMPT_NAMES)).warnings(selected.warnings.clone())
}

async fn execute(
    args: &EvictArgs,
    session: &Session,
    lifecycle: &KubeLifecycle,
    resolved: ResolvedMode,
    selected: SelectedPods,
) -> CommandResult {
    let screen = session.screen(reporter);
    let (stop_sender, stops) = mpsc::unbounded_channel();
    let operator = session.process.operator.clone();
    let request_names = selected.targets.iter().map(|target| request_name(target, &operator));
    let second_signal_message = match resolved.mode {
        Mode::Api => "stopped at once".to_owned(),
        Mode::Request | Mode::Drive => {
            let command = withdraw_command(session, &request_names.collect::<Vec<_>>());
            format!("stopped at once; withdraw the remaining requests with: {command}")
        }
    };
    let message = "withdrawing: canceling active responders; a second signal stops at once".to_owned();
    let notice = Event::Notice { level: Level::Info, message };
    let signals = signals::current()?;
    let stop = async { drop(stop_sender.send(EvictStopReason::Interrupted { signal: signals.first().await })) };
    let clock = session.server_clock();
    let runner = EvictionRunner {
        lifecycle,
        clock: &clock,
        namespace: session.connection.namespace.clone(),
        operator,
        context: session.connection.context.clone(),
    };
    let spec = EvictionSpec {
        targets: selected.targets,
        expected: selected.expected,
        node: None,
        moved: [].into(),
        refused: [].into(),
        mode: resolved.mode,
        fallback: resolved.fallback,
        max_unavailable: usize::try_from(args.max_unavailable).ok(),
        deadline: args.timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
        stops,
    };
    let mut events = |at: Timestamp, event: &Event| screen.event(at, event);
    let evict = signals::alongside(stop, Box::pin(runner.evict(spec, &mut events)));
    let result = screen.during(signals.graceful(&screen, notice, &second_signal_message, evict)).await;
    screen.finish()?;
    Ok(Exit::from_code(result.exit_code))
}

/// A self-contained kubectl command that withdraws these requests.
fn withdraw_command(session: &Session, requests: &[Box<str>]) -> String {
    let flags = session.connection_flags.with_context(session.connection.context.as_deref());
    let (namespace, requests) = (&session.connection.namespace, requests.join(" "));
    let delete = Suggestion::kubectl("delete").in_namespace(namespace);
    flags.show(delete.with_flags(&format!(" --ignore-not-found evictionrequests {requests}")))
}
