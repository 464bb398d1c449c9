//! Eviction log output: one line per change, with a time, keyword and message. Heartbeats are not logged.

use std::collections::BTreeMap;
use std::io;

use jiff::{SignedDuration, Timestamp};

use super::wording;
use crate::core::base::level::Level;
use crate::core::eviction::event::{Event, PodEvent};
use crate::core::eviction::objects::ResponderView;
use crate::core::eviction::outcome::EvictStopReason;
use crate::core::eviction::pod_state::PodState;
use crate::core::model::pod::PodUid;
use crate::core::model::suggestion::Hint;
use crate::render::Reporter;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::sink::Sink;
use crate::render::term::text;

pub(crate) struct Plain {
    sink: Sink,
    flags: ConnectionFlags,
    /// The last event of each pod.
    pods: BTreeMap<PodUid, PodEvent>,
    last_line_at: Option<Timestamp>,
}

/// Interval of the "wait" line while nothing changes.
const WAIT_LOG_INTERVAL: SignedDuration = SignedDuration::from_secs(30);
/// Maximum number of names in a line.
const MAX_NAMES: usize = 5;

impl Plain {
    pub(crate) const fn new(sink: Sink, flags: ConnectionFlags) -> Self {
        Self { sink, flags, pods: BTreeMap::new(), last_line_at: None }
    }

    /// `message` must be sanitized.
    fn line(&mut self, at: Timestamp, label: &str, message: &str) {
        self.last_line_at = Some(at);
        self.sink.write(&text::log_line(at, label, message));
    }

    fn log_pod_change(&mut self, at: Timestamp, pod: &PodEvent) {
        let message = pod_message(pod);
        let previous = self.pods.insert(pod.uid.clone(), pod.clone());
        // A pod's initial `Queued` state is not logged: the first line of the log already lists the pods.
        let has_changed = match &previous {
            None => pod.state != PodState::Queued,
            Some(previous) => pod_message(previous) != message,
        };
        if has_changed {
            let retry = pod.blocked.as_ref().map(|blocked| format!(" ({})", wording::retry_status(blocked, at)));
            self.line(at, "pod", &(message + retry.as_deref().unwrap_or_default()));
        }
    }
}

/// The notice that a rollout shows when it evicts a pod, if the event needs one.
pub(crate) fn notice(event: &Event) -> Option<Hint> {
    match event {
        // A blocked eviction gets a notice only if a PDB is known to block it.
        Event::Pod(pod) if pod.state == PodState::Blocked && pod.blocked.as_ref()?.budgets.is_empty() => None,
        Event::Pod(pod) if matches!(pod.state, PodState::Responding | PodState::Blocked | PodState::Evicted) => {
            Some(format!("eviction of {}", pod_message(pod)).into())
        }
        Event::Notice { message, .. } => Some(message.clone()),
        Event::Result(result) => match &result.stopped {
            Some(EvictStopReason::Refused { message }) => Some(format!("an eviction failed: {message}").into()),
            Some(
                EvictStopReason::Interrupted { .. } | EvictStopReason::TimedOut | EvictStopReason::OffTarget { .. },
            )
            | None => None,
        },
        Event::Started(_) | Event::Pod(_) | Event::Mode { .. } => None,
    }
}

/// `web-1 on node-a: Blocked: …`.
fn pod_message(pod: &PodEvent) -> String {
    let node = pod.node.as_deref().map_or(String::new(), |node| format!(" on {}", text::sanitize(node)));
    let (_, _, label) = wording::pod_style(pod.state);
    let detail = wording::detail(pod);
    let tail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
    format!("{}{node}: {label}{tail}", wording::pod_name(pod.namespace.as_deref(), &pod.name))
}

/// The active responder's status, without the message that `pod_message` already shows.
fn active_responder_status(pod: &PodEvent, now: Timestamp) -> String {
    if let Some((name, since)) = wording::unresponsive_responder(pod) {
        return format!("no response from {} for {}", text::sanitize(name), text::age_at(since, now));
    }
    pod.active_responder().map_or(String::new(), |active| {
        wording::responder_status(&ResponderView { message: "".into(), ..active.clone() }, now, usize::MAX)
    })
}

impl Reporter<Event> for Plain {
    fn event(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Started(started) => {
                let context =
                    started.context.as_deref().map_or(String::new(), |context| format!(", context {context}"));
                let pods = text::plural(started.pods.len(), "pod");
                let names = text::list(started.pods.iter().map(|name| &**name), MAX_NAMES);
                let scope = format!("{pods} in namespace {}{context}, ", started.namespace);
                let scope = text::sanitize(&scope);
                let (pace, mode) = (wording::pace(started), wording::mode(started.mode));
                self.line(at, "evict", &format!("{scope}{pace}: {names}; {mode}"));
            }
            Event::Pod(pod) => self.log_pod_change(at, pod),
            Event::Mode { message, .. } => self.line(at, "mode", &text::sanitize(message)),
            Event::Notice { level: Level::Info | Level::Caveat, message } => {
                self.line(at, "info", &self.flags.message(message));
            }
            Event::Notice { level: Level::Warning, message } => self.line(at, "warning", &self.flags.message(message)),
            Event::Result(result) => {
                let headline = super::summary::headline(result);
                self.line(at, "result", &format!("exit code {}: {headline}", result.exit_code));
            }
        }
    }

    fn tick(&mut self, now: Timestamp) {
        let Some(last) = self.last_line_at else { return };
        if now.duration_since(last) < WAIT_LOG_INTERVAL {
            return;
        }
        let is_waiting = |pod: &&PodEvent| !matches!(pod.state, PodState::Queued | PodState::Evicted | PodState::Stays);
        let Some(pod) = self.pods.values().find(is_waiting).cloned() else { return };
        let waited = text::age_at(pod.since, now);
        let detail = match &pod.blocked {
            Some(blocked) => wording::retry_status(blocked, now),
            None => active_responder_status(&pod, now),
        };
        let detail = if detail.is_empty() { String::new() } else { format!("; {detail}") };
        self.line(now, "wait", &format!("{waited} for {}{detail}", pod_message(&pod)));
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
