//! `kubectl kapr resume`, `rollback` and `abort`.

use std::path::PathBuf;

use clap::Args;

use super::branch::runs::unmerged_cuts;
use super::fleet;
use super::pipeline::credentials::CredentialGuard;
use super::pipeline::{Clusters, Operation, Preflight, Prepared, Target, Warn};
use crate::cli::args::control::ControlArgs;
use crate::cli::args::formats;
use crate::cli::args::git::{FROM_GIT, GitArgs};
use crate::cli::args::global::{DEFAULT_HEADING, KubeFlags, OutputFlags};
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::args::workload::{names_other_type, parse, parse_all};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::clock::Clock as _;
use crate::core::base::exit::Exit;
use crate::core::model::resources::contains_values;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::PermissionPurpose;
use crate::core::preflight::consent::ConsentFlags;
use crate::core::record::journal::{Record, Run};
use crate::core::record::standing::Standing;
use crate::core::record::standing::timeline::EarlyDeploy;
use crate::core::rollout::control::{ControlAction, ControlError, ControlIntent, check_preemption, is_persisted};
use crate::core::rollout::intent::{Declined, RunIntent};
use crate::core::rollout::undo::{RollbackScope, SelectedRollback, Undo};
use crate::engine::RunRequest;
use crate::engine::preflight::run_permissions;
use crate::error::{CommandError, CommandResult};
use crate::metrics::Metrics;
use crate::render::control;
use crate::source::LoadedRecommendation;
use crate::workflows::fitting::{Fitting, fit_to_workload};

/// Resume an interrupted run, or approve its next step
///
/// Works from any machine that can reach the cluster. Steps that have passed are not repeated. For a run that waits for
/// approval (--pause manual), checks the resized pods again and then runs the next step.
#[derive(Args, Clone, Debug)]
pub struct ResumeArgs {
    #[command(flatten)]
    pub common: ControlArgs,
    /// Treat the step under analysis as passed and continue with the next one
    #[arg(long, help_heading = DEFAULT_HEADING)]
    pub skip_analysis: bool,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

/// Undo the last change of a workload's requests and limits
///
/// That is its last run, or a later cut by a release. The running pods get their previous values in place, and the result lists what is left for git and the template.
#[derive(Args, Clone, Debug)]
#[command(after_help = crate::cli::args::examples::ROLLBACK, mut_arg("workload", |arg| arg.required_unless_present("from")))]
pub struct RollbackArgs {
    #[command(flatten)]
    pub common: ControlArgs,
    /// Restore requests even if the scheduler preempts lower-priority pods for them (Kubernetes 1.38)
    #[arg(long)]
    pub allow_preemption: bool,
    /// With git: the cuts of the checked-out branch that are not merged
    ///
    /// They can be tried again without `allow`. A run that only raised values stays.
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "SOURCE", value_parser = [FROM_GIT], conflicts_with_all = ["workload", "filename"])]
    pub from: Option<String>,
    /// With --from git: a directory in the git work tree
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "DIR", requires = "from", value_hint = clap::ValueHint::DirPath, hide_short_help = true)]
    pub repo: Option<PathBuf>,
    /// With --from git: do not download charts or remote kustomize bases
    #[arg(long, help_heading = DEFAULT_HEADING, requires = "from", hide_short_help = true)]
    pub offline: bool,
}

/// End a run and leave its pods as they are
///
/// Resized pods keep the new values until they are replaced. Pending resizes are cancelled.
#[derive(Args, Clone, Debug)]
pub struct AbortArgs {
    #[command(flatten)]
    pub common: ControlArgs,
}

impl ControlArgs {
    async fn resolve(&self, session: &Session) -> CommandResult<Vec<ControlTarget>> {
        if !self.is_fleet() {
            return Ok(vec![parse(&self.workload, &session.connection.namespace)?.into()]);
        }
        if self.filename.is_empty() {
            return Ok(parse_all(&self.workload, &session.connection.namespace)?.into_iter().map(Into::into).collect());
        }
        let source = SourceArgs {
            workload: self.workload.clone(),
            filename: self.filename.clone(),
            recursive: self.recursive,
            validates_containers: true,
            ..SourceArgs::default()
        };
        let scope = session.source_scope();
        let loaded =
            progress::during(session.mode(), "reading recommendations", None, source.read(&scope, None)).await?;
        let target = |entry: LoadedRecommendation| ControlTarget {
            workload: entry.recommendation.workload.clone(),
            recommendation: Some(Box::new(entry)),
        };
        Ok(loaded.into_iter().map(target).collect())
    }
}

/// A selected workload.
pub struct ControlTarget {
    pub workload: WorkloadRef,
    /// The workload's recommendation, if it was selected with `-f`.
    pub recommendation: Option<Box<LoadedRecommendation>>,
}

impl ControlTarget {
    /// Whether the run is that of the file, if a file has selected the workload.
    async fn has_values_of(&self, run: &Run, session: &Session) -> bool {
        let Some(mut loaded) = self.recommendation.clone() else { return true };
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
pub struct ControlRequest<'a> {
    pub action: ControlAction,
    pub args: &'a ControlArgs,
    pub allow_preemption: bool,
    pub prometheus: Option<&'a PrometheusFlags>,
    /// Set for `rollback --from git`.
    pub branch: Option<&'a GitArgs>,
    pub skip_analysis: bool,
}

/// A run that the action applies to.
pub struct SelectedRun {
    pub run: Run,
    intent: ControlIntent,
    metrics: Option<Box<dyn Metrics>>,
    pub warnings: Vec<String>,
}

impl<'a> ControlRequest<'a> {
    pub const fn new(action: ControlAction, args: &'a ControlArgs) -> Self {
        Self { action, args, allow_preemption: false, prometheus: None, branch: None, skip_analysis: false }
    }

    pub async fn run(self, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
        let (args, verb) = (self.args, self.action.subcommand());
        formats::validate(&output.output, verb)?;
        let fleet = (args.is_fleet() || self.branch.is_some()).then_some(&args.fleet);
        let clusters = Clusters::connect(fleet, kube, output, verb).await?;
        let mut coverage = clusters.coverage();
        let mut targets = Vec::new();
        for session in &clusters.sessions {
            let workloads = if let Some(branch) = self.branch {
                let cuts = Box::pin(unmerged_cuts(branch, session)).await?;
                coverage.is_partial |= cuts.is_partial;
                cuts.to_roll_back.into_iter().map(ControlTarget::from).collect()
            } else {
                args.resolve(session).await.map_err(|error| self.with_edit_hint(error))?
            };
            targets
                .extend(workloads.into_iter().map(|workload| Target::new(session, Operation::Control(self, workload))));
        }
        if targets.is_empty() && self.branch.is_some() {
            let notice = if coverage.is_partial { "nothing was rolled back" } else { "nothing to roll back" };
            clusters.sessions[0].print_notice(notice)?;
            return Ok(if coverage.is_partial { Exit::PartiallyDone } else { Exit::Done });
        }
        match fleet {
            Some(fleet) => {
                Box::pin(fleet::run(targets, &clusters, fleet::Options::control(fleet, self, &coverage))).await
            }
            None => super::pipeline::run_in_sequence(&targets).await,
        }
    }

    fn with_edit_hint(self, error: CommandError) -> CommandError {
        if self.action != ControlAction::RollBack || !names_other_type(&self.args.workload) {
            return error;
        }
        error
            .hint("to undo a change of a CronJob or a custom resource, put the old values back in git, and deploy them")
    }

    pub(crate) const fn consent(self) -> ConsentFlags {
        ConsentFlags { yes: self.args.yes, supersede: self.args.supersede }
    }

    /// Finds the run that the action applies to, and checks that the action is allowed. The outer error is a refusal or
    /// a failure; the inner one says why there is nothing to do.
    pub async fn select_run(
        self,
        session: &Session,
        target: &ControlTarget,
        (workload, record): (&WorkloadView, &Record),
        warn: Warn<'_>,
    ) -> CommandResult<Result<SelectedRun, CommandError>> {
        if self.action == ControlAction::RollBack {
            return Box::pin(self.select_rollback(session, target, workload, record)).await;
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
        Ok(Ok(SelectedRun { run: run.clone(), intent, metrics, warnings }))
    }

    async fn select_rollback(
        self,
        session: &Session,
        target: &ControlTarget,
        workload: &WorkloadView,
        record: &Record,
    ) -> CommandResult<Result<SelectedRun, CommandError>> {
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
        let standing = Standing::of(record, Some(workload), pods.iter());
        let undo = Undo::of(record.run.as_ref(), &standing, workload, pods.iter(), now);
        let scope = match (self.branch, &target.recommendation) {
            (Some(_), _) => RollbackScope::Branch,
            (None, Some(_)) => RollbackScope::File,
            (None, None) => RollbackScope::Name,
        };
        let SelectedRollback { run, intent } = match undo.select(scope, record, workload, &pods, now) {
            Ok(selected) => selected,
            Err(error) if error.is_noop() => {
                // A fleet shows no hints.
                if self.args.is_fleet() {
                    for hint in control::undo_hints(&undo) {
                        session.suggest(hint);
                    }
                }
                return Ok(Err(control::undo_hints(&undo)
                    .into_iter()
                    .fold(self.refusal(workload, error), CommandError::hint)));
            }
            Err(error) => return Err(self.refusal(workload, error)),
        };

        let capacity = session.preflight().check_rollback(workload, &run, &pods).await;
        check_preemption(&capacity, &run, self.allow_preemption).map_err(|error| self.refusal(workload, error))?;
        let mut warnings = control::rollback_warnings(&run, &undo);
        warnings.extend(capacity.preemption.into_iter().chain(capacity.shortages));
        Ok(Ok(SelectedRun { run, intent, metrics: None, warnings }))
    }

    fn refusal(self, workload: &WorkloadView, error: ControlError) -> CommandError {
        CommandError::declined(&workload.reference, Declined::Control(self.action, error))
    }

    pub async fn preflight(
        self,
        session: &Session,
        target: &ControlTarget,
        warn: Warn<'_>,
    ) -> CommandResult<Preflight> {
        let reference = &target.workload;
        require_permissions(session, reference).await?;
        let workload = session.workload(reference).await?;
        let selected = self.select_run(session, target, (&workload, &session.record(&workload).await?), warn).await?;
        let SelectedRun { run, intent, metrics, warnings } = match selected {
            Ok(selected) => selected,
            Err(reason) => return Ok(Preflight::NothingToDo(reason)),
        };
        let prompt = control::prompt(self.action, &run, &workload, session.connection.context.as_deref());
        let (intent, revision) = (RunIntent::Control(intent), run.started.revision);
        let request = RunRequest { workload, read_at: None, cached_record: None, intent, revision };
        Ok(Preflight::Ready(Box::new(Prepared { request, metrics, prompt, warnings })))
    }
}

/// Reports all missing permissions at once, instead of failing on the first forbidden request.
pub(crate) async fn require_permissions(session: &Session, workload: &WorkloadRef) -> CommandResult<()> {
    Ok(session.preflight().require_permissions(&workload.namespace, &run_permissions(), PermissionPurpose::Run).await?)
}
