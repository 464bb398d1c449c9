//! Executes one run, with its reporter and signal handling.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::cluster::KubeLifecycle;
use crate::cluster::events::EventRecorder;
use crate::commands::environment;
use crate::commands::session::Session;
use crate::commands::ui::confirm::expect_confirmed_holder;
use crate::commands::ui::screen::Screen;
use crate::commands::ui::signals;
use crate::core::journal::{Entry, Record};
use crate::core::model::revision::Revision;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::outcome::Outcome;
use crate::core::preflight::consent::ConsentDecision;
use crate::core::run::event::{Event, Level};
use crate::core::run::observation::Command;
use crate::core::run::outcome::RunResult;
use crate::core::status::command;
use crate::engine::eviction::EvictionTasks;
use crate::engine::{DeployGate, InFlightByNode, RunRequest, Runner};
use crate::error::CommandResult;
use crate::metrics::Metrics;
use crate::render::rollout::workload_event::WorkloadEvent;
use crate::render::{eviction, reporter};
use crate::store::{KubeStore, StoredRecord};

/// Returns the first entries to record, or refuses, given the record as read under the lease.
pub(crate) type Decide<'a> = Box<dyn Fn(&Record) -> CommandResult<Vec<Entry>> + Send + Sync + 'a>;

/// A run to execute.
pub struct RunTask<'a> {
    pub workload: WorkloadView,
    /// When `workload` was read; `None` forces a new read.
    pub read_at: Option<Instant>,
    /// The record as preflight read it.
    pub record: Option<StoredRecord>,
    /// The user's answer to the prompt.
    pub confirmation: ConsentDecision,
    pub revision: Revision,
    pub decide: Decide<'a>,
    /// The first input of the state machine, if the run is to be rolled back or aborted.
    pub command: Option<Command>,
    pub timeout: Option<Duration>,
    pub metrics: Option<Box<dyn Metrics>>,
    pub background: Option<BackgroundTask<'a>>,
}

/// A background task that is cancelled when the run ends.
pub(crate) type BackgroundTask<'a> = Box<dyn FnOnce(RunHandle) -> BoxFuture<'a, ()> + Send + 'a>;

/// A background task's handle to its run.
pub struct RunHandle {
    commands: mpsc::UnboundedSender<Command>,
    screen: Screen,
}

impl RunHandle {
    /// Adds a notice to the run's output.
    pub fn notice(&self, message: String) {
        self.screen.report_now(&Event::Notice { level: Level::Info, message });
    }

    /// Does nothing if the run has ended.
    pub fn send(&self, command: Command) {
        let _ = self.commands.send(command);
    }
}

/// The parts of a run's environment that differ between a single run, a fleet and `adopt`.
pub(crate) struct RunEnvironment<'a> {
    pub screen: Screen,
    pub deploy_gate: &'a DeployGate,
    /// Resizes in flight across all runs of this process.
    pub in_flight: Option<&'a InFlightByNode>,
    /// Receives the number of the OS signal that stops all runs of this process. Without it, the run installs its own
    /// handler.
    pub stop: Option<watch::Receiver<Option<i32>>>,
}

/// Executes a single run and returns its outcome.
pub(crate) async fn execute_run(session: &Session, task: RunTask<'_>) -> CommandResult<Outcome> {
    let (screen, gate) = (session.screen(reporter), DeployGate::default());
    let environment = RunEnvironment { screen, deploy_gate: &gate, in_flight: None, stop: None };
    Ok(execute_run_in(session, task, environment).await?.outcome)
}

/// Executes a run in the caller's environment and returns its full result.
pub(crate) async fn execute_run_in(
    session: &Session,
    task: RunTask<'_>,
    environment: RunEnvironment<'_>,
) -> CommandResult<RunResult> {
    let RunEnvironment { screen, deploy_gate, in_flight, stop } = environment;
    let (sender, commands) = mpsc::unbounded_channel();
    let handle = RunHandle { commands: sender.clone(), screen: screen.clone() };
    let reference = task.workload.reference.clone();
    let signal_task = match stop {
        None => environment::spawn(forward_signals(sender, screen.clone(), reference.clone())),
        Some(stop) => environment::spawn(forward_shared_signal(sender, stop)),
    };
    let evictions = eviction_tasks(session, &screen, &reference.namespace);
    let runner =
        Runner { in_flight, evictor: Some(&evictions), ..runner(session, deploy_gate, task.metrics.as_deref()) };
    let mut recorder = EventRecorder::new(&session.cluster, &task.workload);
    let takes_over = matches!(task.confirmation, ConsentDecision::TakeOver(_));
    let request = RunRequest {
        workload: task.workload,
        read_at: task.read_at,
        cached_record: task.record,
        first_entries: Box::new(move |record, holder| {
            expect_confirmed_holder(&task.confirmation, holder, &reference)?;
            (task.decide)(record)
        }),
        initial_command: task.command,
        commands,
        deadline: task.timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
        supersede: takes_over.then_some(task.revision),
    };
    let mut on_event = |at: Timestamp, event: &Event| {
        screen.event(at, event);
        if let Some(WorkloadEvent { is_warning, reason, message }) = WorkloadEvent::of(event, &session.process.operator)
        {
            recorder.record(at, is_warning, reason, message);
        }
    };
    // Boxed because it is the largest future of the program.
    let run = Box::pin(runner.run(request, &mut on_event));
    // Never completes, so that a finished background task does not end the run.
    let background = async {
        if let Some(background) = task.background {
            background(handle).await;
        }
        std::future::pending::<Infallible>().await
    };
    let outcome = screen.during(async {
        let outcome = tokio::select! {
            biased;
            outcome = run => outcome,
            never = background => match never {},
        };
        evictions.finish().await;
        outcome
    });
    let outcome = outcome.await;
    recorder.flush().await;
    signal_task.abort();
    // The screen is finished in any case, but an error of the run takes precedence.
    let finished = screen.finish();
    let result = outcome?;
    finished?;
    Ok(result)
}

fn runner<'a>(
    session: &'a Session,
    deploy_gate: &'a DeployGate,
    metrics: Option<&'a dyn Metrics>,
) -> Runner<'a, KubeStore> {
    Runner {
        deploy_gate,
        in_flight: None,
        evictor: None,
        cluster: &session.cluster,
        store: &session.store,
        clock: &session.clock,
        metrics,
        process: &session.process,
        server_minor: session.version.minor,
        context: session.connection.context.clone(),
    }
}

async fn forward_shared_signal(sender: mpsc::UnboundedSender<Command>, mut stop: watch::Receiver<Option<i32>>) {
    if let Ok(Some(signal)) = stop.wait_for(Option::is_some).await.map(|signal| *signal) {
        // Sending fails only if the run has ended.
        let _ = sender.send(Command::Interrupt { signal });
    }
}

/// Stops the run gracefully at the first signal, and exits at the second. That is safe because the record and the lease
/// are in the cluster.
async fn forward_signals(sender: mpsc::UnboundedSender<Command>, screen: Screen, workload: WorkloadRef) {
    let notice = Event::Notice { level: Level::Info, message: signals::STOPPING_NOTICE.to_owned() };
    let stop = move |signal| drop(sender.send(Command::Interrupt { signal }));
    let (resume, rollback) = (command("resume", &workload), command("rollback", &workload));
    let exit_message = format!("stopped at once; resume with `{resume}`, or undo with `{rollback}`");
    signals::forward(screen, notice, stop, exit_message).await;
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
