//! The loop for one responder task: performs the actions that the core decides and feeds back the results.

use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::{Closing, Responder, Tell, View};
use crate::cluster::assignments::{Assignment, Assignments};
use crate::cluster::lifecycle::{Lifecycle, Selection, Written};
use crate::core::eviction::duty::{Duty, Ending, Next};
use crate::core::eviction::duty_event::{DutyState, Event, TurnEvent};
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::write::{Handle, Report};
use crate::core::rollout::event::Level;
use crate::core::time::elapsed;
use crate::hook::{Ended, Hook, Job, Line};

/// Retry interval for reading the pod.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// Runs one responder task.
pub(super) struct Post<'a, A, L, H> {
    pub by: &'a Responder<'a, A, L, H>,
    pub tell: Tell<'a>,
    pub assignment: Assignment,
}

/// The result of a responder task.
pub(super) struct Attended {
    pub uid: Box<str>,
    /// `None` if there was nothing to do, for example because the selector does not match.
    pub state: Option<DutyState>,
    /// `NAMESPACE/NAME` of the pod.
    pub place: String,
}

/// A running hook.
struct Running<F> {
    work: std::pin::Pin<Box<F>>,
    lines: mpsc::UnboundedReceiver<Line>,
    stop: Option<oneshot::Sender<()>>,
}

/// What ended a wait.
enum Heard {
    Line(Line),
    Ended(Ended),
    Looked,
}

impl<A: Assignments + Sync, L: Lifecycle + Sync, H: Hook> Post<'_, A, L, H> {
    pub(super) async fn attend(self, mut view: View, mut closing: watch::Receiver<Closing>) -> Attended {
        let mut state = None;
        if let Some(pod) = self.pod(&mut closing).await {
            state = self.serve(pod, &mut view, &mut closing).await;
        }
        let Assignment { namespace, eviction } = &self.assignment;
        Attended { uid: eviction.uid.clone(), state, place: format!("{namespace}/{}", eviction.target.name) }
    }

    /// The target pod, if it still exists and matches the selector.
    async fn pod(&self, closing: &mut watch::Receiver<Closing>) -> Option<TargetPod> {
        let Assignment { namespace, eviction } = &self.assignment;
        let selection = Selection { labels: self.by.selector.clone(), name: Some(eviction.target.name.to_string()) };
        while *closing.borrow() == Closing::Open {
            match self.by.lifecycle.targets(namespace, &selection).await {
                Ok(pods) => return pods.into_iter().find(|pod| pod.target.uid == eviction.target.uid),
                Err(error) => self.warn(&format!("{error}; trying again")),
            }
            tokio::select! { () = tokio::time::sleep(LOOK_AGAIN) => {}, _ = closing.changed() => {} }
        }
        None
    }

    async fn serve(
        &self,
        pod: TargetPod,
        view: &mut View,
        closing: &mut watch::Receiver<Closing>,
    ) -> Option<DutyState> {
        let mut duty = Duty::new(self.by.name, self.assignment.eviction.clone());
        let mut running = None;
        let (mut state, mut has_begun) = (DutyState::Resting, false);
        loop {
            let ends = *closing.borrow();
            let may_begin = ends == Closing::Open;
            match duty.next(self.by.clock.now()) {
                Next::Report(report) => self.report(&mut duty, report).await,
                Next::Begin { .. } if !may_begin => return Some(state),
                Next::Begin { attempt } => {
                    running = Some(self.begin(&pod, attempt));
                    duty.begun();
                    has_begun = true;
                    state = DutyState::Begun;
                    self.say(state, &if attempt == 1 { String::new() } else { format!("attempt {attempt}") });
                    continue;
                }
                Next::Leave { why } => {
                    // Report a canceled retry. If the hook never started, there is nothing to report.
                    let rests = state == DutyState::Resting;
                    if rests && has_begun {
                        self.say(DutyState::Stopped, &why);
                        return Some(DutyState::Stopped);
                    }
                    return (!rests).then_some(state);
                }
                Next::Stop { why } => {
                    self.stop(running.take()).await;
                    duty.stopped();
                    state = DutyState::Stopped;
                    self.say(state, &why);
                }
                Next::Wait { until } => {
                    let is_quiet = running.is_none() && !duty.owes_its_end();
                    if ends == Closing::Stopping || (ends == Closing::Finishing && is_quiet) {
                        if running.is_some() {
                            self.stop(running.take()).await;
                            self.say(DutyState::Stopped, "shutting down; the responder is still active");
                        }
                        return Some(state);
                    }
                    match self.wait(running.as_mut(), view, closing, until).await {
                        Heard::Line(line) => self.line(&mut duty, &line),
                        Heard::Ended(ended) => {
                            // Drain output that arrived with the exit.
                            while let Some(line) = running.as_mut().and_then(|running| running.lines.try_recv().ok()) {
                                self.line(&mut duty, &line);
                            }
                            running = None;
                            state = self.ended(&mut duty, &ended);
                        }
                        Heard::Looked => {}
                    }
                }
            }
            if view.has_changed().unwrap_or(false) {
                duty.seen(view.borrow_and_update().as_ref().map(|one| one.eviction.clone()));
            }
        }
    }

    fn begin(&self, pod: &TargetPod, attempt: u32) -> Running<impl Future<Output = Ended> + use<'_, A, L, H>> {
        let (output, lines) = mpsc::unbounded_channel();
        let (stop, stopped) = oneshot::channel();
        let job = Job {
            responder: self.by.name.into(),
            namespace: self.assignment.namespace.clone(),
            pod: pod.clone(),
            eviction: self.assignment.eviction.clone(),
            attempt,
        };
        let hook = self.by.hook;
        Running { work: Box::pin(async move { hook.run(&job, output, stopped).await }), lines, stop: Some(stop) }
    }

    async fn wait<F: Future<Output = Ended>>(
        &self,
        running: Option<&mut Running<F>>,
        view: &mut View,
        closing: &mut watch::Receiver<Closing>,
        until: Option<Timestamp>,
    ) -> Heard {
        let wait = until.map_or(Duration::from_hours(1), |until| elapsed(self.by.clock.now(), until));
        let wake = Instant::now() + wait;
        let work = async {
            match running {
                Some(Running { work, lines, .. }) => tokio::select! {
                    biased;
                    Some(line) = lines.recv() => Heard::Line(line),
                    ended = work => Heard::Ended(ended),
                },
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            heard = work => heard,
            _ = view.changed() => { view.mark_changed(); Heard::Looked }
            _ = closing.changed() => Heard::Looked,
            () = tokio::time::sleep_until(wake) => Heard::Looked,
        }
    }

    async fn stop<F: Future<Output = Ended>>(&self, running: Option<Running<F>>) {
        let Some(Running { mut work, stop, mut lines }) = running else { return };
        drop(stop);
        // Log the remaining output locally only: the status entry can no longer be updated.
        loop {
            tokio::select! {
                biased;
                Some(line) = lines.recv() => self.say(DutyState::Working, &line.text),
                _ = &mut work => break,
            }
        }
        while let Ok(line) = lines.try_recv() {
            self.say(DutyState::Working, &line.text);
        }
    }

    fn line(&self, duty: &mut Duty, line: &Line) {
        if !line.aside {
            duty.line(&line.text, self.by.clock.now());
        }
        self.say(DutyState::Working, &line.text);
    }

    fn ended(&self, duty: &mut Duty, ended: &Ended) -> DutyState {
        duty.ended(ended.how, &ended.message, self.by.clock.now());
        let state = match ended.how {
            Ending::Done => DutyState::Done,
            Ending::Later => DutyState::Resting,
            Ending::Declined => DutyState::Declined,
        };
        self.say(state, duty.message());
        state
    }

    async fn report(&self, duty: &mut Duty, report: Report) {
        let Some(eviction) = duty.eviction() else { return };
        // Without a version, the apply does not force conflicts.
        let handle = Handle { name: eviction.name.clone(), uid: eviction.uid.clone(), version: None };
        let manager: String = self.by.name.chars().take(LONGEST_MANAGER).collect();
        let written = self.by.lifecycle.report(&self.assignment.namespace, &handle, &report, &manager).await;
        let now = self.by.clock.now();
        let trouble = match written {
            Written::Eviction(eviction) => {
                duty.seen(Some(eviction));
                duty.reported(report, now);
                return;
            }
            Written::Gone => {
                duty.seen(None);
                return;
            }
            Written::Taken { message } => format!("another field manager reports as {}: {message}", self.by.name),
            Written::Stale { message } | Written::Refused { message, .. } | Written::Lost { message } => message,
            Written::Request(_) | Written::Evicted(_) => "unexpected response".to_owned(),
        };
        duty.unheard(now);
        self.warn(&format!("cannot update the responder status: {trouble}"));
    }

    fn say(&self, state: DutyState, message: &str) {
        let Assignment { namespace, eviction } = &self.assignment;
        let event = TurnEvent {
            namespace: namespace.clone(),
            target: eviction.target.clone(),
            eviction: eviction.name.clone(),
            state,
            message: message.to_owned(),
        };
        (self.tell)(self.by.clock.now(), &Event::Turn(Box::new(event)));
    }

    fn warn(&self, what: &str) {
        let Assignment { namespace, eviction } = &self.assignment;
        let message = format!("{namespace}/{}: {what}", eviction.target.name);
        (self.tell)(self.by.clock.now(), &Event::Notice { level: Level::Warning, message });
    }
}

/// Maximum length of a field manager name.
const LONGEST_MANAGER: usize = 128;
