//! Several workloads without fleet flags: one plan and one prompt, then one run after another.
//!
//! - Denied values and those that need new pods are left out if other workloads have work (exit code 8). A workload at
//!   zero replicas is left out in the same way, with exit code 0.
//! - A refusal after the first change gives exit code 8.
//! - A lack of quota is only a warning if an earlier workload may free some.

use super::survey::{Surveyed, await_room, survey};
use super::{planned_duration, prompt, show_plan};
use crate::cli::session::shared_flags;
use crate::cli::ui::confirm::confirm;
use crate::cli::ui::streams::{print, stdout_columns, warn};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::fleet::Parallel;
use crate::engine::preflight::PreflightDepth;
use crate::error::{CommandError, CommandResult};
use crate::render::fleet::PlanTable;
use crate::workflows::pipeline::dry_run::PlanSummary;
use crate::workflows::pipeline::{Clusters, Target, run_confirmed_in_sequence};

/// Changes nothing if any workload would be refused, except for values that an earlier run has denied, or that only new
/// pods can get: those are left out.
pub(crate) async fn run(
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    options: super::Options<'_>,
) -> CommandResult<CommandOutcome> {
    let mut workloads = survey(targets, clusters, PreflightDepth::Run).await;
    await_room(&mut workloads, true);
    let has_work = workloads.iter().any(Surveyed::is_pending);
    if has_work || workloads.iter().any(|surveyed| surveyed.error.is_some()) {
        show_plan(&workloads, options);
    }
    let blocks = |error: &mut CommandError| !(has_work && (error.is_denial() || error.needs_new_pods()));
    if let Some(error) = workloads.iter_mut().find_map(|surveyed| surveyed.error.take_if(blocks)) {
        return Err(
            error.hint("no workload was changed; to roll out the others, name them after -f FILE, or add --parallel 1")
        );
    }
    if has_work && !confirm(prompt(&workloads, options).with_flags(&shared_flags(&clusters.sessions)), options.yes)? {
        return Ok(CommandOutcome::Cancelled);
    }
    let (denied, others): (Vec<_>, Vec<_>) = workloads.iter().partition(|surveyed| surveyed.error.is_some());
    let left_out = denied
        .iter()
        .filter_map(|surveyed| Some(format!("{} is left out: {}", surveyed.member.workload, surveyed.refusal()?)));
    warn(&left_out.collect::<Vec<_>>());
    let confirmed =
        others.iter().map(|surveyed| (&surveyed.target, surveyed.is_pending().then_some(&surveyed.member.checks)));
    Ok(run_confirmed_in_sequence(confirmed.collect()).await?.partial_if(!denied.is_empty()))
}

/// Prints the table that [`run`] would show.
pub(crate) async fn plan(
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    depth: PreflightDepth,
) -> CommandResult<PlanSummary> {
    let mut workloads = survey(targets, clusters, depth).await;
    await_room(&mut workloads, true);
    let items = workloads.iter().map(Surveyed::planned_item).collect::<Vec<_>>();
    let (min_duration, flags) =
        (planned_duration(&workloads, Parallel::Count(1), None), shared_flags(&clusters.sessions));
    print(
        &PlanTable { items: &items, min_duration, is_abridged: false, is_wide: false, flags: &flags }
            .text(stdout_columns()),
    )?;
    let summary = PlanSummary {
        is_refused: workloads.iter().any(|surveyed| surveyed.refusal().is_some()),
        has_changes: workloads.iter().any(|surveyed| surveyed.member.pods > 0),
    };
    // As for one workload, a plan that cannot be made is an error, unlike one that would be refused.
    let failure = workloads.into_iter().filter(|surveyed| !surveyed.has_plan()).find_map(|surveyed| surveyed.error);
    failure.map_or(Ok(summary), Err)
}
