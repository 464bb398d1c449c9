//! Many workloads at once, with one prompt, one failure budget and one result table.
//!
//! `core::rollout::fleet::mode` says how they run, and `lineup` applies that to the survey. A rollout executes the lineup,
//! and `preview` prints it.

mod approval;
mod execute;
mod finished;
mod lineup;
mod options;
pub(crate) mod preview;
mod prompt;
mod rollbacks;
mod shared_room;
mod survey;

use std::time::Duration;

use self::execute::execute;
use self::lineup::{line_up, take_refusal};
pub(crate) use self::options::Options;
use self::prompt::prompt;
use self::survey::{Kept, Surveyed, survey};
use crate::cli::environment::Scope;
use crate::cli::ui::confirm::confirm;
use crate::cli::ui::streams::{say, stderr_columns, write_stderr_verbatim};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::fleet::mode::{AfterRefusal, View};
use crate::core::rollout::fleet::{FleetScheduler, ScheduleSlot, Waves};
use crate::engine::preflight::PreflightDepth;
use crate::error::CommandResult;
use crate::render::fleet::{PlanTable, planned_warnings};
use crate::render::rollout::view_model::Position;
use crate::render::term::mode::Progress;
use crate::workflows::pipeline::{Clusters, Setting, Target};

/// Surveys the targets, prompts once, and executes those that may start.
pub(crate) async fn confirm_and_execute(
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    options: Options<'_>,
) -> CommandResult<CommandOutcome> {
    let depth = survey_depth(&targets, options);
    let mut workloads = survey(targets, clusters, depth, Kept::Summaries).await;
    let options = options.releasing_at_once(&workloads);
    let resume_check = approval::refuse_incomplete(&mut workloads, clusters.sessions[0].mode()).await;
    let options = options.partial_if(resume_check.any_rolling_back);
    line_up(&mut workloads, options).await;

    let has_pending = workloads.iter().any(Surveyed::is_pending);
    if options.is_dry_run && !options.has_plan && has_pending {
        show_plan(&workloads, options);
        clusters.sessions[0].print_preview(&prompt(&workloads, options))?;
        return Ok(CommandOutcome::Previewed.partial_if(options.is_partial));
    }
    if let Some(refusal) = take_refusal(&mut workloads, options) {
        show_plan(&workloads, options);
        return Err(refusal);
    }

    if has_pending && !options.is_dry_run {
        show_plan(&workloads, options);
        if !options.yes && !confirm(prompt(&workloads, options), false)? {
            return Ok(CommandOutcome::Cancelled);
        }
    }

    assign_settings(&mut workloads, options.mode.view);
    execute(workloads, options, CommandOutcome::Previewed.partial_if(options.is_unread)).await
}

/// Without a prompt or a check to choose, each workload's own preflight finds the rest, with half the requests.
fn survey_depth(targets: &[Target<'_>], options: Options<'_>) -> PreflightDepth {
    let mut specs = targets.iter().filter_map(Target::spec);
    let has_checks = specs.any(|spec| spec.policy.verify || spec.policy.analysis.is_enabled());
    let leaves_out = options.mode.after_refusal != AfterRefusal::StopAll;
    let is_brief = options.depth == PreflightDepth::Run && options.yes && leaves_out && !has_checks;
    if is_brief { PreflightDepth::Brief } else { options.depth }
}

fn assign_settings(workloads: &mut [Surveyed<'_>], view: View) {
    let pending = workloads.iter().filter(|surveyed| surveyed.is_pending());
    let names = pending.map(|surveyed| surveyed.target.workload().to_string()).collect::<Vec<_>>();
    let count = names.len();

    let pending = workloads.iter_mut().filter(|surveyed| surveyed.is_pending());
    for ((number, surveyed), name) in (1..).zip(pending).zip(&names) {
        let has_namesake = names.iter().filter(|other| *other == name).count() > 1;
        surveyed.target.setting = match view {
            View::Board => Setting::OnBoard,
            View::EachRun if count > 1 => Setting::InSequence(Position { number, count, has_namesake }),
            View::EachRun => Setting::Alone,
        };
    }
}

/// Shows the plan before the prompt, and also with `--yes` unless stderr is reserved or quiet. Then it only warns.
fn show_plan(workloads: &[Surveyed<'_>], options: Options<'_>) {
    let Some(session) = workloads.first().map(|first| first.target.session) else { return };
    let items = workloads.iter().map(Surveyed::planned_item).collect::<Vec<_>>();

    let is_silent = options.yes && matches!(session.mode().progress, Progress::Json | Progress::Quiet);
    if is_silent && options.mode.view == View::Board {
        return session.warn(&preview::shared_shortages(workloads.iter().map(|surveyed| &surveyed.member)));
    }
    if is_silent || !options.has_plan {
        return say(planned_warnings(&items, &session.connection_flags));
    }

    let (min_duration, flags) = (planned_duration(workloads, options), &workloads[0].target.session.connection_flags);
    let plan = PlanTable {
        items: &items,
        min_duration,
        is_abridged: true,
        is_wide: workloads[0].target.session.is_wide(),
        flags,
    };
    write_stderr_verbatim(&(plan.text(stderr_columns(), &Scope::current().said) + "\n"));
}

/// The wave and cluster of each workload, in this order.
fn schedule_slots(workloads: &[&Surveyed<'_>], waves: Option<&Waves>) -> Vec<ScheduleSlot> {
    let contexts = workloads.iter().map(|surveyed| surveyed.member.context.as_deref()).collect::<Vec<_>>();
    let wave_by_member = waves.map_or_else(|| vec![0; workloads.len()], |waves| waves.assign(&contexts));
    // A cluster is identified by the index of its first workload.
    let cluster = |context| contexts.iter().position(|other| other == context).unwrap_or_default();
    let slots = workloads.iter().enumerate().map(|(member, surveyed)| ScheduleSlot {
        wave: wave_by_member[member],
        cluster: cluster(&contexts[member]),
        awaits_room: surveyed.lacks_room(),
        is_cut: surveyed.member.is_cut,
        is_rolling_back: surveyed.member.is_rolling_back,
    });
    slots.collect()
}

/// The least time for the pending workloads.
fn planned_duration(workloads: &[Surveyed<'_>], options: Options<'_>) -> Duration {
    let mut pending = workloads.iter().filter(|surveyed| surveyed.is_pending()).collect::<Vec<_>>();
    pending.sort_by(|left, right| left.member.sort_key().cmp(&right.member.sort_key()));
    let durations = pending.iter().map(|surveyed| surveyed.member.min_duration).collect::<Vec<_>>();

    let parallel = options.mode.parallel;
    let scheduler = FleetScheduler::new(schedule_slots(&pending, options.waves), parallel.resolve(pending.len()), 0);
    scheduler.growing_as(parallel).total_duration(&durations)
}
