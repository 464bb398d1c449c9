//! Executes one run, with its reporter and signal handling.

use std::sync::{Arc, Mutex};

use futures::future::LocalBoxFuture;
use jiff::Timestamp;

use super::{Prepared, Setting, Target};
use crate::cli::environment::{Stream, is_terminal};
use crate::cli::session::Session;
use crate::cli::ui::screen::Screen;
use crate::cli::ui::signals;
use crate::cli::ui::streams::write_stderr_verbatim;
use crate::cluster::KubeLifecycle;
use crate::cluster::events::EventRecorder;
use crate::core::base::level::Level;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::preflight::consent::ConsentDecision;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::event::Event;
use crate::core::rollout::run_result::RunResult;
use crate::engine::eviction::EvictionTasks;
use crate::engine::{DeployGate, InFlightByNode, RunRequest, Runner, Shutdown};
use crate::error::CommandResult;
use crate::metrics::Metrics;
use crate::render::rollout::checks;
use crate::render::rollout::workload_event::WorkloadEvent;
use crate::render::{eviction, reporter_at};

/// A background task that is cancelled when the run ends.
pub(crate) type BackgroundTask<'a> = Box<dyn FnOnce(RunHandle) -> LocalBoxFuture<'a, ()> + 'a>;

/// A background task's handle to its run.
pub(crate) struct RunHandle {
    shutdown: Shutdown,
    screen: Screen,
}

impl RunHandle {
    /// Adds a notice to the run's output.
    pub(crate) fn notice(&self, message: Hint) {
        self.screen.report_now(&Event::Notice { level: Level::Info, message });
    }

    /// Does nothing if the run has ended.
    pub(crate) fn stop(&self, reason: StopReason) {
        self.shutdown.request(reason);
    }
}

/// The parts of a run's environment that differ between a single run, a fleet and `adopt`.
pub(crate) struct RunEnvironment<'a> {
    pub screen: Screen,
    pub deploy_gate: &'a DeployGate,
    /// Resizes in flight across all runs of this process.
    pub in_flight: Option<&'a InFlightByNode>,
    pub metrics: Option<&'a dyn Metrics>,
    pub shutdown: &'a Shutdown,
}

/// Executes a single run with its own view. A second signal exits at once, which is safe
/// because the record and the lease are in the cluster.
pub(crate) async fn execute_with_view(
    target: &Target<'_>,
    Prepared { request, metrics, .. }: Prepared,
    consent: &ConsentDecision,
    background: Option<BackgroundTask<'_>>,
) -> CommandResult<RunResult> {
    let signals = signals::current()?;
    let position = match target.setting {
        Setting::InSequence(position) => Some(position),
        Setting::Alone | Setting::OnBoard => None,
    };
    let screen = target.session.screen(|mode, streams| reporter_at(position, mode, streams));
    let shutdown = signals.shutdown.child(target.timeout());
    let environment = RunEnvironment {
        screen: screen.clone(),
        deploy_gate: &DeployGate::default(),
        in_flight: None,
        metrics: metrics.as_deref(),
        shutdown: &shutdown,
    };
    let background = async {
        if let Some(background) = background {
            background(RunHandle { shutdown: shutdown.clone(), screen: screen.clone() }).await;
        }
    };
    let run = signals::alongside(background, Box::pin(execute_request(target.session, request, consent, environment)));
    let notice = Event::Notice { level: Level::Info, message: signals::STOPPING_NOTICE.into() };
    let (resume, rollback) = (command("resume", target.workload()), command("rollback", target.workload()));
    let exit_message = hint!["stopped at once; resume with `", resume, "`, or undo with `", rollback, "`"];
    let exit_message = target.session.connection_flags.show(exit_message);
    signals.graceful(&screen, notice, &exit_message, run).await
}

/// Executes a run in the caller's environment and returns its full result.
pub(crate) async fn execute_request(
    session: &Session,
    request: RunRequest,
    consent: &ConsentDecision,
    environment: RunEnvironment<'_>,
) -> CommandResult<RunResult> {
    let RunEnvironment { screen, deploy_gate, in_flight, metrics, shutdown } = environment;
    let evictions = eviction_tasks(session, &screen, &request.workload.reference.namespace);
    let runner = Runner {
        preflight: &session.preflight(),
        history_source: request.history_source.clone(),
        deploy_gate,
        in_flight,
        evictor: Some(&evictions),
        trial_log: Arc::default(),
        cluster: &session.cluster,
        store: &session.store,
        clock: &session.clock,
        metrics,
        shutdown,
        process: &session.process,
        server_minor: session.version.minor,
        context: session.connection.context.clone(),
    };
    let mut recorder = EventRecorder::new(&session.cluster, &request.workload);
    let mut on_event = |at: Timestamp, event: &Event| {
        screen.event(at, event);
        if let Some(WorkloadEvent { is_warning, reason, message }) = WorkloadEvent::of(event, &session.process.operator)
        {
            recorder.record(at, is_warning, reason, message);
        }
    };
    // Boxed because it is the largest future of the program.
    let run = Box::pin(runner.run(request, consent, &mut on_event));
    let outcome = screen.during(async {
        let outcome = run.await;
        evictions.finish().await;
        outcome
    });
    let outcome = outcome.await;
    recorder.flush().await;
    // The screen is finished in any case, but an error of the run takes precedence.
    let finished = screen.finish();
    if let Some(log) = runner.trial_log.get() {
        // It can hold secrets, which must not reach the log of a pipeline unasked.
        let is_shown = is_terminal(Stream::Stderr) || session.output.verbosity_level() > 0;
        write_stderr_verbatim(&if is_shown { checks::trial_log(log) } else { checks::HIDDEN_TRIAL_LOG.to_owned() });
    }
    let result = outcome?;
    finished?;
    Ok(result)
}

/// Evicts pods that cannot be resized in place, in the background, and reports blockers in the run's output.
fn eviction_tasks(session: &Session, screen: &Screen, namespace: &str) -> EvictionTasks<KubeLifecycle> {
    let screen = screen.clone();
    EvictionTasks {
        lifecycle: KubeLifecycle::new(&session.connection, &session.field_manager),
        clock: Arc::new(session.server_clock()),
        namespace: namespace.to_owned(),
        operator: session.process.operator.clone(),
        on_event: Arc::new(move |at, event| {
            if let Some(message) = eviction::notice(event) {
                screen.event(at, &Event::Notice { level: Level::Info, message });
            }
        }),
        tasks: Mutex::default(),
    }
}
