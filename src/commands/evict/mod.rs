//! `kubectl kapr evict`: graceful pod eviction that respects responders and PDBs.

mod budget_warnings;
mod cleanup;
mod dry_run;
mod loss_warnings;
mod node;
mod operands;
mod place_warnings;
mod plan;
mod responders;
mod room_warnings;
mod selection;
mod surge;
mod verdicts;

use std::time::Duration;

use clap::{Args, ValueEnum};
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::plan::NamespacePlan;
use crate::cli::args::formats;
use crate::cli::args::rollout::DryRun;
use crate::cli::session::Session;
use crate::cli::ui::confirm::confirm;
use crate::cli::ui::streams::write_stderr;
use crate::cli::ui::{progress, signals};
use crate::cluster::KubeLifecycle;
use crate::core::base::exit::Exit;
use crate::core::base::level::Level;
use crate::core::eviction::event::Event;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::outcome::EvictStopReason;
use crate::core::eviction::requester::request_name;
use crate::core::eviction::surge::route::SurgePolicy;
use crate::core::model::suggestion::Suggestion;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::engine::eviction::{EvictionRunner, EvictionSpec, NamespaceEviction, evict_all};
use crate::error::CommandResult;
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
#[command(after_help = crate::cli::args::examples::EVICT)]
pub struct EvictArgs {
    /// Pods to evict, or whole workloads
    ///
    /// Accepts pod/NAME…, pod NAME…, TYPE/NAME… or TYPE NAME…. A bare name is a pod, and node/NAME means --node NAME.
    #[arg(value_name = "pod/NAME | TYPE/NAME", num_args = 0.., add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::pods))]
    pub pods_or_workload: Vec<String>,
    /// Label selector of the pods to evict
    #[arg(short = 'l', long, value_name = "SELECTOR",  value_parser = crate::cli::args::selector::parse_selector)]
    pub selector: Option<String>,
    /// Evict the pods of these cordoned nodes
    ///
    /// Takes a list, and may be repeated. Selects the pods in all namespaces, or in the one that -n names. Leaves out static pods and those of daemon sets.
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with = "off_target", add = clap_complete::ArgValueCandidates::new(crate::cli::args::candidates::nodes))]
    pub node: Vec<String>,
    /// Start all replacements of Deployments first
    ///
    /// By default, only a last ready pod surges, or one whose budget never allows an eviction; false turns that off. If a
    /// pod cannot surge, required (the bare flag) leaves it running, and preferred evicts it. A failure, --timeout or
    /// Ctrl-C puts a detached pod back.
    #[arg(long, value_name = "WHEN", value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "required", hide_possible_values = true)]
    pub surge: Option<surge::SurgeFlag>,
    /// Only pods not at the last run's values
    ///
    /// Evicts the workload's pods that differ from the recommendation of the active run, or of the last successful one.
    // The conflict is explicit, because clap waives `requires` if the required argument conflicts with a given one.
    #[arg(long, requires = "pods_or_workload", conflicts_with = "selector", hide_short_help = true)]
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
        hide_possible_values = true,
        hide_short_help = true
    )]
    pub mode: ModeFlag,
    /// Maximum number of unavailable pods
    ///
    /// Includes evicted pods whose replacement is not available yet. Applies to all selected workloads together, or
    /// with --node to each workload. With --surge, also limits the extra pods.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_unavailable: u32,
    /// What to do if a responder keeps failing: stop or continue
    ///
    /// With stop (the default), the pods of that workload stay after three failures. With continue, kapr keeps waiting.
    #[arg(
        long,
        value_name = "ACTION",
        value_enum,
        default_value_t,
        hide_default_value = true,
        hide_possible_values = true,
        hide_short_help = true
    )]
    pub on_responder_failure: responders::FailureFlag,
    /// Evict endangered pods too
    ///
    /// Otherwise, unless you name it, a pod stays if no node accepts its replacement, if it asks not to be evicted, if it
    /// has no controller, or if its Job would fail. Surging, budgets and responders still apply.
    #[arg(long)]
    pub force: bool,
    /// Leave out the pods of daemon sets, as --node always does
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_short_help = true)]
    pub ignore_daemonsets: Option<bool>,
    /// Withdraw pending evictions after this long
    #[arg(long, value_name = "DURATION", value_parser = crate::core::record::run::policy::parse_timeout)]
    pub timeout: Option<Duration>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    pub yes: bool,
    /// Preview without evicting: client or server
    ///
    /// Shows each pod's responders and disruption budgets. With server, the API server also dry-runs the eviction or,
    /// with --surge, the write that detaches the pod.
    #[arg(
        long,
        value_name = "MODE",
        value_enum,
        default_value_t,
        hide_default_value = true,
        hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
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

impl EvictArgs {
    fn max_unavailable(&self) -> usize {
        usize::try_from(self.max_unavailable).unwrap_or(usize::MAX)
    }
}

pub(crate) async fn run(args: &EvictArgs, session: &Session) -> CommandResult<CommandOutcome> {
    formats::validate(&session.output.output, "evict")?;
    let lifecycle = KubeLifecycle::new(&session.connection, &session.field_manager);
    let planning = async {
        let plans = plan::plan(args, session, &lifecycle).await?;
        let mut warnings = plan::warnings(&plans);
        warnings.extend(room_warnings::warnings(session, &plans).await);
        CommandResult::Ok((plans, warnings))
    };
    let (plans, warnings) = progress::during(session.mode(), "planning", None, Box::pin(planning)).await?;
    if args.dry_run != DryRun::None {
        session.warn(&warnings);
        return dry_run::print_plan(session, &lifecycle, &plans, &warnings, args.dry_run)
            .await
            .map(|_| CommandOutcome::Previewed);
    }

    let is_empty = plans.iter().all(|plan| plan.selected.targets.is_empty());
    let has_work = plans.iter().any(|plan| plan.selected.targets.len() > plan.selected.refused.len());
    // Otherwise the prompt shows the warnings.
    if args.yes || !has_work {
        session.warn(&warnings);
    }
    let prompt = confirmation_prompt(args, session, &plans)
        .warnings(warnings.iter().map(|warning| session.connection_flags.line(warning)));
    if has_work && !confirm(prompt, args.yes)? {
        return Ok(CommandOutcome::Cancelled);
    }

    for plan in plans.iter().filter(|plan| plan.resolved.mode != Mode::Api) {
        cleanup::delete_orphaned_requests(session, &lifecycle, &plan.namespace, &plan.selected.targets).await;
    }
    // JSON consumers expect a result event.
    if is_empty && session.output.output.name() != "json" {
        write_stderr("no pod to evict\n");
        return Ok(CommandOutcome::NothingToDo);
    }
    execute(args, session, &lifecycle, plans).await
}

fn confirmation_prompt(args: &EvictArgs, session: &Session, plans: &[NamespacePlan]) -> Prompt {
    let mut names = Vec::new();
    for NamespacePlan { selected, .. } in plans {
        names.extend(
            selected
                .targets
                .iter()
                .filter(|target| !selected.refused.contains_key(&target.uid))
                .map(|target| &*target.name),
        );
    }
    let moved: usize =
        plans.iter().map(|plan| plan.selected.pods.iter().filter(|pod| plan.selected.is_moved(pod)).count()).sum();

    let described = plans.first().and_then(|plan| plan.selected.description());
    let title = format!(
        "Evict {}{} in namespace {} of context {}, {}{} at a time.",
        plural(names.len(), "pod"),
        described.map_or(String::new(), |text| format!(" of {text}")),
        list(plans.iter().map(|plan| plan.namespace.as_str()), MAX_PROMPT_NAMES),
        session.connection.context.as_deref().unwrap_or("none"),
        args.max_unavailable,
        if args.node.is_empty() { "" } else { " of each workload" },
    );
    let refused: usize = plans.iter().map(|plan| plan.selected.refused.len()).sum();
    let stay = (refused > 0).then(|| plural(refused, "other pod"));
    let fallback = if args.surge_policy() == Some(SurgePolicy::Preferred) {
        "; if it cannot be created, the pod is evicted anyway"
    } else {
        ""
    };
    let surge = (moved > 0).then(|| format!("the replacement starts first for {}{fallback}", plural(moved, "pod")));
    Prompt::new(title)
        .field("pods", list(names, MAX_PROMPT_NAMES))
        .fields("order", responders::prompt_lines(plans))
        .fields("surge", surge)
        .fields("stay", stay)
}

async fn execute(
    args: &EvictArgs,
    session: &Session,
    lifecycle: &KubeLifecycle,
    plans: Vec<NamespacePlan>,
) -> CommandResult<CommandOutcome> {
    let screen = session.screen(reporter);
    let second_signal_message = second_signal_message(session, &plans);
    let clock = session.server_clock();
    let (mut evictions, mut stop_senders) = (Vec::new(), Vec::new());
    for NamespacePlan { namespace, resolved, selected } in plans {
        let (stop_sender, stops) = mpsc::unbounded_channel();
        let runner = EvictionRunner {
            lifecycle,
            clock: &clock,
            namespace,
            operator: session.process.operator.clone(),
            context: session.connection.context.clone(),
        };
        let spec = EvictionSpec {
            targets: selected.targets,
            expected: selected.expected,
            nodes: args.nodes(),
            surge: selected.surge,
            on_responder_failure: args.on_responder_failure.into(),
            refused: selected.refused,
            verdicts: selected.verdicts,
            mode: resolved.mode,
            fallback: resolved.fallback,
            max_unavailable: Some(args.max_unavailable()),
            deadline: args.timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            stops,
        };
        stop_senders.push(stop_sender);
        evictions.push(NamespaceEviction { runner, spec });
    }

    let message = "withdrawing: canceling active responders; a second signal stops at once".to_owned();
    let notice = Event::Notice { level: Level::Info, message: message.into() };
    let signals = signals::current()?;
    let stop = async {
        let signal = signals.first().await;
        for sender in &stop_senders {
            // Fails if that namespace has finished.
            let _ = sender.send(EvictStopReason::Interrupted { signal });
        }
    };

    let events = |at: Timestamp, event: &Event| screen.event(at, event);
    let evict = signals::alongside(stop, Box::pin(evict_all(evictions, &events)));
    let result = screen.during(signals.graceful(&screen, notice, &second_signal_message, evict)).await;
    screen.finish()?;
    Ok(result.map_or(CommandOutcome::NothingToDo, |result| CommandOutcome::Reported(Exit::from_code(result.exit_code))))
}

/// What a command that stops without any cleanup may leave, with self-contained kubectl commands.
fn second_signal_message(session: &Session, plans: &[NamespacePlan]) -> String {
    let mut parts = vec!["stopped at once".to_owned()];
    if plans.iter().any(|plan| plan.selected.pods.iter().any(|pod| plan.selected.is_moved(pod))) {
        parts.push("pods may be detached, and the same command finishes their move".to_owned());
    }

    let flags = session.connection_flags.with_context(session.connection.context.as_deref());
    for plan in plans.iter().filter(|plan| plan.resolved.mode != Mode::Api) {
        let requests = plan.selected.targets.iter().map(|target| request_name(target, &session.process.operator));
        let operands = format!(" --ignore-not-found evictionrequests {}", requests.collect::<Vec<_>>().join(" "));
        let delete = Suggestion::kubectl("delete").in_namespace(&plan.namespace).with_flags(&operands);
        parts.push(format!("withdraw the remaining requests with `{}`", flags.show(delete)));
    }
    parts.join("; ")
}
