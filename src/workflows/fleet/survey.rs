//! The read-only pass over all workloads before the prompt: totals, order, and which workloads cannot start.

use futures::stream::{StreamExt as _, iter};
use tokio::time::Instant;

use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::cli::ui::progress;
use crate::cli::ui::streams::{inform, say};
use crate::clock::Clock as _;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::Hint;
use crate::core::preflight::capacity::shared::{Demand, Room};
use crate::core::preflight::default_checks::Needs;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::start_decision::StartDecision;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::Run;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::fleet::starts::{Candidate, Prospect, Start};
use crate::core::rollout::fleet::{FleetItem, FleetMember, RequestsDelta, WorkloadOutcome, approval};
use crate::core::rollout::outcome::Outcome;
use crate::core::status::state_name;
use crate::engine::preflight::{PreflightDepth, PreflightFailure};
use crate::engine::{Shutdown, lease_holder};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::mode::OutputFlag;
use crate::render::{control, plan as plan_view};
use crate::store::{RecordOwner, Store as _};
use crate::workflows::credentials::CredentialGuard;
use crate::workflows::pipeline::control::{ControlRequest, ControlTarget, SelectedRun, require_permissions};
use crate::workflows::pipeline::dry_run::{HistoryResult, read_histories, read_only_preflight};
use crate::workflows::pipeline::rollout::early_deploy_note;
use crate::workflows::pipeline::{Clusters, Operation, Target};

/// A workload of the fleet, with what the survey found out about it.
pub(super) struct Surveyed<'a> {
    pub target: Target<'a>,
    /// The summary for the prompt and the result table.
    pub member: FleetMember,
    /// Set if there is nothing to do, or the workload cannot start.
    pub outcome: Option<WorkloadOutcome>,
    /// The error behind an outcome that is a refusal.
    pub error: Option<CommandError>,
    pub is_missing: bool,
    /// It lowers a request or limit.
    frees_room: bool,
    /// What its run takes from nodes and quotas.
    pub demand: Demand,
    /// What its preflight has seen of them.
    pub room: Room,
    pub needs: Needs,
    /// Only with [`Kept::Reports`].
    pub report: Option<Box<PreflightReport>>,
}

/// What a survey keeps of each preflight.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kept {
    Summaries,
    /// For a preview that prints each plan in full.
    Reports,
}

impl<'a> Surveyed<'a> {
    fn new(target: Target<'a>) -> Self {
        let member = FleetMember::new(target.workload().clone(), target.session.connection.context.clone());
        Self {
            target,
            member,
            outcome: None,
            error: None,
            is_missing: false,
            frees_room: false,
            demand: Demand::default(),
            room: Room::default(),
            needs: Needs::default(),
            report: None,
        }
    }

    pub(super) fn candidate(&self, all: &[Self]) -> Candidate<'_> {
        let prospect = match &self.error {
            None if self.is_pending() => Prospect::HasWork { frees_room: self.frees_room },
            None => Prospect::NothingToDo,
            Some(error) if error.is_lack_of_room() && self.may_fit_quotas(all) => Prospect::LacksRoom,
            Some(error) if error.is_denial() || error.needs_new_pods() => Prospect::ValuesRefused,
            Some(_) => Prospect::Refused,
        };
        Candidate { context: self.member.context.as_deref(), namespace: &self.member.workload.namespace, prospect }
    }

    fn may_fit_quotas(&self, all: &[Self]) -> bool {
        let others =
            all.iter().filter(|other| other.is_pending() && std::ptr::eq(other.target.session, self.target.session));
        self.demand.may_fit_quotas(&self.room, &others.map(|other| &other.demand).collect::<Vec<_>>())
    }

    pub(super) fn lacks_room(&self) -> bool {
        self.member.start == Start::AwaitsRoom
    }

    /// Whether preflight got far enough to plan the change.
    pub(crate) const fn has_plan(&self) -> bool {
        !self.member.changes.is_empty()
    }

    /// The workload's row in a plan. Only a pending workload has a change in requests.
    pub(crate) fn planned_item(&self) -> FleetItem {
        let planned = || WorkloadOutcome::new(Outcome::Planned, self.member.main_warning().unwrap_or_default());
        let requests_delta = if self.is_pending() { self.member.requests_delta } else { RequestsDelta::default() };
        FleetItem {
            member: FleetMember { requests_delta, ..self.member.clone() },
            outcome: self.outcome.clone().unwrap_or_else(planned),
        }
    }

    pub(crate) const fn is_pending(&self) -> bool {
        self.outcome.is_none()
    }

    /// Why the workload cannot start, whether it was refused or could not be read.
    pub(crate) fn refusal(&self) -> Option<&Hint> {
        self.outcome.as_ref().filter(|outcome| !outcome.is_success()).map(|outcome| &outcome.reason)
    }
}

enum SurveyResult {
    Pending,
    NothingToDo(Box<WorkloadOutcome>),
    NotFound(CommandError),
}

/// Surveys the targets in their order, and lists the finished ones last. With several clusters, a target whose workload does not exist is dropped.
pub(super) async fn survey<'a>(
    targets: Vec<Target<'a>>,
    clusters: &Clusters,
    depth: PreflightDepth,
    kept: Kept,
) -> Vec<Surveyed<'a>> {
    let mut answers = Box::pin(super::finished::find(&targets, clusters)).await.into_iter();
    let (finished, targets) = targets.into_iter().partition::<Vec<_>, _>(|_| answers.next() == Some(true));

    clusters.start_informers(&targets);
    let (total, histories) = (targets.len(), read_histories(&targets).await);
    let survey_one = |(target, history): (Target<'a>, HistoryResult)| async move {
        let mut surveyed = Surveyed::new(target);
        let began = Instant::now();
        let result = survey_target(&mut surveyed, depth, kept, history).await;
        surveyed.target.survey_time = began.elapsed();
        surveyed.is_missing = matches!(result, Ok(SurveyResult::NotFound(_)));
        (surveyed.outcome, surveyed.error) = match result {
            Ok(SurveyResult::Pending) => (None, None),
            Ok(SurveyResult::NothingToDo(outcome)) => (Some(*outcome), None),
            Ok(SurveyResult::NotFound(_)) if clusters.sessions.len() > 1 => return None,
            Err(error) if error.is_failure() || matches!(error.kind, ErrorKind::Stopped(_)) => {
                (Some(not_tried(&error)), Some(error))
            }
            Ok(SurveyResult::NotFound(error)) | Err(error) => (Some(failed(&error)), Some(error)),
        };
        Some(surveyed)
    };
    let surveyed = iter(targets.into_iter().zip(histories))
        .map(survey_one)
        .buffered(CONCURRENT_READS)
        .inspect(|_| progress::advance());
    let mode = clusters.sessions[0].mode();
    let mut all: Vec<_> = progress::during(
        mode,
        "planning",
        (total > 1).then_some(total),
        surveyed.filter_map(std::future::ready).collect(),
    )
    .await;
    all.extend(finished.into_iter().map(finished_earlier));
    all
}

fn finished_earlier(target: Target<'_>) -> Surveyed<'_> {
    let mut surveyed = Surveyed { outcome: Some(unchanged()), ..Surveyed::new(target) };
    surveyed.member.has_unfinished_or_validated_run = true;
    surveyed
}

/// Shares the time limit of the target's own preflight. Signals still end the process by themselves.
async fn survey_target(
    surveyed: &mut Surveyed<'_>,
    depth: PreflightDepth,
    kept: Kept,
    history: HistoryResult,
) -> CommandResult<SurveyResult> {
    let Surveyed { target, member, .. } = surveyed;
    let session = target.session;
    let shutdown = target.preflight_shutdown(&Shutdown::default());
    let (args, spec) = match &target.operation {
        Operation::Rollout(args, spec) => (*args, &**spec),
        Operation::Control(request, selected) => {
            let read = Box::pin(survey_control(session, *request, selected, member));
            return shutdown.unless_requested(read).await.map_err(|reason| target.stopped_in_preflight(reason))?;
        }
    };
    let read = Box::pin(read_only_preflight(session, args, spec, history, depth));
    let report = match shutdown.unless_requested(read).await.map_err(|reason| target.stopped_in_preflight(reason))? {
        Err(PreflightFailure::NotFound(reason)) => return Ok(SurveyResult::NotFound(reason.into())),
        report => report?,
    };

    // The table has them otherwise, and a full plan prints them itself.
    if kept == Kept::Summaries && session.is_read_only && session.mode().output == OutputFlag::Json {
        inform(&report.notices);
        say(session.caveats(&report).into_iter().map(|caveat| caveat.about([member.workload.label(true)])));
        say(report.input_warnings.iter().map(|warning| session.warning(warning).about([member.workload.label(true)])));
    }
    let result = assess_rollout(session, args, spec, &report, member);

    let namespace = &spec.recommendation.workload.namespace;
    surveyed.frees_room = report.frees_room(spec);
    surveyed.demand = Demand::new(namespace, &report.plan.pod_resizes(), &report.quotas);
    surveyed.room.add_nodes(&report.nodes);
    surveyed.room.add_quotas(namespace, &report.quotas);
    surveyed.needs = report.needs(spec);
    surveyed.report = (kept == Kept::Reports).then(|| Box::new(report));
    result
}

fn assess_rollout(
    session: &Session,
    args: &RolloutArgs,
    spec: &RunSpec,
    report: &PreflightReport,
    member: &mut FleetMember,
) -> CommandResult<SurveyResult> {
    let target = spec.recommendation.containers();
    let changes = (
        plan_view::changes(target, &report.plan, &ContainerResources::new()),
        plan_view::short_changes(target, report),
    );
    *member = FleetMember::planned(report, spec, changes, member.context.take());
    let may_run = !session.is_read_only && args.dry_run == DryRun::None;
    if may_run && matches!(report.start_decision(spec), StartDecision::Resume(_)) {
        // Called only for its prompt to confirm recorded Prometheus credentials, which must precede the live view.
        CredentialGuard::of_rollout(session, args, spec, &|_| {}).metrics(&report.analysis(spec), &member.workload)?;
    }
    if let Some(reason) = report.idle_reason(spec).filter(|_| args.selection().is_implicit()) {
        member.doubt = Some("no pod could validate the values");
        let unready = report.safety.unready.as_ref().filter(|_| !session.is_read_only);
        return Ok(SurveyResult::NothingToDo(Box::new(
            unready.map_or_else(|| WorkloadOutcome::new(Outcome::NothingToDo, reason), unhealthy),
        )));
    }
    match report.errors(spec).into_iter().min_by_key(PreflightError::is_lack_of_room) {
        Some(first) => Err(first.into()),
        None if report.has_work(spec) => Ok(SurveyResult::Pending),
        None => Ok(SurveyResult::NothingToDo(Box::new(match &report.safety.unready {
            // A plan only tells whether there is something to change.
            Some(problem) if !session.is_read_only => unhealthy(problem),
            _ => {
                let note = early_deploy_note(args, spec, report);
                WorkloadOutcome::new(Outcome::Unchanged, note.unwrap_or_default())
            }
        }))),
    }
}

async fn survey_control(
    session: &Session,
    request: ControlRequest<'_>,
    selected: &ControlTarget,
    member: &mut FleetMember,
) -> CommandResult<SurveyResult> {
    require_permissions(session, &member.workload).await?;
    let Some(workload) = session.find_workload(&member.workload).await? else {
        return Ok(SurveyResult::NotFound(session.preflight().not_found_error(&member.workload).await.into()));
    };
    let record = session.record(&workload).await?;
    member.uses_approval = approval::uses_approval(&record);
    let is_unvalidated = record.run.as_ref().and_then(Run::outcome).is_some_and(|outcome| !outcome.is_validated());
    member.doubt = is_unvalidated.then_some("its last run was not validated");
    // Preflight prints the warnings when the workload starts.
    let is_shown = request.is_dry_run || !request.args.yes;
    let SelectedRun { run, warnings, findings, other_decreases, .. } =
        match request.select_run(session, selected, (&workload, &record), is_shown, &|_| {}).await? {
            Ok(selected) => selected,
            Err(reason) => return Ok(SurveyResult::NothingToDo(Box::new(nothing_to_do(&reason)))),
        };
    if !request.args.yes {
        // These belong before the prompt too.
        let of_rollback = warnings.into_iter().filter(|_| request.action == ControlAction::RollBack);
        member.notes = of_rollback.chain(findings.warnings()).map(Hint::from).collect();
    }

    member.restores = request.action != ControlAction::Resume || run.is_rolling_back();
    member.is_rolling_back = request.action != ControlAction::Abort && run.is_rolling_back();
    member.is_adopting = request.action != ControlAction::RollBack && run.is_adopting();
    if request.args.selection.all && !request.args.yes {
        let holder = lease_holder(session.store.read_lease(&RecordOwner::of(&workload)).await, session.clock.now());
        member.run_origin = Some(control::run_origin(run.started.run, &run.by, state_name(&run, &holder)));
    }
    member.other_decreases = other_decreases;
    member.is_single = run.started.eligible == 1;
    member.pods = request.action.affected_pods(&run);
    member.changes = control::resource_changes(request.action, &run);
    member.short_changes = control::short_changes(request.action, &run, workload.template.len() > 1);
    member.requests_delta = match request.action {
        ControlAction::RollBack => RequestsDelta::for_rollback(&run),
        ControlAction::Resume => RequestsDelta::resumed(&run),
        ControlAction::Abort => RequestsDelta::default(),
    };
    Ok(SurveyResult::Pending)
}

pub(super) fn none_exists() -> CommandError {
    CommandError::refused("none of the workloads exists in these clusters")
}

pub(super) fn unchanged() -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::Unchanged, "")
}

pub(super) fn unhealthy(problem: &Problem) -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::Unhealthy, problem.to_string())
}

pub(super) fn nothing_to_do(reason: &CommandError) -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::NothingToDo, reason.message())
}

/// The outcome of a workload that could not be read. It does not count against the failure budget.
pub(super) fn not_tried(error: &CommandError) -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::NotTried, error.message())
}

pub(super) fn failed(error: &CommandError) -> WorkloadOutcome {
    WorkloadOutcome { next: error.forced().cloned(), ..WorkloadOutcome::new(error.outcome(), error.message()) }
}
