//! Prints the plans of `plan` and `rollout --dry-run`.

use super::branch::rollout::print_review;
use super::fleet::Options;
use super::fleet::preview::{Planned, Preview, plan_each, print_table};
use super::pipeline::dry_run::PlanSummary;
use super::pipeline::{Clusters, Coverage, Target};
use crate::cli::args::global::OutputFormat;
use crate::cli::args::rollout::RolloutArgs;
use crate::cli::session::show;
use crate::cli::ui::streams::{inform, print, say};
use crate::core::model::workload::spans_namespaces;
use crate::error::CommandResult;
use crate::render::plan::{self, Company};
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
    // A document of its own would break a reader that expects only plans, so the first plan has the decisions.
    let is_text = matches!(clusters.sessions[0].output.output, OutputFormat::Table | OutputFormat::Wide);
    if is_text || args.fleet.is_set() {
        for review in &coverage.reviews {
            print_review(&clusters.sessions[0], review, None)?;
        }
    }
    let options = Options::rollout(args, &targets, coverage);
    if args.fleet.is_set() || is_table {
        print_table(targets, clusters, options, exit_code).await
    } else {
        print_each(plan_each(targets, clusters, options).await?, coverage.reviews.first())
    }
}

/// Prints the full plan of each rollout.
fn print_each(preview: Preview<'_>, mut review: Option<&BranchReview>) -> CommandResult<PlanSummary> {
    let Preview { plans, stop_verdict } = preview;
    let is_alone = plans.len() == 1;
    let has_review = review.is_some();
    say_notes(&plans);

    let mut summary = PlanSummary::default();
    for (index, Planned { session, spec, report, item }) in plans.into_iter().enumerate() {
        let report = report.map_err(|unplanned| unplanned.error)?;
        summary.is_refused |= !report.errors(&spec).is_empty();
        summary.has_changes |= report.plan.has_changes();
        if index > 0 && session.output.output.name() == "yaml" {
            print("---\n")?;
        }
        let view = plan::PlanView {
            context: session.connection.context.as_deref(),
            spec: &spec,
            preflight: &report,
            company: Company {
                is_alone,
                start: item.member.start,
                outcome: &item.outcome.outcome,
                stop_verdict: stop_verdict.as_deref(),
                has_review,
                shared_shortages: &item.member.shared_shortages,
            },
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

/// What the preflights have to say besides their plans.
fn say_notes(plans: &[Planned<'_>]) {
    let has_namespaces = spans_namespaces(plans.iter().map(|plan| &plan.item.member.workload));
    let mut notes = Vec::new();
    for Planned { session, report, item, .. } in plans {
        let Ok(report) = report else { continue };
        inform(&report.notices);

        let name = (plans.len() > 1).then(|| item.member.workload.label(has_namespaces));
        let warnings = report.input_warnings.iter().map(|warning| session.warning(warning));
        notes.extend(session.caveats(report).into_iter().chain(warnings).map(|note| note.about(name.clone())));
    }
    say(notes);
}
