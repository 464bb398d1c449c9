//! The final eviction summary, written to stdout.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;

use jiff::Timestamp;

use super::wording;
use crate::core::eviction::event::{Event, PodEvent};
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::{ResponderState, ResponderView};
use crate::core::eviction::outcome::{EvictResult, EvictStopReason, Outcome, PodEvictionOutcome, PodResult};
use crate::core::eviction::pod_state::PodState;
use crate::core::model::pod::PodUid;
use crate::core::model::suggestion::Suggestion;
use crate::render::Reporter;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::state_style::{BAD, GOOD, WARNING};
use crate::render::rollout::wording::signal_name;
use crate::render::term::sink::Sink;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

/// Collects events and prints only the result.
pub(crate) struct Summary {
    sink: Sink,
    colored: bool,
    flags: ConnectionFlags,
    context: Option<String>,
    started_at: Option<Timestamp>,
    /// What last blocked each pod.
    blockers: BTreeMap<PodUid, String>,
    /// The unresponsive responder that each pod waits for, and since when.
    unresponsive: BTreeMap<PodUid, (String, Timestamp)>,
}

/// Maximum number of pods listed.
const MAX_PODS: usize = 20;
/// Width of the label column, with its margins.
const LABEL_WIDTH: usize = 13;

impl Summary {
    pub(crate) const fn new(sink: Sink, colored: bool, flags: ConnectionFlags) -> Self {
        Self {
            sink,
            colored,
            flags,
            context: None,
            started_at: None,
            blockers: BTreeMap::new(),
            unresponsive: BTreeMap::new(),
        }
    }

    fn render(&self, at: Timestamp, result: &EvictResult) -> String {
        let (symbol, style) = match result.outcome {
            Outcome::Evicted
                if result.warnings.is_empty()
                    && result.exit_code == 0
                    && result.responder_failures().next().is_none() =>
            {
                (GOOD, TextStyle::Good)
            }
            Outcome::Evicted | Outcome::PartlyEvicted => (WARNING, TextStyle::Attention),
            Outcome::NotEvicted => (BAD, TextStyle::Bad),
        };
        let first =
            Line::new().with(style, symbol).with(TextStyle::Plain, " ").with(TextStyle::Strong, headline(result));
        let mut lines = vec![first, Line::new()];
        lines.extend(self.context.as_deref().map(|context| field("context", text::sanitize(context).into_owned())));
        if !result.nodes.is_empty() {
            lines.push(field("nodes", result.nodes.join(", ")));
        }
        lines.push(field("namespace", text::sanitize(&result.namespace).into_owned()));
        let took = self.started_at.map_or(String::new(), |started_at| format!(", in {}", text::age_at(started_at, at)));
        if result.mode != Mode::Request {
            lines.push(field("mode", format!("{}{took}", wording::mode(result.mode))));
        }
        let mut pods = result.pods.iter().collect::<Vec<_>>();
        if pods.len() > MAX_PODS {
            pods.sort_by_key(|pod| (pod.responder_failure.is_none(), pod.outcome.is_evicted()));
        }
        for (index, pod) in pods.into_iter().take(MAX_PODS).enumerate() {
            let responder_note = self
                .unresponsive
                .get(&pod.uid)
                .map(|(name, since)| format!("no response from {name} for {}", text::age_at(*since, at)));
            let blocker = self.blockers.get(&pod.uid).or(responder_note.as_ref());
            lines.push(pod_line(if index == 0 { "pods" } else { "" }, pod, blocker, &self.flags));
            lines.extend(pod.responders.iter().filter_map(responder_line));
        }
        if result.pods.len() > MAX_PODS {
            let more = result.pods.len() - MAX_PODS;
            lines.push(field("", format!("{} {more} more: -o json lists all", text::ELLIPSIS)));
        }
        lines.extend(
            result.warnings.iter().take(MAX_PODS).map(|warning| field("warning", text::sanitize(warning).into_owned())),
        );
        lines.extend(self.next_commands(result));
        lines.iter().map(|line| line.render(usize::MAX, self.colored) + "\n").collect()
    }

    /// Tracks what the pod waits for. A withdrawal does not clear it, because it explains why the pod was not evicted.
    fn track_blocker(&mut self, pod: &PodEvent) {
        if matches!(pod.state, PodState::Withdrawing | PodState::Stays) {
            return;
        }
        match &pod.blocked {
            Some(blocked) => self.blockers.insert(pod.uid.clone(), wording::blocker(blocked)),
            None => self.blockers.remove(&pod.uid),
        };
        match wording::unresponsive_responder(pod) {
            Some((name, since)) => {
                self.unresponsive.insert(pod.uid.clone(), (text::sanitize(name).into_owned(), since))
            }
            None => self.unresponsive.remove(&pod.uid),
        };
    }

    /// Suggested commands for pods that were not evicted because a responder was unresponsive, or a surge was required.
    fn next_commands(&self, result: &EvictResult) -> Vec<Line> {
        let not_evicted = result.pods.iter().filter(|pod| matches!(pod.outcome, PodEvictionOutcome::NotEvicted { .. }));
        let respond = |pod: &PodResult| {
            let (name, _) = self.unresponsive.get(&pod.uid)?;
            let respond = Suggestion::kapr("respond").in_namespace(pod.namespace.as_ref().unwrap_or(&result.namespace));
            Some(self.flags.show(respond.with_flags(&format!(" --name {name} --exec COMMAND"))))
        };
        let mut next = Vec::from_iter(not_evicted.filter_map(respond).collect::<BTreeSet<_>>());
        if !next.is_empty() {
            next.push("or evict without responders: --mode api".to_owned());
        }
        next.extend(result.next.iter().map(|command| self.flags.show(command.clone())));
        let label = |index| if index == 0 { "next" } else { "" };
        next.iter().enumerate().map(|(index, text)| field(label(index), text::sanitize(text).into_owned())).collect()
    }
}

fn field(label: &'static str, value: String) -> Line {
    Line::new().with(TextStyle::Faint, text::pad(&format!("  {label}  "), LABEL_WIDTH)).with(TextStyle::Plain, value)
}

fn pod_line(label: &'static str, pod: &PodResult, blocker: Option<&String>, flags: &ConnectionFlags) -> Line {
    let (symbol, style, state) = wording::pod_style(pod.outcome.state());
    let message = flags.message(pod.outcome.message());
    let blocker = blocker.filter(|_| matches!(pod.outcome, PodEvictionOutcome::NotEvicted { .. })).map(String::as_str);
    let tail = [&*message, blocker.unwrap_or_default()].into_iter().filter(|part| !part.is_empty());
    let tail = tail.collect::<Vec<_>>().join("; ");
    let tail = if tail.is_empty() { tail } else { format!(": {tail}") };
    field(label, String::new())
        .with(style, symbol)
        .with(TextStyle::Plain, format!(" {}  {state}{tail}", wording::pod_name(pod.namespace.as_deref(), &pod.name)))
}

/// How a responder ended, if the eviction went on after it.
fn responder_line(responder: &ResponderView) -> Option<Line> {
    let result = match responder.state {
        ResponderState::Completed if responder.message.is_empty() => "completed",
        ResponderState::Completed => &responder.message,
        ResponderState::Interrupted => "interrupted before it completed",
        ResponderState::Inactive | ResponderState::Active | ResponderState::Canceled => return None,
    };
    Some(field("", format!("  {}: {}", text::sanitize(&responder.name), text::sanitize(result))))
}

pub(super) fn headline(result: &EvictResult) -> String {
    let mut failures = result.responder_failures();
    let Some(first) = failures.next() else { return counts(result) };
    let more = match failures.count() {
        0 => String::new(),
        count => format!("; a responder also failed for {}", text::plural(count, "other pod")),
    };
    format!("{}, but {}{more}", counts(result), text::sanitize(&first.to_string()))
}

/// How many pods were evicted, and why the command stopped early. A terminating pod counts as evicted.
fn counts(result: &EvictResult) -> String {
    let total = result.pods.len();
    let terminating = result.pods.iter().filter(|pod| pod.outcome.is_terminating()).count();
    let evicted = terminating + result.pods.iter().filter(|pod| pod.outcome.is_evicted()).count();
    let mut out = match evicted {
        _ if evicted == total => format!("{} evicted", text::plural(total, "pod")),
        0 => "no pod was evicted".to_owned(),
        _ => format!("{evicted} of {} evicted", text::plural(total, "pod")),
    };
    if terminating > 0 {
        let _ = write!(out, ", {terminating} still terminating");
    }
    let stop_effect = match terminating {
        0 => "withdrawn",
        _ if evicted == total => "stopped waiting",
        _ => "the rest withdrawn",
    };
    match &result.stopped {
        Some(EvictStopReason::OffTarget { message }) => format!("{out}, but {}", text::sanitize(message)),
        _ if result.outcome == Outcome::Evicted => out,
        Some(EvictStopReason::Interrupted { signal }) => format!("{out}: {stop_effect} after {}", signal_name(*signal)),
        Some(EvictStopReason::TimedOut) => format!("{out}: {stop_effect} after --timeout"),
        Some(EvictStopReason::Refused { message }) => format!("{out}: {}", text::sanitize(message)),
        None => out,
    }
}

impl Reporter<Event> for Summary {
    fn event(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Started(started) => {
                self.context.clone_from(&started.context);
                self.started_at = Some(at);
            }
            Event::Result(result) => {
                let summary = self.render(at, result);
                self.sink.write(&summary);
            }
            Event::Pod(pod) => self.track_blocker(pod),
            Event::Mode { .. } | Event::Notice { .. } => {}
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
