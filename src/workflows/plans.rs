//! Prints the plans of `plan` and `rollout --dry-run`.

use futures::stream::{StreamExt as _, iter};

use super::branch::rollout::print_review;
use super::fleet;
use super::pipeline::dry_run::{PlanSummary, read_histories, read_only_preflight};
use super::pipeline::{Clusters, Coverage, Operation, Target};
use crate::cli::args::global::OutputFormat;
use crate::cli::args::rollout::RolloutArgs;
use crate::cli::session::{CONCURRENT_READS, Session, show};
use crate::cli::ui::progress;
use crate::cli::ui::streams::{inform, print};
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::engine::preflight::PreflightFailure;
use crate::error::CommandResult;
use crate::render::plan;
use crate::render::review::{self, BranchReview};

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
    if args.fleet.is_set() || is_table {
        fleet::plan(targets, clusters, fleet::Options::rollout(args, coverage), exit_code).await
    } else {
        print_each(&targets, clusters, coverage.reviews.first()).await
    }
}

pub(crate) struct Planned<'a> {
    pub session: &'a Session,
    pub spec: &'a RunSpec,
    pub report: Result<PreflightReport, PreflightFailure>,
}

pub(crate) async fn plan_each<'a>(targets: &'a [Target<'_>], clusters: &Clusters) -> Vec<Planned<'a>> {
    clusters.start_informers(targets);
    let histories = read_histories(targets).await;

    let plans = iter(targets.iter().zip(histories)).map(|(Target { session, operation, .. }, history)| async move {
        let Operation::Rollout(args, spec) = operation else { return None };
        let report = read_only_preflight(session, args, spec, history, args.survey_depth()).await;
        Some(Planned { session, spec, report })
    });
    let plans =
        plans.buffered(CONCURRENT_READS).inspect(|_| progress::advance()).filter_map(std::future::ready).collect();
    progress::during(clusters.sessions[0].mode(), "planning", (targets.len() > 1).then_some(targets.len()), plans).await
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
