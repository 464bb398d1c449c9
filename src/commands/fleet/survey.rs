//! The read-only pass over all workloads before the prompt: totals, order, and which workloads cannot start.

use futures::stream::{StreamExt as _, iter};

use crate::commands::args::rollout::RolloutArgs;
use crate::commands::control::{ControlRequest, require_permissions};
use crate::commands::pipeline::{Clusters, Operation, Target};
use crate::commands::plan::{self, HistoryResult};
use crate::commands::session::{CONCURRENT_READS, Session};
use crate::commands::ui::progress;
use crate::core::control::ControlAction;
use crate::core::exit::Exit;
use crate::core::final_check::Problem;
use crate::core::fleet::{FleetMember, RequestsDelta, WorkloadOutcome, approval};
use crate::core::journal::Run;
use crate::core::outcome::Outcome;
use crate::core::preflight::RunSpec;
use crate::core::preflight::start_decision::StartDecision;
use crate::engine::preflight::PreflightFailure;
use crate::error::{CommandError, CommandResult};
use crate::render::{control, plan as plan_view};

/// A workload of the fleet, with what the survey found out about it.
pub(super) struct Surveyed<'a> {
    pub target: Target<'a>,
    /// The summary for the prompt and the result table.
    pub member: FleetMember,
    /// Set if there is nothing to do, or the workload cannot start.
    pub outcome: Option<WorkloadOutcome>,
}

impl Surveyed<'_> {
    pub(crate) const fn is_pending(&self) -> bool {
        self.outcome.is_none()
    }

    /// Why the workload cannot start, whether it was refused or could not be read.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.outcome.as_ref().filter(|outcome| !outcome.is_success()).map(|outcome| outcome.reason.as_str())
    }
}

enum SurveyResult {
    Pending,
    NothingToDo(WorkloadOutcome),
    NotFound(CommandError),
}

/// Surveys the targets in their order. With several clusters, a target whose workload does not exist is dropped.
pub(super) async fn survey<'a>(targets: Vec<Target<'a>>, clusters: &Clusters) -> Vec<Surveyed<'a>> {
    for session in &clusters.sessions {
        let in_cluster = targets.iter().filter(|target| std::ptr::eq(target.session, session));
        session.start_informers(in_cluster.map(Target::workload));
    }
    let (total, histories) = (targets.len(), plan::read_histories(&targets).await);
    let survey_one = |(target, history): (Target<'a>, HistoryResult)| async move {
        let session = target.session;
        let mut member = FleetMember::new(target.workload().clone(), session.connection.context.clone());
        let result = match &target.operation {
            Operation::Rollout(args, spec) => survey_rollout(session, args, spec, history, &mut member).await,
            Operation::Control(request, _) => survey_control(session, *request, &mut member).await,
        };
        let outcome = match result {
            Ok(SurveyResult::Pending) => None,
            Ok(SurveyResult::NothingToDo(outcome)) => Some(outcome),
            Ok(SurveyResult::NotFound(_)) if clusters.sessions.len() > 1 => return None,
            Err(error) if error.exit == Exit::Unexpected => Some(not_tried(&error)),
            Ok(SurveyResult::NotFound(error)) | Err(error) => Some(failed(&error)),
        };
        Some(Surveyed { target, member, outcome })
    };
    let surveyed = iter(targets.into_iter().zip(histories))
        .map(survey_one)
        .buffered(CONCURRENT_READS)
        .inspect(|_| progress::advance());
    let mode = clusters.sessions[0].mode();
    progress::during(mode, "planning", Some(total), surveyed.filter_map(std::future::ready).collect()).await
}

async fn survey_rollout(
    session: &Session,
    args: &RolloutArgs,
    spec: &RunSpec,
    history: HistoryResult,
    member: &mut FleetMember,
) -> CommandResult<SurveyResult> {
    let report = match plan::read_only_preflight(session, args, spec, history).await {
        Err(PreflightFailure::NotFound(reason)) => return Ok(SurveyResult::NotFound(reason.into())),
        report => report?,
    };
    let changes = plan_view::changes(spec.recommendation.containers(), &report.plan);
    *member = FleetMember::planned(&report, spec, changes, member.context.take());
    if !session.is_read_only && matches!(report.start_decision(spec), StartDecision::Resume(_)) {
        // Called only for its prompt to confirm recorded Prometheus credentials, which must precede the live view.
        args.credential_guard(session, spec, &|_| {}).metrics(&report.analysis(spec), &member.workload)?;
    }
    match report.errors(spec).into_iter().next() {
        Some(first) => Err(first.into()),
        None if report.has_work(spec) => Ok(SurveyResult::Pending),
        // A plan only tells whether there is something to change.
        None => Ok(SurveyResult::NothingToDo(
            report.safety.unready.as_ref().filter(|_| !session.is_read_only).map_or_else(unchanged, unhealthy),
        )),
    }
}

async fn survey_control(
    session: &Session,
    request: ControlRequest<'_>,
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
    let run = match request.select_run(session, &workload, &record, &|_| {}).await? {
        Ok(selected) => selected.run,
        Err(reason) => return Ok(SurveyResult::NothingToDo(nothing_to_do(&reason))),
    };
    member.restores = request.action != ControlAction::Resume || run.is_rolling_back();
    member.pods = request.action.affected_pods(&run);
    member.changes = control::resource_changes(request.action, &run);
    member.requests_delta = match request.action {
        ControlAction::RollBack => RequestsDelta::for_rollback(&run),
        ControlAction::Resume => RequestsDelta::resumed(&run),
        ControlAction::Abort => RequestsDelta::default(),
    };
    Ok(SurveyResult::Pending)
}

pub(super) fn unchanged() -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::Unchanged, "")
}

pub(super) fn unhealthy(problem: &Problem) -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::Unhealthy, problem.to_string())
}

pub(super) fn nothing_to_do(reason: &CommandError) -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::NothingToDo, reason.error.to_string())
}

/// The outcome of a workload that could not be read. It does not count against the failure budget.
pub(super) fn not_tried(error: &CommandError) -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::NotTried, format!("{:#}", error.error))
}

pub(super) fn failed(error: &CommandError) -> WorkloadOutcome {
    WorkloadOutcome::new(error.outcome(), format!("{:#}", error.error))
}
