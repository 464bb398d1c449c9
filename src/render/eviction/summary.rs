//! The final eviction summary, written to stdout. Its verdict comes last, so that it stays on the screen.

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
use crate::core::model::suggestion::Purpose;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::render::Reporter;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::state_style::{BAD, GOOD, WARNING};
use crate::render::rollout::wording::signal_name;
use crate::render::term::sink::Sink;
use crate::render::term::style::{Line, TextStyle, wrap_lines};
use crate::render::term::text;

/// Collects events and prints only the result.
pub(crate) struct Summary {
    sink: Sink,
    colored: bool,
    flags: ConnectionFlags,
    columns: usize,
    is_wide: bool,
    context: Option<String>,
    started_at: Option<Timestamp>,
    /// What last blocked each pod.
    blockers: BTreeMap<PodUid, String>,
    /// The budget that protects only this pod, and so never allows its eviction.
    own_budgets: BTreeMap<PodUid, String>,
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
            columns: usize::MAX,
            is_wide: false,
            context: None,
            started_at: None,
            blockers: BTreeMap::new(),
            own_budgets: BTreeMap::new(),
            unresponsive: BTreeMap::new(),
        }
    }

    /// With `-o wide`, the mode and every pod are listed.
    pub(crate) fn shown_at(self, columns: usize, is_wide: bool) -> Self {
        Self { columns, is_wide, ..self }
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
        let verdict =
            Line::new().with(style, symbol).with(TextStyle::Plain, " ").with(TextStyle::Strong, headline(result));
        let mut lines = Vec::new();
        lines.extend(self.context.as_deref().map(|context| field("context", text::sanitize(context).into_owned())));
        if !result.nodes.is_empty() {
            lines.push(field("nodes", result.nodes.join(", ")));
        }
        lines.push(field("namespace", text::sanitize(&result.namespace).into_owned()));
        let took = self.started_at.map_or(String::new(), |started_at| format!(", in {}", text::age_at(started_at, at)));
        if self.is_wide && result.mode != Mode::Request {
            lines.push(field("mode", format!("{}{took}", wording::mode(result.mode))));
        }
        lines.extend(self.pod_lines(at, result));
        lines.extend(
            result.warnings.iter().take(MAX_PODS).map(|warning| field("warning", text::sanitize(warning).into_owned())),
        );
        lines.extend(self.next_commands(result));
        lines.extend([Line::new(), verdict]);
        wrap_lines(lines, self.columns, self.colored)
    }

    /// Counts the pods that went as planned, and lists the others. Those with the same fate share a line.
    fn pod_lines(&self, at: Timestamp, result: &EvictResult) -> Vec<Line> {
        let lists_all = self.is_wide || result.pods.len() == 1;
        let (mut listed, planned) = result.pods.iter().partition::<Vec<_>, _>(|pod| lists_all || !went_as_planned(pod));
        if listed.len() > MAX_PODS {
            listed.sort_by_key(|pod| (pod.responder_failure.is_none(), pod.outcome.is_evicted()));
        }

        let mut fates = Vec::<Fate>::new();
        for pod in listed {
            let fate = self.fate(at, pod);
            match fates
                .iter_mut()
                .find(|known| !lists_all && known.text == fate.text && known.responders == fate.responders)
            {
                Some(known) => known.names.extend(fate.names),
                None => fates.push(fate),
            }
        }

        let mut values = Vec::new();
        if !planned.is_empty() {
            values.push(Line::new().with(TextStyle::Good, GOOD).then(format!(" {} went as planned", planned.len())));
        }
        let more: usize = fates.iter().skip(MAX_PODS).map(|fate| fate.names.len()).sum();
        values.extend(fates.into_iter().take(MAX_PODS).flat_map(Fate::lines));
        values.extend((more > 0).then(|| format!("{} {more} more: -o json lists all", text::ELLIPSIS).into()));
        labeled("pods", values)
    }

    fn fate(&self, at: Timestamp, pod: &PodResult) -> Fate {
        let unresponsive = self.unresponsive.get(&pod.uid);
        let silence =
            unresponsive.map(|(name, since)| format!("no response from {name} for {}", text::age_at(*since, at)));
        let stays = matches!(pod.outcome, PodEvictionOutcome::NotEvicted { .. });
        let blocker = self.blockers.get(&pod.uid).cloned().or(silence).filter(|_| stays);

        let (symbol, style, state) = wording::pod_style(pod.outcome.state());
        let reasons = [pod.outcome.message(), blocker.unwrap_or_default().into()];
        let reasons = Hint::join(reasons.into_iter().filter(|reason| !reason.is_empty()), "; ");
        let separator = if reasons.is_empty() { "" } else { ": " };
        Fate {
            symbol: Line::new().with(style, symbol),
            names: vec![wording::pod_name(pod.namespace.as_deref(), &pod.name)],
            text: self.flags.line(hint![state, separator, reasons]),
            responders: pod.responders.iter().filter_map(responder_line).collect(),
        }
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
        match pod.blocked.as_ref().map(|blocked| &blocked.budgets[..]) {
            Some([only]) if only.expected == 1 && only.needed == 1 && only.healthy == 1 => {
                self.own_budgets.insert(pod.uid.clone(), only.name.clone())
            }
            Some(_) | None => self.own_budgets.remove(&pod.uid),
        };
        match wording::unresponsive_responder(pod) {
            Some((name, since)) => {
                self.unresponsive.insert(pod.uid.clone(), (text::sanitize(name).into_owned(), since))
            }
            None => self.unresponsive.remove(&pod.uid),
        };
    }

    /// Suggested commands for pods that were not evicted because of a responder, a surge or their own budget.
    fn next_commands(&self, result: &EvictResult) -> Vec<Line> {
        let not_evicted = result.pods.iter().filter(|pod| matches!(pod.outcome, PodEvictionOutcome::NotEvicted { .. }));
        let respond = |pod: &PodResult| {
            let (name, _) = self.unresponsive.get(&pod.uid)?;
            let respond = Suggestion::kapr("respond").in_namespace(pod.namespace.as_ref().unwrap_or(&result.namespace));
            Some(Hint::from(respond.with_flags(&format!(" --name {name} --exec COMMAND"))))
        };
        let mut next = Vec::from_iter(not_evicted.clone().filter_map(respond).collect::<BTreeSet<_>>());
        if !next.is_empty() {
            next.push("or evict without responders: --mode api".into());
        }
        if not_evicted.clone().any(|pod| pod.responder_failure.is_some()) {
            next.push("mend the hook, whose output is in the log of `respond`, and evict again".into());
        }
        next.extend(result.next.iter().cloned().map(next_step));

        let budgets =
            not_evicted.filter_map(|pod| self.own_budgets.get(&pod.uid)).map(String::as_str).collect::<BTreeSet<_>>();
        if !budgets.is_empty() {
            let names = text::list(budgets, MAX_PODS);
            let edit = format!("give PodDisruptionBudget {names} maxUnavailable: 1 and no minAvailable");
            next.push(format!("to accept the downtime, {edit}, and evict again").into());
        }
        labeled("next", next.into_iter().map(|hint| self.flags.hint_line(hint)).collect())
    }
}

/// What has become of some pods.
struct Fate {
    symbol: Line,
    names: Vec<String>,
    text: Line,
    responders: Vec<Line>,
}

impl Fate {
    fn lines(self) -> impl Iterator<Item = Line> {
        let names = text::list(self.names.iter().map(String::as_str), MAX_PODS);
        std::iter::once(self.symbol.then(format!(" {names}  ")).then(self.text)).chain(self.responders)
    }
}

fn next_step(command: Suggestion) -> Hint {
    if command.purpose == Purpose::WithoutSurge {
        return hint!["to evict without a surge, which may cause downtime: ", command];
    }
    if command.purpose == Purpose::Force {
        return hint!["to evict anyway: ", command];
    }
    command.into()
}

fn went_as_planned(pod: &PodResult) -> bool {
    let was_interrupted = pod.responders.iter().any(|responder| responder.state == ResponderState::Interrupted);
    pod.outcome == PodEvictionOutcome::Evicted && pod.responder_failure.is_none() && !was_interrupted
}

/// Only the first line has the label.
fn labeled(label: &'static str, values: Vec<Line>) -> Vec<Line> {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(values).map(|(label, value)| field(label, value)).collect()
}

fn field(label: &'static str, value: impl Into<Line>) -> Line {
    Line::new().with(TextStyle::Faint, text::pad(&format!("  {label}  "), LABEL_WIDTH)).then(value)
}

/// How a responder ended, if the eviction went on after it.
fn responder_line(responder: &ResponderView) -> Option<Line> {
    let result = match responder.state {
        ResponderState::Completed if responder.message.is_empty() => "completed",
        ResponderState::Completed => &responder.message,
        ResponderState::Interrupted => "interrupted before it completed",
        ResponderState::Inactive | ResponderState::Active | ResponderState::Canceled => return None,
    };
    Some(format!("  {}: {}", text::sanitize(&responder.name), text::sanitize(result)).into())
}

pub(super) fn headline(result: &EvictResult) -> String {
    let mut failures = result.responder_failures();
    let Some(first) = failures.next() else {
        let is_stranded = result.pods.iter().any(|pod| pod.is_stranded);
        return counts(result) + if is_stranded { ", but a replacement cannot be scheduled" } else { "" };
    };
    let more = match failures.count() {
        0 => String::new(),
        count => format!("; a responder also failed for {}", text::plural(count, "other pod")),
    };
    let conjunction = if result.outcome == Outcome::NotEvicted { ";" } else { ", but" };
    format!("{}{conjunction} {}{more}", counts(result), text::sanitize(&first.to_string()))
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
