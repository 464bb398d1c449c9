//! The loop for one responder task: performs the actions that the core decides and feeds back the results.

use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::{Responder, ResponderEventSink, ShutdownPhase};
use crate::cluster::eviction::assignments::Assignment;
use crate::cluster::eviction::{Lifecycle as _, LifecycleWriteResult, TargetPodFilter};
use crate::core::base::level::Level;
use crate::core::base::time::elapsed;
use crate::core::eviction::objects::{EvictionView, TargetPod};
use crate::core::eviction::respond::event::{Event, ResponderTaskEvent, ResponderTaskState};
use crate::core::eviction::respond::task::{HookOutcome, ResponderAction, ResponderTask};
use crate::core::eviction::write::{EvictionObjectRef, ResponderReport};
use crate::hook::{Hook, HookInput, HookLine, HookResult};

/// Retry interval for reading the pod.
const POD_READ_RETRY: Duration = Duration::from_secs(2);

/// How long to wait when the task has no deadline.
const IDLE_WAIT: Duration = Duration::from_hours(1);

/// Maximum length of a field manager name.
const MAX_FIELD_MANAGER_LEN: usize = 128;

/// A task's Eviction as last observed; `None` once it is deleted.
pub(super) type EvictionUpdates = watch::Receiver<Option<EvictionView>>;

/// Runs one responder task.
pub(super) struct ResponderTaskRunner<'a, H> {
    pub responder: &'a Responder<'a, H>,
    pub on_event: ResponderEventSink<'a>,
    pub assignment: Assignment,
}

/// The result of a responder task.
pub(super) struct ResponderTaskResult {
    pub uid: Box<str>,
    /// `None` if there was nothing to do, for example because the selector does not match.
    pub state: Option<ResponderTaskState>,
    /// `NAMESPACE/NAME` of the pod.
    pub pod: String,
}

/// A running hook.
struct RunningHook<'a> {
    future: BoxFuture<'a, HookResult>,
    lines: mpsc::UnboundedReceiver<HookLine>,
    /// Dropping this stops the hook.
    stop: oneshot::Sender<()>,
}

/// What ended a wait.
enum Wakeup {
    Line(HookLine),
    HookFinished(HookResult),
    Reconcile,
}

impl<H: Hook> ResponderTaskRunner<'_, H> {
    pub(super) async fn run(
        self,
        predecessors: impl Future<Output = ()>,
        mut updates: EvictionUpdates,
        mut shutdown: watch::Receiver<ShutdownPhase>,
    ) -> ResponderTaskResult {
        // The hook of a withdrawn eviction may still be undoing its work, which would also undo ours.
        predecessors.await;
        let mut state = None;
        if let Some(pod) = self.read_pod(&mut shutdown).await {
            state = self.serve(pod, &mut updates, &mut shutdown).await;
        }
        let Assignment { namespace, eviction } = &self.assignment;
        ResponderTaskResult { uid: eviction.uid.clone(), state, pod: format!("{namespace}/{}", eviction.target.name) }
    }

    /// The target pod, if it still exists and matches the selector.
    async fn read_pod(&self, shutdown: &mut watch::Receiver<ShutdownPhase>) -> Option<TargetPod> {
        let Assignment { namespace, eviction } = &self.assignment;
        let filter =
            TargetPodFilter { labels: self.responder.selector.clone(), name: Some(eviction.target.name.to_string()) };
        while *shutdown.borrow() == ShutdownPhase::Running {
            match self.responder.lifecycle.targets(namespace, &filter).await {
                Ok(pods) => return pods.into_iter().find(|pod| pod.target.uid == eviction.target.uid),
                Err(error) => self.warn(&format!("{error}; trying again")),
            }
            tokio::select! { () = tokio::time::sleep(POD_READ_RETRY) => {}, _ = shutdown.changed() => {} }
        }
        None
    }

    /// Performs the task's actions until it exits. Returns its last state, or `None` if there was nothing to do.
    async fn serve(
        &self,
        pod: TargetPod,
        updates: &mut EvictionUpdates,
        shutdown: &mut watch::Receiver<ShutdownPhase>,
    ) -> Option<ResponderTaskState> {
        let mut task = ResponderTask::new(self.responder.name, updates.borrow_and_update().clone()?);
        let mut running = None;
        // `Retrying` also stands for a hook that has not started yet; `has_started` distinguishes the two.
        let (mut state, mut has_started) = (ResponderTaskState::Retrying, false);
        loop {
            let phase = *shutdown.borrow();
            match task.next(self.responder.clock.now()) {
                ResponderAction::Report(report) => self.report(&mut task, report).await,
                ResponderAction::Start { .. } if phase != ShutdownPhase::Running => return Some(state),
                ResponderAction::Start { attempt } => {
                    running = Some(self.start_hook(&pod, attempt));
                    task.on_hook_started();
                    has_started = true;
                    state = ResponderTaskState::Started;
                    self.emit(state, &if attempt == 1 { String::new() } else { format!("attempt {attempt}") });
                    continue;
                }
                ResponderAction::Exit { reason } => {
                    // Report a canceled retry. If the hook never started, there is nothing to report.
                    if state == ResponderTaskState::Retrying && has_started {
                        self.emit(ResponderTaskState::Stopped, &reason);
                        return Some(ResponderTaskState::Stopped);
                    }
                    return (state != ResponderTaskState::Retrying).then_some(state);
                }
                ResponderAction::Stop { reason } => {
                    self.stop_hook(running.take()).await;
                    task.on_hook_stopped();
                    state = ResponderTaskState::Stopped;
                    self.emit(state, &reason);
                }
                ResponderAction::Wait { until } => {
                    let is_idle = running.is_none() && !task.has_unreported_completion();
                    if phase == ShutdownPhase::Stopping || (phase == ShutdownPhase::Draining && is_idle) {
                        if running.is_some() {
                            self.stop_hook(running.take()).await;
                            self.emit(ResponderTaskState::Stopped, "shutting down; the responder is still active");
                        }
                        return Some(state);
                    }
                    match self.wait(running.as_mut(), updates, shutdown, until).await {
                        Wakeup::Line(line) => self.on_line(&mut task, &line),
                        Wakeup::HookFinished(result) => {
                            // Drain output that arrived with the exit.
                            while let Some(line) = running.as_mut().and_then(|running| running.lines.try_recv().ok()) {
                                self.on_line(&mut task, &line);
                            }
                            running = None;
                            state = self.on_hook_finished(&mut task, &result);
                        }
                        Wakeup::Reconcile => {}
                    }
                }
            }
            if updates.has_changed().unwrap_or(false) {
                task.set_eviction(updates.borrow_and_update().clone());
            }
        }
    }

    fn start_hook(&self, pod: &TargetPod, attempt: u32) -> RunningHook<'_> {
        let (output, lines) = mpsc::unbounded_channel();
        let (stop, stopped) = oneshot::channel();
        let input = HookInput {
            responder: self.responder.name.into(),
            namespace: self.assignment.namespace.clone(),
            pod: pod.clone(),
            eviction: self.assignment.eviction.clone(),
            attempt,
        };
        let hook = self.responder.hook;
        RunningHook { future: Box::pin(async move { hook.run(&input, output, stopped).await }), lines, stop }
    }

    async fn wait(
        &self,
        running: Option<&mut RunningHook<'_>>,
        updates: &mut EvictionUpdates,
        shutdown: &mut watch::Receiver<ShutdownPhase>,
        until: Option<Timestamp>,
    ) -> Wakeup {
        let timeout = until.map_or(IDLE_WAIT, |until| elapsed(self.responder.clock.now(), until));
        let wake_at = Instant::now() + timeout;
        let hook_wakeup = async {
            match running {
                Some(RunningHook { future, lines, .. }) => tokio::select! {
                    biased;
                    Some(line) = lines.recv() => Wakeup::Line(line),
                    result = future => Wakeup::HookFinished(result),
                },
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            wakeup = hook_wakeup => wakeup,
            // `changed` marks the update as seen, but `serve` still has to read it.
            _ = updates.changed() => { updates.mark_changed(); Wakeup::Reconcile }
            _ = shutdown.changed() => Wakeup::Reconcile,
            () = tokio::time::sleep_until(wake_at) => Wakeup::Reconcile,
        }
    }

    async fn stop_hook(&self, running: Option<RunningHook<'_>>) {
        let Some(RunningHook { mut future, stop, mut lines }) = running else { return };
        drop(stop);
        // Log the remaining output locally only: the status entry can no longer be updated.
        loop {
            tokio::select! {
                biased;
                Some(line) = lines.recv() => self.emit(ResponderTaskState::Working, &line.text),
                _ = &mut future => break,
            }
        }
        while let Ok(line) = lines.try_recv() {
            self.emit(ResponderTaskState::Working, &line.text);
        }
    }

    fn on_line(&self, task: &mut ResponderTask, line: &HookLine) {
        if !line.local_only {
            task.on_output(&line.text, self.responder.clock.now());
        }
        self.emit(ResponderTaskState::Working, &line.text);
    }

    fn on_hook_finished(&self, task: &mut ResponderTask, result: &HookResult) -> ResponderTaskState {
        task.on_hook_finished(result.outcome, &result.status, self.responder.clock.now());
        let state = match result.outcome {
            HookOutcome::Done => ResponderTaskState::Done,
            HookOutcome::Retry | HookOutcome::Failed => ResponderTaskState::Retrying,
        };
        self.emit(state, task.message());
        state
    }

    async fn report(&self, task: &mut ResponderTask, report: ResponderReport) {
        let Some(eviction) = task.eviction() else { return };
        // Omit the version, so that the apply cannot take fields from another field manager.
        let reference = EvictionObjectRef { name: eviction.name.clone(), uid: eviction.uid.clone(), version: None };
        let manager: String = self.responder.name.chars().take(MAX_FIELD_MANAGER_LEN).collect();
        let written = self.responder.lifecycle.report(&self.assignment.namespace, &reference, &report, &manager).await;
        let now = self.responder.clock.now();
        let failure = match written {
            LifecycleWriteResult::Eviction(eviction) => {
                task.set_eviction(Some(eviction));
                task.on_report_stored(report, now);
                return;
            }
            LifecycleWriteResult::Gone => return task.set_eviction(None),
            LifecycleWriteResult::FieldConflict { message } => {
                format!("another field manager reports as {}: {message}", self.responder.name)
            }
            LifecycleWriteResult::Stale { message }
            | LifecycleWriteResult::Refused { message, .. }
            | LifecycleWriteResult::Unknown { message } => message,
            LifecycleWriteResult::Request(_)
            | LifecycleWriteResult::PodPatched
            | LifecycleWriteResult::EvictResponse(_) => "unexpected response".to_owned(),
        };
        task.on_report_failed(now);
        self.warn(&format!("cannot update the responder status: {failure}"));
    }

    fn emit(&self, state: ResponderTaskState, message: &str) {
        let Assignment { namespace, eviction } = &self.assignment;
        let event = ResponderTaskEvent {
            namespace: namespace.clone(),
            target: eviction.target.clone(),
            eviction: eviction.name.clone(),
            state,
            message: message.to_owned(),
        };
        (self.on_event)(self.responder.clock.now(), &Event::Task(Box::new(event)));
    }

    fn warn(&self, problem: &str) {
        let Assignment { namespace, eviction } = &self.assignment;
        let message = format!("{namespace}/{}: {problem}", eviction.target.name);
        (self.on_event)(self.responder.clock.now(), &Event::Notice { level: Level::Warning, message });
    }
}
