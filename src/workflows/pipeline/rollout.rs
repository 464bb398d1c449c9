//! The preflight and the prompt of a rollout.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{Preflight, Prepared, Setting, Warn};
use crate::cli::args::rollout::RolloutArgs;
use crate::cli::environment;
use crate::cli::session::Session;
use crate::cli::ui::streams::{inform, say};
use crate::core::analysis::caveat::OptionalCheck;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::preflight::request::Request;
use crate::core::preflight::start_decision::StartDecision;
use crate::core::preflight::startup::description;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::journal::RunStarted;
use crate::core::record::persist::Persist;
use crate::core::record::run::pause::Pause;
use crate::core::record::standing::timeline::EarlyDeploy;
use crate::core::rollout::fleet::RequestsDelta;
use crate::core::rollout::intent::RunIntent;
use crate::engine::RunRequest;
use crate::engine::preflight::PreflightDepth;
use crate::error::CommandResult;
use crate::manifest::job::{JOB_UID_VARIABLE, JOB_USER, KNOWN_ROLLBACK_VARIABLE};
use crate::render::fleet::requests_change;
use crate::render::plan as plan_view;
use crate::render::prompt::Prompt;
use crate::render::term::diagnostic::Diagnostic;
use crate::source::is_url;
use crate::store::StoredRecord;
use crate::workflows::credentials::CredentialGuard;

/// How long the search for a Prometheus may delay a run that does not need it.
const DISCOVERY_LIMIT: Duration = Duration::from_secs(2);

impl<'a> CredentialGuard<'a> {
    /// The guard for the Prometheus credentials of `spec`. Flags and local files are trusted; downloads are not.
    pub(crate) fn of_rollout(session: &'a Session, args: &RolloutArgs, spec: &'a RunSpec, warn: Warn<'a>) -> Self {
        // Any Prometheus flag replaces all Prometheus settings of the recommendation.
        let is_trusted = !is_url(&spec.origin)
            || spec.policy.analysis.prometheus.is_from_environment
            || args.recommendation.policy.analysis.prometheus.source().is_some();
        Self { session, trusted_source: is_trusted.then_some(&spec.policy.analysis.prometheus), yes: args.yes, warn }
    }
}

/// Gives the specs of one cluster what the command line says about all of them.
pub(crate) fn add_request(args: &RolloutArgs, session: &Session, specs: &mut [RunSpec]) {
    let is_by_selector = args.selection().is_by_selector();
    let repetition =
        environment::Scope::current().invocation.get().and_then(|invocation| invocation.repetition.clone());

    for spec in specs {
        let guard = CredentialGuard::of_rollout(session, args, spec, &|_| {});
        let has_untrusted_prometheus = guard.if_trusted(&spec.policy.analysis.prometheus).is_none();
        let repetition = repetition.clone();
        spec.request =
            Request { force: args.force.force, is_by_selector, has_untrusted_prometheus, repetition, ..spec.request };
        spec.wants_default_checks &= !args.force.force;
        session.expect_history_of(&spec.recommendation);
    }
}

/// Says so if the values of a file were deployed before this rollout could validate them.
pub(crate) fn early_deploy_note(args: &RolloutArgs, spec: &RunSpec, report: &PreflightReport) -> Option<String> {
    if args.selection().filename.is_empty() {
        return None;
    }
    let values = spec.recommendation.containers();
    Some(EarlyDeploy::find(&report.workload, &report.record, values)?.to_string())
}

pub(crate) async fn preflight(
    session: &Session,
    args: &RolloutArgs,
    spec: &RunSpec,
    setting: Setting,
    warn: Warn<'_>,
) -> CommandResult<Preflight> {
    let read_at = Some(Instant::now());
    let (report, record_version) = session.preflight().check_with_version(spec, PreflightDepth::Run).await?;
    if setting != Setting::OnBoard {
        inform(&report.notices);
    }
    warn(&report.input_warnings.iter().map(Hint::from).collect::<Vec<_>>());
    if let Some(reason) = report.idle_reason(spec).filter(|_| args.selection().is_implicit()) {
        return Ok(report.safety.unready.map_or(Preflight::LeftOut(reason), Preflight::Unhealthy));
    }
    if let Some(first) = report.errors(spec).into_iter().next() {
        return Err(first.into());
    }
    if let Some(note) = early_deploy_note(args, spec, &report) {
        warn(&[format!("{}: {note}", spec.recommendation.workload).into()]);
    }
    if !report.has_work(spec) {
        warn_of_unchecked_startup(spec, &report, warn);
        return Ok(report.safety.unready.map_or(Preflight::Unchanged, Preflight::Unhealthy));
    }
    // The plan and the result of several workloads have their notes.
    if setting == Setting::Alone {
        say_notes(session, spec, &report);
    }

    let guard = CredentialGuard::of_rollout(session, args, spec, warn);
    let metrics = guard.metrics(&report.analysis(spec), &spec.recommendation.workload)?;
    warn_of_ignored_settings(spec, &report, warn);

    let prompt = prompt(session, spec, &report);
    let warnings = report.prompt_warnings(spec);
    let mut start = report.run_started_entry(spec, args.reason.clone(), env!("CARGO_PKG_VERSION"));
    if setting != Setting::OnBoard {
        Box::pin(note_prometheus(session, spec, &report, &mut start)).await;
    }

    let history_source = guard.if_trusted(&spec.policy.analysis.prometheus);
    let request = RunRequest {
        history_source,
        workload: report.workload,
        read_at,
        cached_record: Some(StoredRecord { record: report.record, version: record_version }),
        intent: RunIntent::Start(Box::new(RunStarted {
            job: job_identity(session),
            known_rollback: known_rollback(),
            ..start
        })),
        revision: spec.revision(),
        hazards: report.hazards,
        is_confirmed_at_prompt: false,
    };
    let warnings = warnings.into_texts();
    Ok(Preflight::Ready(Box::new(Prepared { request, metrics, prompt, warnings, changes_nothing: false })))
}

/// A decrease without an analysis ends with a suggestion of the follow-up check, if its record has a Prometheus.
async fn note_prometheus(session: &Session, spec: &RunSpec, report: &PreflightReport, start: &mut RunStarted) {
    let analysis = &mut start.policy.analysis;
    let is_known =
        analysis.prometheus.is_configured() || start.not_checked.iter().any(|gap| gap.check == OptionalCheck::Metrics);
    if is_known || analysis.is_enabled() || report.is_resumed(spec) || report.lowered_values(spec).is_empty() {
        return;
    }

    let (preflight, mut notices) = (session.preflight(), Vec::new());
    let search = preflight.with_prometheus(spec, "the follow-up check", &mut notices);
    if let Ok(Ok(found)) = timeout(DISCOVERY_LIMIT, search).await {
        analysis.prometheus = found.policy.analysis.prometheus;
    }
}

fn say_notes(session: &Session, spec: &RunSpec, report: &PreflightReport) {
    let first_step = spec.policy.steps.first_step_note(report.plan.eligible().count());
    say(session.caveats(report).into_iter().chain(first_step.map(Diagnostic::note)));
}

/// What all pods of one `kapr job` index have in common; `None` outside of such a Job. The manifests of 0.2.0 set only
/// the user, and their pods share a host name.
fn job_identity(session: &Session) -> Option<String> {
    let variable = |name| environment::current().variable(name)?.into_string().ok().filter(|value| !value.is_empty());
    let is_job = variable("USER").is_some_and(|user| user == JOB_USER);
    variable(JOB_UID_VARIABLE).or_else(|| is_job.then(|| session.process.operator.clone()))
}

fn known_rollback() -> Option<jiff::Timestamp> {
    environment::current().variable(KNOWN_ROLLBACK_VARIABLE)?.to_str()?.parse().ok()
}

fn prompt(session: &Session, spec: &RunSpec, report: &PreflightReport) -> Prompt {
    let action = match report.start_decision(spec) {
        StartDecision::Resume(run) => format!("Resume run {} of", run.started.run),
        StartDecision::Supersede(run) => format!("Supersede run {} of", run.started.run),
        StartDecision::Start | StartDecision::Denied(_) => "Resize pods of".to_owned(),
    };
    let (policy, _) = report.effective_checks(spec);
    let context = session.connection.context.as_deref().unwrap_or("none");
    let (workload, plan) = (&spec.recommendation.workload, &report.plan);
    let steps = plan.nonempty_steps().map(|step| step.pods.to_string()).collect::<Vec<_>>().join(", ");
    let target = spec.recommendation.containers();
    let changes = plan_view::changes(target, plan, &report.usage_at_cuts(target));
    let persistence = match policy.persist {
        Persist::None => None,
        Persist::Adopt => Some("the pod template is updated without replacing any pod"),
        Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => Some("an admission policy keeps the values"),
    };
    let min_duration = Some(plan.min_duration(&policy)).filter(|duration| !duration.is_zero());
    Prompt::new(format!("{action} {workload} in namespace {} of context {context}.", workload.namespace))
        .fields("change", changes)
        .fields("in total", requests_change(RequestsDelta::of(plan)))
        .field("pods", format!("{} of {} (resized after each step: {steps})", plan.to_resize_count(), plan.pods.len()))
        .fields("", report.pace_note().map(str::to_owned))
        .fields("pause", (policy.pause == Pause::Manual).then(|| plan_view::MANUAL_PAUSE.to_owned()))
        .fields("startup", policy.verify_startup.map(|mode| description(mode).to_owned()))
        .fields("then", persistence.map(str::to_owned))
        .fields(Prompt::TIME, min_duration.map(|duration| format!("at least {}", humantime::format_duration(duration))))
}

fn warn_of_ignored_settings(spec: &RunSpec, report: &PreflightReport, warn: Warn<'_>) {
    if let StartDecision::Resume(run) = report.start_decision(spec)
        && report.has_ignored_settings(spec)
    {
        warn(&[format!(
            "run {} keeps the settings it was started with; to change them, roll it back first",
            run.started.run
        )
        .into()]);
    }
}

/// Without work to do, the startup check does not run either.
fn warn_of_unchecked_startup(spec: &RunSpec, report: &PreflightReport, warn: Warn<'_>) {
    if spec.policy.verify_startup.is_some() {
        let repeat_command = command("adopt --verify-startup", &spec.recommendation.workload);
        warn(&[hint!["the startup check passed in the last run and was not repeated; to repeat it: ", repeat_command]]);
    }
    let startup = report.safety.startup_warning.as_ref().filter(|_| spec.policy.verify);
    warn(startup.map(|warning| warning.to_string().into()).as_slice());
}
