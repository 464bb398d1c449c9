//! The preflight of `resume`, `rollback` and `abort`. It writes nothing, and ends with a prompt and a request for the engine.
//!
//! `resume` and `abort` act on the unfinished run. A rollback takes three steps:
//!
//! 1. Choose what to undo. That is the last change ([`Undo`]), or everything since a run ([`ReturnToRun`]). If the last run
//!    has not made that change, the choice includes a new run to record.
//! 2. Judge it. A hazard keeps a value from being restored, or refuses `--to-run`. Preempting pods is refused too.
//! 3. Describe it: the warnings, the decreases that remain, and what becomes of the template ([`TemplateFate`]).

use super::{Preflight, Prepared, Warn};
use crate::cli::args::control::ControlArgs;
use crate::cli::args::git::GitArgs;
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::session::Session;
use crate::clock::Clock as _;
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::resources::contains_values;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::PermissionPurpose;
use crate::core::preflight::consent::ConsentFlags;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::hazards::{Refusal, Wanted};
use crate::core::record::journal::{Record, Run};
use crate::core::record::standing::WorkloadFacts;
use crate::core::record::standing::timeline::EarlyDeploy;
use crate::core::rollout::control::{
    ControlAction, ControlError, ControlIntent, check_preemption, is_persisted, lowered_by_run, restored_by_rollback,
};
use crate::core::rollout::intent::{Declined, RunIntent};
use crate::core::rollout::undo::stuck_deploy::StuckDeploy;
use crate::core::rollout::undo::to_run::{Destination, ReturnToRun};
use crate::core::rollout::undo::{Decrease, RollbackScope, SelectedRollback, TemplateFate, Undo};
use crate::engine::RunRequest;
use crate::engine::hazards::{Findings, Subject};
use crate::engine::preflight::run_permissions;
use crate::error::{CommandError, CommandResult};
use crate::metrics::Metrics;
use crate::render::{control, decreases};
use crate::source::LoadedRecommendation;
use crate::workflows::adoption::prometheus_of;
use crate::workflows::credentials::CredentialGuard;
use crate::workflows::fitting::{Fitting, fit_to_workload};

/// A selected workload.
pub(crate) struct ControlTarget {
    pub workload: WorkloadRef,
    /// The workload's recommendation, if it was selected with `-f`.
    pub recommendation: Option<Box<LoadedRecommendation>>,
}

impl ControlTarget {
    /// Whether the run is that of the file, if a file has selected the workload.
    async fn has_values_of(&self, run: &Run, session: &Session) -> bool {
        let Some(loaded) = self.recommendation.clone() else { return true };
        let Some(mut loaded) = loaded.restricted(run.started.policy.requests_only) else { return false };
        if loaded.recommender_options.is_none() {
            return *loaded.recommendation.containers() == run.started.target;
        }
        // A recommender's values are fitted to the workload, which the run has changed since.
        let has_them =
            |loaded: &LoadedRecommendation| contains_values(loaded.recommendation.containers(), &run.started.target);
        has_them(&loaded)
            || (fit_to_workload(&mut loaded, session, Fitting::as_for(Some(run))).await.is_ok() && has_them(&loaded))
    }
}

impl From<WorkloadRef> for ControlTarget {
    fn from(workload: WorkloadRef) -> Self {
        Self { workload, recommendation: None }
    }
}

/// The parsed command line of any of the three commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ControlRequest<'a> {
    pub action: ControlAction,
    pub args: &'a ControlArgs,
    pub allow_preemption: bool,
    pub prometheus: Option<&'a PrometheusFlags>,
    /// Set for `rollback --from git`.
    pub branch: Option<&'a GitArgs>,
    pub skip_analysis: bool,
    pub to_run: Option<u32>,
    pub is_dry_run: bool,
}

/// A run that the action applies to.
pub(crate) struct SelectedRun {
    pub run: Run,
    intent: ControlIntent,
    metrics: Option<Box<dyn Metrics>>,
    pub warnings: Vec<String>,
    pub findings: Findings,
    /// What a rollback leaves in effect.
    pub other_decreases: Vec<Decrease>,
    template_fate: Option<TemplateFate>,
}

impl<'a> ControlRequest<'a> {
    pub(crate) const fn new(action: ControlAction, args: &'a ControlArgs) -> Self {
        Self {
            action,
            args,
            allow_preemption: false,
            prometheus: None,
            branch: None,
            skip_analysis: false,
            to_run: None,
            is_dry_run: false,
        }
    }

    pub(crate) const fn consent(self) -> ConsentFlags {
        ConsentFlags { yes: self.args.yes, supersede: self.args.supersede }
    }

    /// Finds the run that the action applies to, and checks that the action is allowed. The outer error is a refusal or
    /// a failure; the inner one says why there is nothing to do. Only a run that `is_shown` before it goes on has its hazards
    /// read here, because the run itself reads them anyway.
    pub(crate) async fn select_run(
        self,
        session: &Session,
        target: &ControlTarget,
        (workload, record): (&WorkloadView, &Record),
        is_shown: bool,
        warn: Warn<'_>,
    ) -> CommandResult<Result<SelectedRun, CommandError>> {
        if self.action == ControlAction::RollBack {
            return Box::pin(self.select_rollback(session, target, workload, record, is_shown)).await;
        }
        let (run, intent) = match self.action.select(record, self.skip_analysis) {
            Err(error) if error.is_noop() => return Ok(Err(self.refusal(workload, error))),
            selected => selected.map_err(|error| self.refusal(workload, error))?,
        };
        let mut metrics = None;
        if self.action.needs_metrics(run) {
            let mut analysis = run.started.policy.analysis.clone();
            let from_flags = self.prometheus.map(|flags| flags.for_resume(&analysis.prometheus)).transpose()?.flatten();
            if let Some(from_flags) = &from_flags {
                analysis.prometheus = analysis.prometheus.merged_for_resume(from_flags);
            }
            let guard = CredentialGuard { session, trusted_source: from_flags.as_ref(), yes: self.args.yes, warn };
            metrics = guard.metrics(&analysis, &workload.reference)?;
        }
        let mut warnings = Vec::new();
        if self.action == ControlAction::Resume {
            warnings.extend(session.preflight().check_resumed_persistence(workload, record).await?);
        }
        let is_judged = self.action == ControlAction::Resume && is_shown;
        let findings =
            if is_judged { Box::pin(hazards_of_resume(session, workload, record, run)).await? } else { Findings::NONE };
        Ok(Ok(SelectedRun {
            run: run.clone(),
            findings,
            intent,
            metrics,
            warnings,
            other_decreases: Vec::new(),
            template_fate: None,
        }))
    }

    async fn select_rollback(
        self,
        session: &Session,
        target: &ControlTarget,
        workload: &WorkloadView,
        record: &Record,
        is_shown: bool,
    ) -> CommandResult<Result<SelectedRun, CommandError>> {
        // A file undoes only a run of its own values.
        if let Some(loaded) = &target.recommendation
            && let Some(deploy) = EarlyDeploy::find(workload, record, loaded.recommendation.containers())
        {
            return Err(self.refusal(workload, ControlError::DeployedEarly(deploy)));
        }
        if let Some(run) = record.run.as_ref().filter(|run| is_persisted(run, workload))
            && !target.has_values_of(run, session).await
        {
            return Ok(Err(self.refusal(workload, ControlError::OtherValues { run: run.started.run })));
        }

        let now = session.clock.now();
        let pods = session.cluster.cached_pods(workload).await?;
        let facts = &WorkloadFacts::of(workload, &pods, record);
        let undo = Undo::of(facts, now);
        let scope = match (self.branch, &target.recommendation) {
            (Some(_), _) => RollbackScope::Branch,
            (None, Some(_)) => RollbackScope::File,
            (None, None) => RollbackScope::Name,
        };
        let selected = match self.to_run {
            Some(number) => ReturnToRun { number, facts, now }.select(),
            None => undo.select(scope, facts, now).map_err(|error| ReturnToRun::with_earlier_run(error, facts, now)),
        };
        let SelectedRollback { run, intent } = match selected {
            Ok(selected) => selected,
            Err(error) if error.is_noop() => return Ok(Err(self.refusal_with_hints(session, workload, error, &undo))),
            Err(error) => return Err(self.refusal_with_hints(session, workload, error, &undo)),
        };

        let wanted = if is_shown { Wanted::ALL } else { Wanted::NOTHING };
        let reader = session.preflight().hazard_reader();
        let findings =
            Box::pin(reader.of_rollback(Subject::new(workload, &pods, record), &run, self.to_run.is_some(), wanted))
                .await;
        if let Some(refusal) = Refusal::of(&findings.hazards, findings.path).map(Box::new) {
            return Err(PreflightError::Hazard { workload: workload.reference.clone(), refusal }.into());
        }

        let capacity = session.preflight().check_rollback(workload, &run, &pods).await;
        check_preemption(&capacity, &run, self.allow_preemption).map_err(|error| self.refusal(workload, error))?;
        let run = run.keeping(findings.kept.clone());
        let mut warnings = control::rollback_warnings(&run, &undo);
        warnings.extend(intent.unremovable_warning());
        warnings.extend(self.to_run.and_then(|number| control::dropped_runs_warning(Destination::of(number, record))));
        warnings.extend(capacity.preemption.into_iter().chain(capacity.shortages));

        let other_decreases = undo.decreases_beside(&restored_by_rollback(&run));
        let stuck = StuckDeploy::of(&run, facts).map(|deploy| deploy.template_fate());
        let template_fate = stuck.or(undo.template_fate.filter(|_| run.adoption.is_some()));
        Ok(Ok(SelectedRun { run, intent, metrics: None, warnings, findings, other_decreases, template_fate }))
    }

    /// The refusal, with the remaining steps of an earlier undo.
    fn refusal_with_hints(
        self,
        session: &Session,
        workload: &WorkloadView,
        error: ControlError,
        undo: &Undo,
    ) -> CommandError {
        let hints = control::undo_hints(undo);
        // A fleet shows no hints.
        if self.args.is_fleet() {
            let is_elsewhere = workload.reference.namespace != session.connection.namespace;
            for hint in &hints {
                session.suggest(hint![
                    format!("{}: ", workload.reference.label(is_elsewhere || self.args.selection.shows_namespaces())),
                    hint.clone()
                ]);
            }
        }
        hints.into_iter().fold(self.refusal(workload, error), CommandError::hint)
    }

    fn refusal(self, workload: &WorkloadView, error: ControlError) -> CommandError {
        CommandError::declined(&workload.reference, Declined::Control(self.action, error))
    }

    pub(crate) async fn preflight(
        self,
        session: &Session,
        target: &ControlTarget,
        warn: Warn<'_>,
    ) -> CommandResult<Preflight> {
        let reference = &target.workload;
        if !self.is_dry_run {
            require_permissions(session, reference).await?;
        }
        let workload = session.workload(reference).await?;
        let record = session.record(&workload).await?;
        // A fleet has had its prompt.
        let is_shown = self.is_dry_run || !(self.args.yes || self.args.is_fleet());
        let selected = self.select_run(session, target, (&workload, &record), is_shown, warn).await?;
        let SelectedRun { run, intent, metrics, mut warnings, findings, other_decreases, template_fate } =
            match selected {
                Ok(selected) => selected,
                Err(reason) => return Ok(Preflight::NothingToDo(reason)),
            };
        let context = session.connection.context.as_deref();
        let prompt =
            control::prompt(self.action, &run, (reference, &record), template_fate, &findings.hazards, context)
                .labeled(decreases::fields(&other_decreases, "", &session.connection_flags));
        let has_policy = record.compacted.persistence.is_some() || !run.started.policy.persist.is_none();
        let changes_nothing =
            intent.restores_no_pod(&run) && template_fate.is_none() && !has_policy && warnings.is_empty();
        let recorded = &run.started.policy.analysis.prometheus;
        let given = self.prometheus.and_then(|flags| flags.resolve().ok()).filter(PrometheusSource::is_configured);
        let history_source = Some(given.unwrap_or_else(|| prometheus_of(session, Some(recorded))));
        let (intent, revision) = (RunIntent::Control(intent), run.started.revision);
        warnings.extend(findings.warnings());
        let hazards = findings.hazards;
        let request = RunRequest {
            history_source,
            workload,
            read_at: None,
            cached_record: None,
            intent,
            revision,
            hazards,
            is_confirmed_at_prompt: false,
        };
        let warnings = warnings.into_iter().map(Hint::from).collect();
        Ok(Preflight::Ready(Box::new(Prepared { request, metrics, prompt, warnings, changes_nothing })))
    }
}

/// Reads the pods only if the run lowers a value, because no other run has hazards.
async fn hazards_of_resume(
    session: &Session,
    workload: &WorkloadView,
    record: &Record,
    run: &Run,
) -> CommandResult<Findings> {
    let lowers = run.is_undoing_on_request() || !lowered_by_run(run).is_empty();
    let pods = if lowers { session.cluster.cached_pods(workload).await? } else { Vec::new() };
    Ok(session.preflight().hazard_reader().of_resume(Subject::new(workload, &pods, record), run).await)
}

/// Reports all missing permissions at once, instead of failing on the first forbidden request.
pub(crate) async fn require_permissions(session: &Session, workload: &WorkloadRef) -> CommandResult<()> {
    Ok(session.preflight().require_permissions(&workload.namespace, &run_permissions(), PermissionPurpose::Run).await?)
}
