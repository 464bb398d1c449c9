//! `kubectl kapr plan`: a server dry run of `rollout`.

use std::time::Duration;

use clap::Args;

use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::formats;
use crate::cli::args::git::GitArgs;
use crate::cli::args::global::{DEFAULT_HEADING, KubeFlags, OutputFlags, OutputFormat};
use crate::cli::args::prices::PriceFlags;
use crate::cli::args::recommendation::RecommendationArgs;
use crate::cli::args::rollout::{DryRun, ForceArg, RolloutArgs};
use crate::cli::session::{Session, shared_flags};
use crate::cli::ui::streams::{not_read_note, print};
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::Hint;

use crate::core::preflight::error::PreflightError;
use crate::core::recommend::pools::{PodChanges, Pool};
use crate::error::{CommandError, CommandResult};
use crate::render::pools::Pools;
use crate::render::pull_request::plan::{PlannedRun, markdown};
use crate::workflows::branch::file::other_values_warning;
use crate::workflows::fleet::Options;
use crate::workflows::fleet::preview::{Planned, Preview, Unplanned, plan_each};
use crate::workflows::pipeline::dry_run::PlanSummary;
use crate::workflows::pipeline::{Clusters, Coverage, Target};
use crate::workflows::plans::print_plan;
use crate::workflows::targets::{report_unchanged_branch, resolve};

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
    #[command(flatten)]
    pub force: ForceArg,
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

pub(crate) async fn run(args: PlanArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    let PlanArgs { recommendation, git, force, exit_code, history, fleet, prices } = args;
    let is_markdown = output.output == OutputFormat::Markdown;
    if prices.prices().is_some() && !is_markdown {
        return Err(CommandError::usage("plan shows the cost only with -o markdown"));
    }
    // A fleet's plan is a stream of events, like a rollout.
    formats::validate(&output.output, if fleet.is_set() && !is_markdown { "rollout" } else { "plan" })?;
    let args =
        RolloutArgs { recommendation, git, force, fleet, history, dry_run: DryRun::Server, ..RolloutArgs::default() };
    let mut clusters = Clusters::connect(args.fleet(), kube, output, "plan").await?;
    clusters.sessions = clusters.sessions.iter().map(Session::snapshot).collect();
    let (targets, coverage) = Box::pin(resolve(&args, &clusters)).await?;
    let warnings = Vec::from_iter(Box::pin(branch_warning(&args, &targets, &clusters)).await?);
    clusters.sessions[0].warn(&warnings);
    if is_markdown {
        let options = Options::rollout(&args, &targets, &coverage);
        let preview = Box::pin(plan_each(targets, &clusters, options)).await?.unless_failed()?;
        let pools = Box::pin(read_pools(&preview, &clusters)).await;
        let summary = print_markdown(&preview, &clusters, &coverage, &warnings, &prices, pools.as_ref())?;
        return Ok(summary.exit(exit_code, coverage.has_unread_values));
    }
    if report_unchanged_branch(&args, &targets, &clusters, &coverage)? {
        return Ok(if coverage.has_unread_values { Exit::PartiallyDone } else { Exit::Done });
    }
    let summary = Box::pin(print_plan(&args, targets, &clusters, &coverage, exit_code)).await?;
    Ok(summary.exit(exit_code, coverage.has_unread_values))
}

/// A plan of `-f` is easily taken for one of the branch that `commit -f` has made from it.
async fn branch_warning(
    args: &RolloutArgs,
    targets: &[Target<'_>],
    clusters: &Clusters,
) -> CommandResult<Option<Hint>> {
    let [session] = &clusters.sessions[..] else { return Ok(None) };
    if args.selection().filename.is_empty() {
        return Ok(None);
    }
    let planned = targets.iter().filter_map(Target::spec).map(|spec| &spec.recommendation).collect::<Vec<_>>();
    other_values_warning(session, &planned).await
}

/// `None` if the plans have no pod. With several clusters, the name of a pool begins with its context.
async fn read_pools(preview: &Preview<'_>, clusters: &Clusters) -> Option<Pools> {
    let mut pools = Vec::new();
    for session in &clusters.sessions {
        let changes = planned_changes(preview, session);
        if changes.is_empty() {
            continue;
        }
        let placements = match session.cluster.placements().await {
            Ok(placements) => placements,
            Err(error) => return Some(Pools::Unreadable(error.to_string())),
        };

        let context = session.connection.context.as_deref().filter(|_| clusters.sessions.len() > 1);
        let prefix = context.map_or_default(|context| format!("{context}/"));
        for pool in placements.pools(&changes) {
            pools.push(Pool { name: format!("{prefix}{}", pool.name), ..pool });
        }
    }
    (!pools.is_empty()).then_some(Pools::Read(pools))
}

/// A run that lacks room counts, so that the table can say how many nodes it lacks.
fn planned_changes(preview: &Preview<'_>, cluster: &Session) -> PodChanges {
    let mut changes = PodChanges::default();
    for Planned { session, spec, report, .. } in &preview.plans {
        if let Ok(report) = report
            && session.connection.context == cluster.connection.context
            && report.errors(spec).iter().all(PreflightError::is_lack_of_room)
        {
            changes.add_plan(&report.plan);
        }
    }
    changes
}

fn print_markdown(
    preview: &Preview<'_>,
    clusters: &Clusters,
    coverage: &Coverage,
    warnings: &[Hint],
    prices: &PriceFlags,
    pools: Option<&Pools>,
) -> CommandResult<PlanSummary> {
    let mut summary = PlanSummary::default();
    let mut problems =
        Vec::from_iter(coverage.is_partial.then(|| "it leaves out a workload, a namespace or a context".into()));
    problems.extend(preview.stop_verdict.as_ref().map(Hint::from));
    let mut warnings = [warnings, &preview.warnings()].concat();

    let mut plans = Vec::new();
    for Planned { session, spec, report, item } in &preview.plans {
        let report = match report {
            Ok(report) => report,
            Err(Unplanned { error, .. }) => {
                problems.push(error.message());
                summary.is_refused = true;
                continue;
            }
        };
        summary.is_refused |= !report.errors(spec).is_empty();
        summary.has_changes |= report.plan.has_changes();
        let context = if clusters.sessions.len() > 1 { session.connection.context.as_deref() } else { None };
        plans.push(PlannedRun { context, spec, report, start: item.member.start });
    }
    let flags = shared_flags(&clusters.sessions);
    warnings.extend(not_read_note().map(Hint::from));
    let text = markdown(&coverage.reviews, &plans, &problems, &warnings, prices.prices().as_ref(), pools, &flags);
    print(&text)?;
    Ok(summary)
}
