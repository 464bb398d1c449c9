//! The live eviction view: a tree of pods and their responders.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::wording;
use crate::core::eviction::event::{Event, PodEvent, Started};
use crate::core::eviction::objects::{ResponderState, ResponderView};
use crate::core::eviction::order::EVICTOR;
use crate::core::eviction::pod_state::PodState;
use crate::core::model::pod::PodUid;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::layout::wrap_with_symbol;
use crate::render::term::live::LiveView;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// The flags that suggested commands repeat.
    flags: ConnectionFlags,
    started: Option<(Timestamp, Started)>,
    /// Each pod name's position in the eviction order.
    positions: BTreeMap<Box<str>, usize>,
    /// Keyed by position, so that they are in eviction order.
    pods: BTreeMap<(usize, PodUid), PodEvent>,
    /// The message of the last mode change.
    mode_message: Option<String>,
    /// The last notice, shown in the footer.
    notice: Option<Line>,
}

/// Maximum width of a responder name.
const MAX_RESPONDER_WIDTH: usize = 40;
/// Width of a responder line without its name and status.
const RESPONDER_LINE_OVERHEAD: usize = 23;

impl Tree {
    pub(crate) fn new(flags: ConnectionFlags) -> Self {
        Self { flags, ..Self::default() }
    }

    fn header_lines(&self, started_at: Timestamp, started: &Started, now: Timestamp) -> Vec<Line> {
        let pods = text::plural(started.pods.len(), "pod");
        let mut line = Line::new().with(TextStyle::Strong, format!("evict {pods}"));
        line.add(TextStyle::Plain, format!("  namespace {}", text::sanitize(&started.namespace)));
        if let Some(context) = &started.context {
            line.add(TextStyle::Plain, format!("  context {}", text::sanitize(context)));
        }
        line.add(TextStyle::Faint, format!("  {}", text::age_at(started_at, now)));
        let mode = self.mode_message.clone().unwrap_or_else(|| wording::mode(started.mode).to_owned());
        let pace = wording::pace(started);
        vec![line, Line::new().with(TextStyle::Faint, format!("{mode}; {pace}"))]
    }

    /// The lines for a pod and, while it is being evicted, its responders.
    fn pod_lines(pod: &PodEvent, now: Timestamp, name_width: usize, columns: usize, is_last: bool) -> Vec<Line> {
        let (symbol, style, label) = wording::pod_style(pod.state);
        let name = text::pad(&wording::pod_name(pod.namespace.as_deref(), &pod.name), name_width);
        let (branch, trunk) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
        let mut line = Line::new().with(TextStyle::Faint, branch).with(style, symbol);
        line.add(TextStyle::Plain, format!(" {name}  {label:<11} {:>5}", text::age_at(pod.since, now)));
        let detail = match &pod.blocked {
            // The retry time goes first: long lines are truncated, and the summary repeats the reason.
            Some(blocked) => format!("{}: {}", wording::next_try(blocked, now), wording::short_blocker(blocked)),
            None if matches!(pod.state, PodState::Responding | PodState::Replacing) => String::new(),
            None => wording::detail(pod),
        };
        if !detail.is_empty() {
            line.add(TextStyle::Plain, format!("  {detail}"));
        }
        let mut lines = vec![line];
        if pod.state == PodState::Replacing {
            lines.extend(
                obstacle_lines(pod).iter().map(|part| Line::new().with(TextStyle::Faint, format!("{trunk}  {part}"))),
            );
        }
        if shows_responders(pod) {
            let next_index = pod.responders.iter().position(|responder| responder.state == ResponderState::Inactive);
            let widest = pod.responders.iter().map(|responder| text::width(&display_name(responder))).max();
            let responder_width = widest.unwrap_or(0).min(MAX_RESPONDER_WIDTH);
            let status_width = columns.saturating_sub(responder_width + RESPONDER_LINE_OVERHEAD);
            for (index, responder) in pod.responders.iter().enumerate() {
                let (symbol, style, label) = wording::responder_style(responder.state, next_index == Some(index));
                let branch = if index + 1 == pod.responders.len() { "└─ " } else { "├─ " };
                let full_name = display_name(responder);
                let name = text::pad(&text::truncate_middle(&full_name, responder_width), responder_width);
                let line = Line::new().with(TextStyle::Faint, format!("{trunk}{branch}")).with(style, symbol);
                let status = wording::responder_status(responder, now, status_width);
                lines.push(line.with(TextStyle::Plain, format!(" {name}  {label:<11}  {status}")));
            }
        }
        lines
    }
}

/// A responder's display name. The evictor's long, constant name is shortened.
fn display_name(responder: &ResponderView) -> Cow<'_, str> {
    if &*responder.name == EVICTOR { Cow::Borrowed("evictor") } else { text::sanitize(&responder.name) }
}

/// Whether to list the pod's responders. The evictor alone adds nothing to the pod's line.
fn shows_responders(pod: &PodEvent) -> bool {
    pod.responders.len() > 1
        && !matches!(pod.state, PodState::Queued | PodState::Replacing | PodState::Evicted | PodState::Stays)
}

/// The number of lines for a pod.
fn line_count(pod: &PodEvent) -> usize {
    if pod.state == PodState::Replacing {
        return 1 + obstacle_lines(pod).len();
    }
    1 + if shows_responders(pod) { pod.responders.len() } else { 0 }
}

/// What a replacement waits for. Each of the scheduler's reasons has a line.
fn obstacle_lines(pod: &PodEvent) -> Vec<String> {
    const MAX_LINES: usize = 5;
    let detail = wording::detail(pod);
    let sentence = detail.split(". ").next().unwrap_or_default();
    let parts = sentence.split_inclusive("available: ").flat_map(|part| part.split_inclusive(", "));
    parts.take(MAX_LINES).map(|part| part.trim_end().to_owned()).collect()
}

/// Indexes of the most important pods that fit. They keep their original order so that rows do not jump.
fn visible_pods(pods: &[&PodEvent], max_lines: usize) -> BTreeSet<usize> {
    let mut by_rank = (0..pods.len()).collect::<Vec<_>>();
    by_rank.sort_by_key(|index| rank(pods[*index].state));
    let mut used = 0;
    let fits = |index: &usize| {
        used += line_count(pods[*index]);
        used <= max_lines
    };
    by_rank.into_iter().take_while(fits).collect()
}

/// Display priority when not all pods fit. Rank 0 is the most important.
const fn rank(state: PodState) -> u8 {
    match state {
        PodState::Blocked | PodState::Stays => 0,
        PodState::Responding | PodState::Withdrawing => 1,
        PodState::Replacing | PodState::Requested | PodState::Evicting | PodState::Terminating => 2,
        PodState::Queued => 3,
        PodState::Evicted => 4,
    }
}

impl LiveView for Tree {
    type Event = Event;

    fn apply(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Started(started) => {
                self.positions = started.pods.iter().cloned().zip(0..).collect();
                self.started = Some((at, started.clone()));
            }
            Event::Pod(pod) => {
                let position = self.positions.get(&pod.name).copied().unwrap_or(usize::MAX);
                self.pods.insert((position, pod.uid.clone()), pod.as_ref().clone());
            }
            Event::Mode { message, .. } => self.mode_message = Some(self.flags.message(message)),
            Event::Notice { message, .. } => self.notice = Some(self.flags.line(message)),
            Event::Result(_) => {}
        }
    }

    fn lines(&self, columns: usize, height: usize, now: Timestamp, colored: bool) -> Vec<String> {
        let Some((started_at, started)) = &self.started else { return Vec::new() };
        let mut lines = self.header_lines(*started_at, started, now);
        let mut footer = Vec::new();
        if let Some(notice) = &self.notice {
            footer.extend(notice_lines(notice.clone(), columns, height / 4 + 1));
        }
        footer.push(Line::new().with(TextStyle::Faint, "Ctrl-C withdraws the eviction"));
        let pods = self.pods.values().collect::<Vec<_>>();
        let name_width = pods
            .iter()
            .map(|pod| text::width(&wording::pod_name(pod.namespace.as_deref(), &pod.name)))
            .max()
            .unwrap_or(0);
        // One line is reserved for the summary of hidden pods.
        let max_lines = height.saturating_sub(lines.len() + footer.len() + 1);
        let visible = visible_pods(&pods, max_lines);
        for index in &visible {
            let is_last = index + 1 == pods.len() && visible.len() == pods.len();
            lines.extend(Self::pod_lines(pods[*index], now, name_width, columns, is_last));
        }
        let hidden = (0..pods.len()).filter(|index| !visible.contains(index)).map(|index| pods[index].state);
        let hidden = hidden.collect::<Vec<_>>();
        if !hidden.is_empty() {
            let summary = format!("└─ and {}: {}", text::plural(hidden.len(), "pod"), state_counts(&hidden));
            lines.push(Line::new().with(TextStyle::Faint, summary));
        }
        lines.extend(footer);
        lines.truncate(height);
        lines.iter().map(|line| line.render(columns, colored)).collect()
    }

    fn ends_with(event: &Event) -> bool {
        matches!(event, Event::Result(_))
    }
}

/// `2 Queued, 7 Evicted`.
fn state_counts(states: &[PodState]) -> String {
    let mut counts = BTreeMap::<PodState, usize>::new();
    for state in states {
        *counts.entry(*state).or_default() += 1;
    }
    let parts = counts.iter().map(|(state, count)| format!("{count} {}", wording::pod_style(*state).2));
    parts.collect::<Vec<_>>().join(", ")
}

/// A live view cannot let the terminal wrap a line, so a command at the end continues its lines as a shell does.
pub(super) fn notice_lines(mut notice: Line, columns: usize, max_lines: usize) -> Vec<Line> {
    const CONTINUATION: &str = " \\";

    let command = notice.take_last_command();
    let mut lines = wrap_with_symbol("⚠", TextStyle::Attention, notice.to_plain().trim_end(), columns, max_lines);
    if command.is_empty() {
        return lines;
    }

    let parts = text::wrap(&command, columns.saturating_sub(2 + CONTINUATION.len()), max_lines);
    let is_whole = parts.join(" ") == command;
    let shown = if is_whole {
        parts.join(&format!("{CONTINUATION}\n"))
    } else {
        "the command that the result shows".to_owned()
    };
    lines.extend(shown.lines().map(|part| Line::new().with(TextStyle::Plain, format!("  {part}"))));
    lines
}
