//! Many workloads at once, with one prompt, one failure budget and one result table.
//!
//! Several workloads of a file, a branch or the command line, without a fleet flag, are a *sequence*. That is a fleet with
//! these settings:
//!
//! - The workloads start in their given order, one at a time, each with the output of a single run.
//! - Nothing is changed if any is refused. Only denied values and those that need new pods are left out (exit code 8).
//! - The first that does not succeed stops it, and gives it its exit code. A refusal after the first change gives 8.

mod approval;
mod execute;
mod finished;
mod prompt;
mod survey;

use std::cmp::Reverse;
use std::time::Duration;

use self::execute::execute;
use self::prompt::prompt;
use self::survey::{Surveyed, await_room, survey};
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::args::selection::SelectionArgs;
use crate::cli::ui::confirm::confirm;
use crate::cli::ui::streams::{stderr_columns, write_stderr_verbatim};
use crate::core::model::suggestion::{Hint, hint};
use crate::core::model::workload::spans_namespaces;
use crate::core::preflight::RunSpec;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::fleet::promotion::WaveGate;
use crate::core::rollout::fleet::{FleetScheduler, FleetStarted, MaxFailed, Parallel, ScheduleSlot, Waves};
use crate::engine::preflight::PreflightDepth;
use crate::error::{CommandError, CommandResult};
use crate::render::fleet::PlanTable;
use crate::render::term::mode::Progress;
use crate::workflows::pipeline::control::ControlRequest;
use crate::workflows::pipeline::dry_run::PlanSummary;
use crate::workflows::pipeline::{Clusters, Coverage, Operation, Target};

/// The fleet flags with the defaults of the command.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(crate) struct Options<'a> {
    parallel: Parallel,
    max_failed: MaxFailed,
    /// `--max-failed` was given, so a workload that is held for lack of load counts against it.
    counts_idle: bool,
    /// It is a rollout that stops at its first failure, because no flag says otherwise.
    lacks_budget: bool,
    waves: Option<&'a Waves>,
    /// The first words of the prompt.
    action: &'static str,
    /// The prompt's description of workloads that need no change.
    unchanged_label: &'static str,
    yes: bool,
    is_dry_run: bool,
    /// The contexts whose workloads are known.
    reached: &'a [String],
    /// Exit with `PartiallyDone` even if every workload succeeds, for example because a cluster was skipped.
    is_partial: bool,
    /// A branch may have changes that were not read, which even a dry run reports.
    is_unread: bool,
    /// A plan precedes the prompt.
    has_plan: bool,
    /// No fleet flag was given, so refusing every workload is exit code 7.
    pub is_implied: bool,
    /// See the module's comment.
    is_sequence: bool,
    /// The depth of the survey.
    depth: PreflightDepth,
    /// How the workloads of a rollout were selected.
    selection: Option<&'a SelectionArgs>,
    require_canary: bool,
}

impl<'a> Options<'a> {
    pub(crate) fn rollout(args: &'a RolloutArgs, coverage: &'a Coverage) -> Self {
        Self {
            parallel: args.fleet.parallel.unwrap_or(Parallel::Count(1)),
            max_failed: args.fleet.budget().unwrap_or_default(),
            counts_idle: args.fleet.max_failed.is_some(),
            lacks_budget: args.fleet.budget().is_none(),
            waves: args.fleet.waves.as_ref(),
            action: "Resize",
            unchanged_label: "already at the values",
            yes: args.yes,
            is_dry_run: args.dry_run != DryRun::None,
            reached: &coverage.reached,
            is_partial: coverage.is_partial,
            is_unread: coverage.has_unread_values,
            has_plan: true,
            is_implied: false,
            is_sequence: !args.fleet.is_set(),
            depth: args.survey_depth(),
            selection: Some(args.selection()),
            require_canary: args.git.require_canary,
        }
    }

    /// By default, one failure does not stop the other workloads.
    pub(crate) fn control(fleet: &'a FleetArgs, request: ControlRequest<'_>, coverage: &'a Coverage) -> Self {
        Self {
            parallel: fleet.parallel.unwrap_or(Parallel::Auto),
            max_failed: fleet.max_failed.unwrap_or(MaxFailed::Percent(100)),
            counts_idle: fleet.max_failed.is_some(),
            lacks_budget: false,
            waves: fleet.waves.as_ref(),
            action: match request.action {
                ControlAction::Resume => "Resume the runs on",
                ControlAction::RollBack => "Roll back",
                ControlAction::Abort => "Abort the runs on",
            },
            unchanged_label: "with nothing to do",
            yes: request.args.yes,
            is_dry_run: request.is_dry_run,
            reached: &coverage.reached,
            is_partial: coverage.is_partial,
            is_unread: false,
            has_plan: false,
            is_implied: false,
            is_sequence: false,
            depth: PreflightDepth::Client,
            selection: None,
            require_canary: false,
        }
    }

    /// Each hold of a killed `adopt` waits for its lease and its manifest. In turns, the last would stay paused for an hour.
    fn releasing_at_once(self, workloads: &[Surveyed<'_>]) -> Self {
        let pending = workloads.iter().filter(|surveyed| surveyed.is_pending()).collect::<Vec<_>>();
        let others = pending.iter().filter(|surveyed| !surveyed.member.is_adopting).count();
        if self.parallel == Parallel::Auto && others < pending.len() && others <= self.parallel.resolve(pending.len()) {
            return Self { parallel: Parallel::Count(pending.len()), ..self };
        }
        self
    }

    fn keeps_going(self) -> bool {
        self.max_failed == MaxFailed::UntilCommonCause
    }

    /// Blocks nothing unless `--waves` lists contexts.
    fn gate(self) -> WaveGate<'a> {
        let waves = if let Some(Waves::Contexts(contexts)) = self.waves { &contexts[..] } else { &[] };
        WaveGate { waves, reached: self.reached }
    }

    fn start_event(self, workloads: &[Surveyed<'_>]) -> FleetStarted {
        FleetStarted {
            members: workloads.iter().map(|surveyed| surveyed.member.clone()).collect(),
            parallel: self.parallel.resolve(workloads.iter().filter(|surveyed| surveyed.is_pending()).count()),
            grows: self.parallel == Parallel::Growing,
            max_failed: self.max_failed,
        }
    }
}

/// Surveys the targets, prompts once, and executes those that may start.
pub(crate) async fn confirm_and_execute(
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    options: Options<'_>,
) -> CommandResult<CommandOutcome> {
    // Without a prompt or a check to choose, each workload's own preflight finds the rest, with half the requests.
    let has_checks =
        |target: &Target<'_>| target.spec().is_some_and(|spec| spec.policy.verify || spec.policy.analysis.is_enabled());
    let is_brief =
        options.depth == PreflightDepth::Run && options.yes && !options.is_sequence && !targets.iter().any(has_checks);
    let mut workloads = survey(targets, clusters, if is_brief { PreflightDepth::Client } else { options.depth }).await;
    await_room(&mut workloads, options.is_sequence);
    let options = options.releasing_at_once(&workloads);
    let resume_check = approval::refuse_incomplete(&mut workloads, clusters.sessions[0].mode()).await;
    let is_partial = resume_check.any_rolling_back || options.is_partial;
    refuse_blocked(&mut workloads, options.gate());
    if !options.is_sequence {
        sort_for_execution(&mut workloads);
    }
    if let Some(Waves::Shares(_)) = options.waves {
        // Waves are filled in this order. Workloads with an unfinished or validated run of this revision go first, so
        // that a rerun has the same first waves. Those whose run failed or is rolling back do not go first, so that
        // each wave still tests something.
        workloads.sort_by_key(|surveyed| !surveyed.member.has_unfinished_or_validated_run);
    }

    if options.is_dry_run && !options.has_plan && workloads.iter().any(Surveyed::is_pending) {
        clusters.sessions[0].print_preview(&prompt(&workloads, options))?;
        return Ok(CommandOutcome::Previewed.partial_if(is_partial));
    }

    let has_work = !options.is_dry_run && workloads.iter().any(Surveyed::is_pending);
    let refusal = take_refusal(&mut workloads, options, has_work);
    if has_work || refusal.is_some() {
        show_plan(&workloads, options);
    }
    if let Some(error) = refusal {
        return Err(error);
    }
    if has_work && !confirm(prompt(&workloads, options), options.yes)? {
        return Ok(CommandOutcome::Cancelled);
    }
    execute(workloads, Options { is_partial, ..options }, CommandOutcome::Previewed.partial_if(options.is_unread)).await
}

/// The error that keeps every workload from starting.
fn take_refusal(workloads: &mut [Surveyed<'_>], options: Options<'_>, has_work: bool) -> Option<CommandError> {
    if options.is_sequence {
        let blocks = |error: &mut CommandError| !(has_work && (error.is_denial() || error.needs_new_pods()));
        let has_namespaces = spans_namespaces(workloads.iter().map(|surveyed| &surveyed.member.workload));
        return workloads.iter_mut().find_map(|surveyed| {
            let workload = &surveyed.member.workload;
            let error = surveyed.error.take_if(blocks)?;
            let error = if has_namespaces { error.in_namespace(&workload.namespace) } else { error };
            let advice = "to roll out the others, name only them, or add --parallel 1";
            Some(error.hint(format!("no workload was changed, because {workload} is refused; {advice}")))
        });
    }
    let refuses_all = options.is_implied && !has_work && !options.is_dry_run;
    workloads.iter_mut().find_map(|surveyed| surveyed.error.take()).filter(|_| refuses_all)
}

/// Prints the plans as one table: those of a sequence in order, and otherwise the highest risk first.
pub(crate) async fn plan(
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    options: Options<'_>,
    exit_code: bool,
) -> CommandResult<PlanSummary> {
    let mut workloads = survey(targets, clusters, options.depth).await;
    await_room(&mut workloads, options.is_sequence);
    refuse_blocked(&mut workloads, options.gate());
    if !options.is_sequence {
        workloads.sort_by_key(|surveyed| Reverse(surveyed.member.risk()));
    }

    let is_incomplete = options.is_partial && !options.is_sequence;
    let has_change =
        |surveyed: &Surveyed<'_>| if options.is_sequence { surveyed.member.pods > 0 } else { surveyed.is_pending() };
    let summary = PlanSummary {
        is_refused: is_incomplete || workloads.iter().any(|surveyed| surveyed.refusal().is_some()),
        has_changes: workloads.iter().any(has_change),
    };
    // As for one workload, a plan of a sequence that cannot be made is an error, unlike one that would be refused.
    let mut unplanned = workloads.iter_mut().filter(|surveyed| options.is_sequence && !surveyed.has_plan());
    let failure = unplanned.find_map(|surveyed| surveyed.error.take());
    execute(workloads, options, CommandOutcome::Reported(summary.exit(exit_code, options.is_unread))).await?;
    failure.map_or(Ok(summary), Err)
}

/// The specs of the runs that would change something, in execution order, and a warning for each refused workload.
pub(crate) async fn pending_specs(targets: Vec<Target<'_>>, clusters: &Clusters) -> (Vec<RunSpec>, Vec<Hint>) {
    let mut workloads = survey(targets, clusters, PreflightDepth::Client).await;
    sort_for_execution(&mut workloads);
    let warnings = workloads.iter().filter_map(|surveyed| {
        let workload = &surveyed.member.workload;
        Some(hint![format!("skipped: {workload} in {}: ", workload.namespace), surveyed.refusal()?])
    });
    let warnings = warnings.collect();
    let specs =
        workloads.into_iter().filter(Surveyed::is_pending).filter_map(|surveyed| match surveyed.target.operation {
            Operation::Rollout(_, spec) => Some(*spec),
            Operation::Control(..) => None,
        });
    (specs.collect(), warnings)
}

/// Shows the plan before the prompt, and also with `--yes` unless stderr is reserved or quiet.
fn show_plan(workloads: &[Surveyed<'_>], options: Options<'_>) {
    let is_silent = |first: &Surveyed<'_>| {
        options.yes && matches!(first.target.session.mode().progress, Progress::Json | Progress::Quiet)
    };
    if !options.has_plan || workloads.first().is_none_or(is_silent) {
        return;
    }
    let items = workloads.iter().map(Surveyed::planned_item).collect::<Vec<_>>();
    let (min_duration, flags) =
        (planned_duration(workloads, options.parallel, options.waves), &workloads[0].target.session.connection_flags);
    let plan = PlanTable {
        items: &items,
        min_duration,
        is_abridged: true,
        is_wide: workloads[0].target.session.is_wide(),
        flags,
    };
    write_stderr_verbatim(&(plan.text(stderr_columns()) + "\n"));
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
        awaits_room: surveyed.lacks_room,
        is_cut: surveyed.member.is_cut,
    });
    slots.collect()
}

/// The least time for the pending workloads.
fn planned_duration(workloads: &[Surveyed<'_>], parallel: Parallel, waves: Option<&Waves>) -> Duration {
    let mut pending = workloads.iter().filter(|surveyed| surveyed.is_pending()).collect::<Vec<_>>();
    pending.sort_by(|left, right| left.member.sort_key().cmp(&right.member.sort_key()));
    let durations = pending.iter().map(|surveyed| surveyed.member.min_duration).collect::<Vec<_>>();
    let scheduler = FleetScheduler::new(schedule_slots(&pending, waves), parallel.resolve(pending.len()), 0);
    scheduler.growing_as(parallel).total_duration(&durations)
}

/// Refuses the workloads that an earlier wave already rules out, so that the prompt does not count them.
fn refuse_blocked(workloads: &mut [Surveyed<'_>], gate: WaveGate<'_>) {
    let fleet = workloads.iter().map(|other| (&other.member, other.outcome.as_ref().map(|ended| &ended.outcome)));
    let blockers = workloads.iter().map(|surveyed| gate.blocker(&surveyed.member, &fleet)).collect::<Vec<_>>();
    for (surveyed, blocker) in workloads.iter_mut().zip(blockers) {
        surveyed.outcome = surveyed.outcome.take().or(blocker);
    }
}

/// Puts the pending workloads first, lowest risk first.
fn sort_for_execution(workloads: &mut [Surveyed<'_>]) {
    workloads.sort_by(|a, b| (!a.is_pending(), a.member.sort_key()).cmp(&(!b.is_pending(), b.member.sort_key())));
}
