//! `kubectl kapr plan`: a server dry run of `rollout`.

use std::time::Duration;

use clap::Args;
use futures::stream::{StreamExt as _, iter};

use super::fleet;
use super::pipeline::{Clusters, Coverage, Operation, Target};
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::formats;
use crate::cli::args::git::GitArgs;
use crate::cli::args::global::{DEFAULT_HEADING, KubeFlags, OutputFlags, OutputFormat};
use crate::cli::args::prices::PriceFlags;
use crate::cli::args::recommendation::RecommendationArgs;
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::session::{CONCURRENT_READS, Session, show};
use crate::cli::ui::progress;
use crate::cli::ui::streams::{inform, notice, print, stdout_columns};
use crate::core::analysis::usage::UsageHistory;
use crate::core::base::exit::Exit;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::engine::preflight::{PreflightDepth, PreflightFailure};
use crate::error::{CommandError, CommandResult};
use crate::metrics::validate_address;
use crate::render::plan;
use crate::render::pull_request::plan::{PlannedRun, markdown};
use crate::render::review::{self, BranchReview};

/// Show what a rollout would do, without changing anything
///
/// Lists the eligibility of each pod, the pods of each step, and changes that cannot be undone in place. Sends a server
/// dry run of the resize for each distinct pod spec.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = crate::cli::args::examples::PLAN)]
pub struct PlanArgs {
    #[command(flatten)]
    pub recommendation: RecommendationArgs,
    #[command(flatten)]
    pub git: GitArgs,
    /// Exit with 10 if there is something to change
    ///
    /// Exit with 7 if the rollout would be refused, for example because the revision is denied or no pod is eligible.
    #[arg(long, help_heading = DEFAULT_HEADING)]
    pub exit_code: bool,
    /// Compare the new values with the usage over this period; requires Prometheus
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "DURATION", value_parser = crate::core::record::run::policy::parse_timeout)]
    pub history: Option<Duration>,
    #[command(flatten)]
    pub fleet: FleetArgs,
    #[command(flatten)]
    pub prices: PriceFlags,
}

/// What `--exit-code` reports.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PlanSummary {
    pub is_refused: bool,
    pub has_changes: bool,
}

impl PlanSummary {
    /// The exit code of the process, which a fleet's result also reports. `exit_code` is the flag.
    pub(crate) const fn exit(self, exit_code: bool, is_unread: bool) -> Exit {
        if exit_code && (self.is_refused || is_unread) {
            Exit::Refused
        } else if is_unread {
            Exit::PartiallyDone
        } else if exit_code && self.has_changes {
            Exit::ChangesPending
        } else {
            Exit::Done
        }
    }
}

pub(crate) async fn run(args: PlanArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    let PlanArgs { recommendation, git, exit_code, history, fleet, prices } = args;
    let is_markdown = output.output == OutputFormat::Markdown;
    if prices.prices().is_some() && !is_markdown {
        return Err(CommandError::usage("plan shows the cost only with -o markdown"));
    }
    // A fleet's plan is a stream of events, like a rollout.
    formats::validate(&output.output, if fleet.is_set() && !is_markdown { "rollout" } else { "plan" })?;
    let args = RolloutArgs { recommendation, git, fleet, history, dry_run: DryRun::Server, ..RolloutArgs::default() };
    let mut clusters = Clusters::connect(args.fleet(), kube, output, "plan").await?;
    clusters.sessions = clusters.sessions.iter().map(Session::snapshot).collect();
    let (targets, coverage) = args.resolve(&clusters).await?;
    if is_markdown {
        let summary = Box::pin(print_markdown(&targets, &clusters, &coverage, &prices)).await?;
        return Ok(summary.exit(exit_code, args.has_unread_values(&coverage)));
    }
    if args.report_unchanged_branch(&targets, &clusters, &coverage)? {
        return Ok(Exit::Done);
    }
    let summary = Box::pin(print_plan(&args, targets, &clusters, &coverage, exit_code)).await?;
    Ok(summary.exit(exit_code, args.has_unread_values(&coverage)))
}

/// Prints a table for several workloads, or each workload's plan for one, for `-o wide` and for data formats.
pub(crate) async fn print_plan(
    args: &RolloutArgs,
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    coverage: &Coverage,
    exit_code: bool,
) -> CommandResult<PlanSummary> {
    let is_table = targets.len() > 1 && clusters.sessions[0].output.output == OutputFormat::default();
    let implied =
        args.with_implied_fleet(targets.iter().filter_map(Target::spec)).filter(|_| is_table || args.fleet.is_set());
    let args = implied.as_ref().unwrap_or(args);
    // A document of its own would break a reader that expects only plans, so the first plan has the decisions.
    let is_text = matches!(clusters.sessions[0].output.output, OutputFormat::Table | OutputFormat::Wide);
    if is_text || args.fleet.is_set() {
        for review in &coverage.reviews {
            print_review(&clusters.sessions[0], review, None)?;
        }
    }
    if args.fleet.is_set() {
        fleet::plan(targets, clusters, fleet::Options::rollout(args, coverage), exit_code).await
    } else if is_table {
        fleet::sequence::plan(targets, clusters, args.survey_depth()).await
    } else {
        print_each(&targets, clusters, coverage.reviews.first()).await
    }
}

/// Prints the decisions on a branch, and then the `message`. In JSON, they are one `Notice`.
pub(crate) fn print_review(session: &Session, review: &BranchReview, message: Option<&str>) -> CommandResult<()> {
    match session.output.output {
        OutputFormat::Json => {
            let mut line = notice(message.unwrap_or("the decisions on the branch"));
            line["review"] = review::json(review);
            return print(&format!("{line}\n"));
        }
        OutputFormat::Table | OutputFormat::Wide => print(&review::table(review, stdout_columns()))?,
        _ => {}
    }
    message.map_or(Ok(()), |message| session.print_notice(message))
}

/// The usage history of a target's containers. Empty if none was requested.
pub(crate) type HistoryResult = Result<Vec<UsageHistory>, PreflightError>;

/// Reads each target's usage history for a plan. Targets with the same cluster, Prometheus and period share queries.
pub(crate) async fn read_histories(targets: &[Target<'_>]) -> Vec<HistoryResult> {
    let mut histories = vec![Ok(Vec::new()); targets.len()];
    let requests = targets.iter().enumerate().filter_map(|(index, Target { session, operation, .. })| {
        let Operation::Rollout(args, spec) = operation else { return None };
        let span = args.history.or(spec.policy.require_history).filter(|_| args.dry_run != DryRun::None)?;
        Some((index, *session, &**spec, span))
    });
    let (mut remaining, mut notices) = (requests.collect::<Vec<_>>(), Vec::new());
    // Each iteration reads the histories of the first remaining target and of all that can share its queries.
    while let Some(&(_, session, first, span)) = remaining.first() {
        let group;
        (group, remaining) = remaining.into_iter().partition(|(_, other_session, other, other_span)| {
            std::ptr::eq(*other_session, session) && *other_span == span && shares_prometheus(first, other)
        });
        let (indices, specs): (Vec<_>, Vec<_>) = group.into_iter().map(|(index, _, spec, _)| (index, spec)).unzip();
        let preflight = session.preflight();
        let read = preflight.usage_histories(&specs, span, &mut notices, &progress::update);
        let mut result = progress::during(session.mode(), "querying usage history", Some(0), read).await;
        for (in_group, in_targets) in indices.into_iter().enumerate() {
            histories[in_targets] =
                result.as_mut().map(|by_spec| std::mem::take(&mut by_spec[in_group])).map_err(|error| error.clone());
        }
    }
    inform(&notices);
    histories
}

/// Whether two specs use the same Prometheus. Discovery may find another server for each namespace.
fn shares_prometheus(first: &RunSpec, other: &RunSpec) -> bool {
    let source = &first.policy.analysis.prometheus;
    let is_same_namespace = first.recommendation.workload.namespace == other.recommendation.workload.namespace;
    *source == other.policy.analysis.prometheus && (source.is_configured() || is_same_namespace)
}

/// The read-only part of preflight, for a plan or a fleet's survey.
pub(crate) async fn read_only_preflight(
    session: &Session,
    args: &RolloutArgs,
    spec: &RunSpec,
    history: HistoryResult,
    depth: PreflightDepth,
) -> Result<PreflightReport, PreflightFailure> {
    let (preflight, mode) = (session.preflight(), session.mode());
    let check = |depth| Box::pin(progress::during(mode, "planning", None, preflight.check(spec, depth)));
    let is_for_review = session.output.output == OutputFormat::Markdown;
    let mut report = match check(depth).await {
        Err(PreflightFailure::Refused(PreflightError::ResizeForbidden(_))) if is_for_review => {
            let mut report = check(PreflightDepth::Review).await?;
            report
                .input_warnings
                .push("not checked with read-only access: whether the server accepts the resize".to_owned());
            report
        }
        checked => checked?,
    };
    if spec.policy.queries_prometheus()
        && let Err(error) = validate_address(&spec.policy.analysis.prometheus)
    {
        report.analysis_check = Err(PreflightError::MetricsUnavailable(error.to_string()));
    }
    if spec.policy.verify && args.dry_run == DryRun::Client {
        report.input_warnings.push("a client dry run does not show the checks of --verify; `plan` does".to_owned());
    }
    match history {
        Ok(_) if depth == PreflightDepth::Run => {}
        Ok(history) => report.usage_history = history,
        Err(error) if args.history.is_some() => return Err(PreflightFailure::Refused(error)),
        // Only a warning: the run that requires the history may reach a Prometheus that this command cannot.
        Err(error) => report.input_warnings.push(format!("usage history is unavailable: {error}")),
    }
    Ok(report)
}

struct Planned<'a> {
    session: &'a Session,
    spec: &'a RunSpec,
    report: Result<PreflightReport, PreflightFailure>,
}

async fn plan_each<'a>(targets: &'a [Target<'_>], clusters: &Clusters) -> Vec<Planned<'a>> {
    clusters.start_informers(targets);
    let histories = read_histories(targets).await;

    let plans = iter(targets.iter().zip(histories)).map(|(Target { session, operation, .. }, history)| async move {
        let Operation::Rollout(args, spec) = operation else { return None };
        let report = read_only_preflight(session, args, spec, history, args.survey_depth()).await;
        Some(Planned { session, spec, report })
    });
    let plans = plans.buffered(CONCURRENT_READS).filter_map(std::future::ready).collect();
    progress::during(clusters.sessions[0].mode(), "planning", None, plans).await
}

async fn print_markdown(
    targets: &[Target<'_>],
    clusters: &Clusters,
    coverage: &Coverage,
    prices: &PriceFlags,
) -> CommandResult<PlanSummary> {
    let mut summary = PlanSummary::default();
    let mut plans = Vec::new();
    let mut problems = Vec::from_iter(coverage.is_partial.then(|| "it leaves out a workload or a context".to_owned()));
    for Planned { session, spec, report } in plan_each(targets, clusters).await {
        let report = match report {
            Err(PreflightFailure::NotFound(error)) if targets.len() > 1 => {
                problems.push(error.to_string());
                summary.is_refused = true;
                continue;
            }
            report => report?,
        };
        summary.is_refused |= !report.errors(spec).is_empty();
        summary.has_changes |= report.plan.has_changes();
        let context = if clusters.sessions.len() > 1 { session.connection.context.as_deref() } else { None };
        plans.push(PlannedRun { context, spec, report });
    }
    print(&markdown(&coverage.reviews, &plans, &problems, prices.prices().as_ref()))?;
    Ok(summary)
}

/// Prints the full plan of each rollout.
async fn print_each(
    targets: &[Target<'_>],
    clusters: &Clusters,
    mut review: Option<&BranchReview>,
) -> CommandResult<PlanSummary> {
    let mut summary = PlanSummary::default();
    for (index, Planned { session, spec, report }) in plan_each(targets, clusters).await.into_iter().enumerate() {
        let report = report?;
        inform(&report.notices);
        inform(&session.caveats(&report));
        session.warn(&report.input_warnings);
        summary.is_refused |= !report.errors(spec).is_empty();
        summary.has_changes |= report.plan.has_changes();
        if index > 0 && session.output.output.name() == "yaml" {
            print("---\n")?;
        }
        let view = plan::PlanView {
            context: session.connection.context.as_deref(),
            spec,
            preflight: &report,
            flags: &session.connection_flags,
        };
        let document = || {
            let mut document = plan::json(&view);
            if let Some(review) = review.take() {
                document.fields["review"] = review::json(review);
            }
            document
        };
        show(session, document, |wide, columns| plan::table(&view, wide, columns))?;
    }
    Ok(summary)
}
