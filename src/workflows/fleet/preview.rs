//! The lineup of a rollout, for the commands that only show it: `plan`, a dry run and `job`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Options;
use super::execute::execute;
use super::lineup::{decide, sort_by_risk};
use super::shared_room::add_shared_shortages;
use super::survey::{Kept, Surveyed, survey};
use crate::cli::session::Session;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::preflight::default_checks::Needs;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::fleet::mode::{AfterRefusal, Order, RunMode};
use crate::core::rollout::fleet::starts::Start;
use crate::core::rollout::fleet::{FleetItem, FleetMember};
use crate::engine::preflight::PreflightDepth;
use crate::error::{CommandError, CommandResult};
use crate::render::fleet::stop_verdict;
use crate::workflows::pipeline::dry_run::PlanSummary;
use crate::workflows::pipeline::{Clusters, Operation, Target};

/// Prints the plans as one table: those of a sequence in order, and otherwise the highest risk first.
pub(crate) async fn print_table(
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    options: Options<'_>,
    exit_code: bool,
) -> CommandResult<PlanSummary> {
    let mut workloads = survey(targets, clusters, options.depth, Kept::Summaries).await;
    decide(&mut workloads, options).await;
    if options.mode.order == Order::ByRisk {
        workloads.sort_by_key(|surveyed| Reverse(surveyed.member.risk()));
    }

    let leaves_out = options.mode.after_refusal != AfterRefusal::StopAll;
    let has_change =
        |surveyed: &Surveyed<'_>| if leaves_out { surveyed.is_pending() } else { surveyed.member.pods > 0 };
    let summary = PlanSummary {
        is_refused: (options.is_partial && leaves_out) || workloads.iter().any(|surveyed| surveyed.refusal().is_some()),
        has_changes: workloads.iter().any(has_change),
    };
    // As for one workload, a plan of a sequence that cannot be made is an error, unlike one that would be refused.
    let mut unplanned = workloads.iter_mut().filter(|surveyed| !leaves_out && !surveyed.has_plan());
    let failure = unplanned.find_map(|surveyed| surveyed.error.take());
    execute(workloads, options, CommandOutcome::Reported(summary.exit(exit_code, options.is_unread))).await?;
    failure.map_or(Ok(summary), Err)
}

/// The whole plan of each workload, in the order of the selection.
pub(crate) struct Preview<'a> {
    pub plans: Vec<Planned<'a>>,
    /// Set if a refused workload keeps others from starting.
    pub stop_verdict: Option<String>,
}

pub(crate) struct Planned<'a> {
    pub session: &'a Session,
    pub spec: Box<RunSpec>,
    pub report: Result<Box<PreflightReport>, Unplanned>,
    /// Its row in the table.
    pub item: FleetItem,
}

pub(crate) struct Unplanned {
    pub error: CommandError,
    pub is_missing: bool,
}

pub(crate) async fn plan_each<'a>(
    targets: Vec<Target<'a>>,
    clusters: &Clusters,
    options: Options<'_>,
) -> CommandResult<Preview<'a>> {
    let has_targets = !targets.is_empty();
    let mut workloads = survey(targets, clusters, options.depth, Kept::Reports).await;
    if has_targets && workloads.is_empty() {
        return Err(super::survey::none_exists());
    }
    decide(&mut workloads, options).await;

    let members = workloads.iter().map(|surveyed| &surveyed.member).collect::<Vec<_>>();
    let stop_verdict = stop_verdict(&members);
    Ok(Preview { plans: workloads.into_iter().filter_map(planned).collect(), stop_verdict })
}

fn planned(surveyed: Surveyed<'_>) -> Option<Planned<'_>> {
    let item = surveyed.planned_item();
    let Operation::Rollout(_, spec) = surveyed.target.operation else { return None };
    let report = match surveyed.report {
        Some(report) => Ok(report),
        None => Err(Unplanned { error: surveyed.error?, is_missing: surveyed.is_missing }),
    };
    Some(Planned { session: surveyed.target.session, spec, report, item })
}

impl Preview<'_> {
    /// Fails if a workload could not be planned, unless it is one of several, and does not exist.
    pub(crate) fn unless_failed(mut self) -> CommandResult<Self> {
        let is_several = self.plans.len() > 1;
        let has_failed =
            |plan: &Planned<'_>| plan.report.as_ref().is_err_and(|unplanned| !(unplanned.is_missing && is_several));
        match self.plans.iter().position(has_failed).map(|index| self.plans.swap_remove(index).report) {
            Some(Err(unplanned)) => Err(unplanned.error),
            _ => Ok(self),
        }
    }

    /// The shortages that workloads share, and the starts that a workload's own plan does not explain.
    pub(crate) fn warnings(&self) -> Vec<Hint> {
        let mut warnings = shared_shortages(self.plans.iter().map(|plan| &plan.item.member));
        for Planned { spec, report, item: FleetItem { member, outcome }, .. } in &self.plans {
            let is_clear = report.as_ref().is_ok_and(|report| report.errors(spec).is_empty());
            if member.start == Start::AwaitsRoom || (member.start == Start::LeftOut && is_clear) {
                warnings.push(hint![format!("{}: ", member.workload.label(true)), &outcome.reason]);
            }
        }
        warnings
    }
}

pub(super) fn shared_shortages<'a>(members: impl Iterator<Item = &'a FleetMember>) -> Vec<Hint> {
    let messages = members.flat_map(|member| &member.shared_shortages).collect::<BTreeSet<_>>();
    messages.into_iter().map(Hint::from).collect()
}

/// The specs of a Job's runs, in execution order, and a warning for each refused workload and shared shortage.
pub(crate) async fn pending_specs(targets: Vec<Target<'_>>, clusters: &Clusters) -> (Vec<(RunSpec, Needs)>, Vec<Hint>) {
    let mut workloads = survey(targets, clusters, PreflightDepth::Client, Kept::Summaries).await;
    let is_preview = true;
    add_shared_shortages(&mut workloads, RunMode::of_job(), is_preview).await;
    sort_by_risk(&mut workloads);

    let refusals = workloads.iter().filter_map(|surveyed| {
        let workload = &surveyed.member.workload;
        let forced = surveyed.error.as_ref().and_then(CommandError::forced);
        let way_on = forced.map_or_default(|command| hint!["; to go on anyway: ", command.clone()]);
        Some(hint![format!("skipped: {workload} in {}: ", workload.namespace), surveyed.refusal()?, way_on])
    });
    let warnings = refusals.chain(shared_shortages(workloads.iter().map(|surveyed| &surveyed.member))).collect();
    let specs =
        workloads.into_iter().filter(Surveyed::is_pending).filter_map(|surveyed| match surveyed.target.operation {
            Operation::Rollout(_, spec) => Some((*spec, surveyed.needs)),
            Operation::Control(..) => None,
        });
    (specs.collect(), warnings)
}
