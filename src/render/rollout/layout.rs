//! The layout of the live view, which never wraps or exceeds the terminal height.
//!
//! The order is fixed: progress, header, steps, rollback, analysis, pod tree, current wait, notices, Ctrl-C hint.
//! Columns never shrink and rows keep their order, so that pods are easy to track.

use std::fmt::Write as _;

use jiff::Timestamp;

use super::state_style::{self, DisplayPriority, STATE_ORDER, StateCounts, StateStyle};
use super::view_model::{Row, RunHeader, RunViewModel, StepPhase, StepRow};
use crate::core::base::level::Level;
use crate::core::record::run::pod_state::PodState;
use crate::render::rollout::waits;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

/// The level of detail. It depends only on the height, so sections do not flicker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DetailLevel {
    Full,
    /// No blank lines, one line of changes.
    Compact,
    /// No step bar, run details, analysis, column headers or Ctrl-C hint.
    Tiny,
}

impl DetailLevel {
    fn of(height: usize) -> Self {
        match height {
            0..=11 => Self::Tiny,
            12..=19 => Self::Compact,
            _ => Self::Full,
        }
    }
}

/// The widths of the pod table's variable columns.
#[derive(Clone, Copy, Debug)]
struct ColumnWidths {
    name: usize,
    /// `None` if it would leave no space for the message.
    node: Option<usize>,
}

/// The width of the branch and the state symbol: `├─ ✔ `.
const TREE_WIDTH: usize = 5;
/// The width of an age such as `7h59m`.
const AGE_WIDTH: usize = 5;
/// The space between two columns.
const GAP: usize = 2;
/// The width of the `NODE` header. The name column has the same minimum.
const MIN_COLUMN_WIDTH: usize = 4;
/// The minimum useful message width.
const MIN_MESSAGE_WIDTH: usize = 12;
const MAX_NODE_WIDTH: usize = 30;
/// From this width, the wait message gets one line instead of two.
const ONE_LINE_WAIT_WIDTH: usize = 120;

impl RunViewModel {
    /// At most `height` lines of at most `width` columns, as they are at `now`.
    pub(crate) fn lines(&self, width: usize, height: usize, now: Timestamp, colored: bool) -> Vec<String> {
        let detail = DetailLevel::of(height);
        let Some(header) = &self.header else {
            let lines = self.lines_before_start(width, detail, now);
            return lines.iter().take(height).map(|line| line.render(width, colored)).collect();
        };
        let mut lines = vec![self.progress_line(now)];
        lines.extend(header_lines(header, detail, now));
        if detail != DetailLevel::Tiny {
            lines.push(self.step_bar(width));
        }
        lines.extend(self.rollback_lines(width, detail));
        if detail != DetailLevel::Tiny {
            lines.extend(self.analysis_lines(now));
        }
        let footer = self.footer_lines(width, detail, now);
        let free_lines = height.saturating_sub(lines.len() + footer.len());
        lines.extend(self.tree(width, free_lines, detail, now));
        lines.extend(footer);
        lines.truncate(height);
        lines.iter().map(|line| line.render(width, colored)).collect()
    }

    /// The lines before the run starts: the wait for the lease and any notices.
    fn lines_before_start(&self, width: usize, detail: DetailLevel, now: Timestamp) -> Vec<Line> {
        let countdown = self.waiting.as_ref().and_then(|waiting| waits::countdown(waiting, now));
        let mut lines = countdown.map_or_else(Vec::new, |message| {
            wrap_with_symbol(state_style::CLOCK, TextStyle::Attention, &message, width, 2)
        });
        lines.extend(self.notice_lines(width, detail));
        if !lines.is_empty() && detail != DetailLevel::Tiny {
            lines.push(Line::new().with(TextStyle::Faint, "Ctrl-C stops waiting; no pod was changed"));
        }
        lines
    }

    /// `✔ 10% 2/2 · ◌ 25% 1/3 · 50% · 100%`. Finished steps are elided to keep the current one visible.
    fn step_bar(&self, width: usize) -> Line {
        let steps = self.shown_steps().map(|row| self.step_label(row)).collect::<Vec<_>>();
        let current = self.current_step().map_or(0, |(step, _)| self.shown.number(step).saturating_sub(1));
        let separator = " · ";
        let total_width =
            |steps: &[Line]| steps.iter().map(|step| step.width() + text::width(separator)).sum::<usize>();
        let mut first = 0;
        // The leading ellipsis and its separator take 4 columns.
        while first < current && total_width(&steps[first..]) + 4 > width {
            first += 1;
        }
        let mut line = Line::new();
        if first > 0 {
            line.add(TextStyle::Faint, format!("{}{separator}", text::ELLIPSIS));
        }
        for (i, step) in steps.into_iter().skip(first).enumerate() {
            line.add(TextStyle::Faint, if i == 0 { "" } else { separator });
            line.append(step);
        }
        line
    }

    fn step_label(&self, row: &StepRow) -> Line {
        let (symbol, style) = match row.phase {
            StepPhase::NotStarted => return Line::new().with(TextStyle::Faint, row.share.to_string()),
            StepPhase::InProgress => (state_style::IN_FLIGHT, TextStyle::InFlight),
            StepPhase::AtTarget => (state_style::CLOCK, TextStyle::Attention),
            StepPhase::Passed => (state_style::GOOD, TextStyle::Good),
            StepPhase::Failed => (state_style::BAD, TextStyle::Bad),
        };
        let count = row.desired.map_or(String::new(), |desired| format!(" {}/{desired}", self.done_count(row)));
        let has_one_pod = self.shown.count() == 1 && row.desired == Some(1);
        let label = if has_one_pod { " pods".to_owned() } else { format!(" {}", row.share) };
        Line::new().with(style, symbol).with(TextStyle::Strong, label).with(TextStyle::Plain, count)
    }

    fn rollback_lines(&self, width: usize, detail: DetailLevel) -> Vec<Line> {
        let Some(rollback) = &self.rollback else {
            return Vec::new();
        };
        let message = format!("rolling back {}: {}", text::plural(rollback.pods, "pod"), rollback.cause);
        let max_lines = if detail == DetailLevel::Full { 2 } else { 1 };
        wrap_with_symbol(state_style::BAD, TextStyle::Bad, &message, width, max_lines)
    }

    /// The pods that fit, and a summary line for the rest.
    fn tree(&self, width: usize, max_lines: usize, detail: DetailLevel, now: Timestamp) -> Vec<Line> {
        let columns = self.column_widths(width);
        let mut lines = Vec::new();
        if detail != DetailLevel::Tiny && max_lines > 2 {
            lines.push(column_headers(columns));
        }
        let max_lines = max_lines - lines.len();
        // The summary line covers hidden pods and pods that have not started.
        let has_summary_line = self.rows.len() > max_lines || self.not_started > 0;
        let (visible, hidden) = self.shown_rows(max_lines.saturating_sub(usize::from(has_summary_line)));
        let last = visible.len().saturating_sub(1);
        for (i, row) in visible.into_iter().enumerate() {
            let branch = if i == last && !has_summary_line { "└─ " } else { "├─ " };
            lines.push(pod_line(row, branch, columns, now));
        }
        if has_summary_line && max_lines > 0 {
            lines.push(Line::new().with(TextStyle::Faint, "└─ ").with(TextStyle::Plain, self.hidden_summary(hidden)));
        }
        lines
    }

    /// `… 37 more ok, 450 not started`.
    fn hidden_summary(&self, hidden: StateCounts) -> String {
        let is_ok = |state: &PodState| StateStyle::of(*state, false).priority == DisplayPriority::Ok;
        let ok: usize = STATE_ORDER.into_iter().filter(is_ok).map(|state| hidden.get(state)).sum();
        let total: usize = STATE_ORDER.into_iter().map(|state| hidden.get(state)).sum();
        let mut parts = Vec::new();
        if total > 0 && ok == total {
            parts.push(format!("{} {total} more ok", text::ELLIPSIS));
        } else if total > 0 {
            parts.push(format!("{} {total} more: {}", text::ELLIPSIS, hidden.summary_for(self.rollback.is_some())));
        }
        if self.not_started > 0 {
            parts.push(format!("{} not started", self.not_started));
        }
        parts.join(", ")
    }

    fn column_widths(&self, width: usize) -> ColumnWidths {
        let name = self.name_width.max(MIN_COLUMN_WIDTH).min(width * 2 / 5);
        let node = self.node_width.clamp(MIN_COLUMN_WIDTH, MAX_NODE_WIDTH);
        let width_without_node =
            TREE_WIDTH + name + GAP + state_style::STATE_LABEL_WIDTH + GAP + AGE_WIDTH + GAP + MIN_MESSAGE_WIDTH;
        let shows_node = self.node_width > 0 && width_without_node + node + GAP <= width;
        ColumnWidths { name, node: shows_node.then_some(node) }
    }

    fn notice_lines(&self, width: usize, detail: DetailLevel) -> Vec<Line> {
        let max_notices = if detail == DetailLevel::Full { 3 } else { 1 };
        let mut lines = Vec::new();
        for (i, notice) in self.notices.iter().enumerate().skip(self.notices.len().saturating_sub(max_notices)) {
            let (symbol, style) = match notice.level {
                Level::Info | Level::Caveat => ("·", TextStyle::Faint),
                Level::Warning => (state_style::WARNING, TextStyle::Attention),
            };
            let times = if notice.times > 1 { format!(" ({} times)", notice.times) } else { String::new() };
            let is_newest = i + 1 == self.notices.len();
            let max_lines = if is_newest && detail == DetailLevel::Full { 3 } else { 1 };
            lines.extend(wrap_with_symbol(
                symbol,
                style,
                &format!("{}{times}", notice.message.to_plain()),
                width,
                max_lines,
            ));
        }
        lines
    }

    fn footer_lines(&self, width: usize, detail: DetailLevel, now: Timestamp) -> Vec<Line> {
        let mut lines = Vec::new();
        if detail == DetailLevel::Full {
            lines.push(Line::new());
        }
        let max_lines = if detail == DetailLevel::Full && width < ONE_LINE_WAIT_WIDTH { 2 } else { 1 };
        let wait_start = lines.len();
        if let Some(countdown) = self.waiting.as_ref().and_then(|waiting| waits::countdown(waiting, now)) {
            lines.extend(wrap_with_symbol(state_style::CLOCK, TextStyle::Attention, &countdown, width, max_lines));
        } else if let Some(waiting) = &self.waiting {
            let message = waits::live_wait(waiting, now);
            lines.extend(wrap_with_symbol(state_style::CLOCK, TextStyle::Attention, &message, width, max_lines));
            // Show the end condition once half of the timeout has elapsed.
            if waits::is_late(waiting, now) {
                let condition = format!("  {}", waits::waiting_until(waiting));
                lines.push(Line::new().with(TextStyle::Plain, condition));
            }
        } else {
            lines
                .push(Line::new().with(TextStyle::InFlight, state_style::IN_FLIGHT).with(TextStyle::Plain, " working"));
        }
        // Every wait takes the same height (its message and its end condition), so that the lines below do not move.
        lines.resize(wait_start + max_lines + 1, Line::new());
        lines.extend(self.notice_lines(width, detail));
        if detail != DetailLevel::Tiny {
            let hint = if self.watching {
                "Ctrl-C stops watching; the run continues"
            } else {
                "Ctrl-C stops safely; the run can be resumed"
            };
            lines.push(Line::new().with(TextStyle::Faint, hint));
        }
        lines
    }
}

fn header_lines(header: &RunHeader, detail: DetailLevel, now: Timestamp) -> Vec<Line> {
    let mut title = Line::new().with(TextStyle::Strong, header.workload.clone());
    title.add(TextStyle::Faint, "  namespace ");
    title.add(TextStyle::Plain, header.namespace.clone());
    if let Some(context) = &header.context {
        title.add(TextStyle::Faint, "  context ");
        title.add(TextStyle::Plain, context.clone());
    }
    if detail == DetailLevel::Tiny {
        return vec![title];
    }
    let mut run = format!("{}, {}, by {}", header.run, text::age_at(header.at, now), header.operator);
    if header.resumed {
        run.push_str(", resumed");
    }
    if let Some(superseded) = header.supersedes {
        let _ = write!(run, ", supersedes run {superseded}");
    }
    let mut lines = vec![title, Line::new().with(TextStyle::Plain, run)];
    let max_lines = if detail == DetailLevel::Full { 3 } else { 1 };
    let visible = if header.changes.len() > max_lines { max_lines - 1 } else { max_lines };
    lines.extend(header.changes.iter().take(visible).map(|change| Line::new().with(TextStyle::Plain, change.clone())));
    if header.changes.len() > visible {
        let omitted = text::plural(header.changes.len() - visible, "more container");
        lines.push(Line::new().with(TextStyle::Faint, format!("{} {omitted}", text::ELLIPSIS)));
    }
    if detail == DetailLevel::Full {
        lines.push(Line::new());
    }
    lines
}

fn column_headers(columns: ColumnWidths) -> Line {
    let mut headers = format!("{:TREE_WIDTH$}{:width$}  ", "", "POD", width = columns.name);
    if let Some(node) = columns.node {
        let _ = write!(headers, "{:node$}  ", "NODE");
    }
    let state_width = state_style::STATE_LABEL_WIDTH;
    let _ = write!(headers, "{:state_width$}  {:AGE_WIDTH$}  MESSAGE", "STATE", "SINCE");
    Line::new().with(TextStyle::Faint, headers)
}

fn pod_line(row: &Row, branch: &'static str, columns: ColumnWidths, now: Timestamp) -> Line {
    let style = StateStyle::of(row.state, row.restoring);
    let label_style = match style.priority {
        DisplayPriority::Failing => TextStyle::Bad,
        DisplayPriority::Queued | DisplayPriority::Gone => TextStyle::Faint,
        DisplayPriority::Waiting | DisplayPriority::InFlight | DisplayPriority::Excluded | DisplayPriority::Ok => {
            TextStyle::Plain
        }
    };
    let mut line =
        Line::new().with(TextStyle::Faint, branch).with(style.text_style, style.symbol).with(TextStyle::Plain, " ");
    line.add(TextStyle::Plain, text::pad(&text::truncate_middle(&row.name, columns.name), columns.name + GAP));
    if let Some(node) = columns.node {
        line.add(TextStyle::Faint, text::pad(&text::truncate_middle(&row.node, node), node + GAP));
    }
    line.add(label_style, text::pad(style.label, state_style::STATE_LABEL_WIDTH + GAP));
    line.add(TextStyle::Faint, text::pad(&text::age_at(row.since, now), AGE_WIDTH + GAP));
    line.add(TextStyle::Plain, if row.message.is_empty() { row.measurement_text.clone() } else { row.message.clone() });
    line
}

/// A symbol and a message, wrapped and truncated to at most `max_lines` lines.
pub(crate) fn wrap_with_symbol(
    symbol: &'static str,
    style: TextStyle,
    message: &str,
    width: usize,
    max_lines: usize,
) -> Vec<Line> {
    let wrapped = text::wrap(message, width.saturating_sub(2), max_lines).into_iter();
    let lines = wrapped.enumerate().map(|(i, part)| {
        let (symbol, style) = if i == 0 { (symbol, style) } else { (" ", TextStyle::Plain) };
        Line::new().with(style, symbol).with(TextStyle::Plain, format!(" {part}"))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use rstest::rstest;

    use super::*;
    use crate::core::rollout::event::{Event, ResumedStep};
    use crate::render::event_fixtures::{self, EventScript};
    use crate::render::rollout::view_model::Position;

    /// The view model `seconds` after the start, and that time.
    fn view_at(script: &EventScript, seconds: i64) -> (RunViewModel, Timestamp) {
        let now = script.events[0].0 + SignedDuration::from_secs(seconds);
        let mut view = RunViewModel::default();
        for (at, event) in script.events.iter().filter(|(at, _)| *at <= now) {
            view.apply(*at, event);
        }
        (view, now)
    }

    #[rstest]
    #[case("healthy", &event_fixtures::healthy(), 0, 80, 24)]
    #[case("healthy", &event_fixtures::healthy(), 1, 80, 24)]
    #[case("healthy", &event_fixtures::healthy(), 40, 80, 24)]
    #[case("healthy", &event_fixtures::healthy(), 80, 140, 40)]
    #[case("healthy", &event_fixtures::healthy(), 220, 80, 24)]
    #[case("healthy", &event_fixtures::healthy(), 220, 140, 40)]
    #[case("deferred", &event_fixtures::deferred(), 100, 80, 24)]
    #[case("deferred", &event_fixtures::deferred(), 100, 140, 40)]
    #[case("deferred", &event_fixtures::deferred(), 100, 60, 15)]
    #[case("deferred", &event_fixtures::deferred(), 100, 40, 8)]
    #[case("rolled_back", &event_fixtures::rolled_back(), 146, 80, 24)]
    #[case("rolled_back", &event_fixtures::rolled_back(), 146, 140, 40)]
    #[case("many", &event_fixtures::large_run_in_progress(500), 90, 80, 24)]
    #[case("many", &event_fixtures::large_run_in_progress(500), 90, 140, 40)]
    #[case("many", &event_fixtures::large_run_in_progress(10_000), 300, 80, 24)]
    fn the_layout_matches_its_snapshot(
        #[case] name: &str,
        #[case] script: &EventScript,
        #[case] seconds: i64,
        #[case] width: usize,
        #[case] height: usize,
    ) {
        let (view, now) = view_at(script, seconds);
        // Like the live view, leave one column and one row free.
        let lines = view.lines(width - 1, height - 1, now, false).join("\n");
        insta::assert_snapshot!(format!("live_view_{name}_{seconds}s_{width}x{height}"), lines);
    }

    #[test]
    fn lines_always_fit_the_terminal() {
        for script in [
            event_fixtures::healthy(),
            event_fixtures::deferred(),
            event_fixtures::rolled_back(),
            event_fixtures::large_run_in_progress(500),
        ] {
            for seconds in [0, 1, 12, 80, 145, 200] {
                let (view, now) = view_at(&script, seconds);
                for (width, height) in [(1, 1), (7, 3), (20, 5), (40, 12), (79, 23), (79, 6), (200, 60)] {
                    let lines = view.lines(width, height, now, false);
                    assert!(lines.len() <= height, "{} lines in {width}x{height}", lines.len());
                    for line in &lines {
                        assert!(text::width(line) <= width, "{line:?} in {width}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_resumed_run_shows_its_earlier_steps() {
        let mut script = EventScript::begin(5, "10%,25%,50%,100%");
        let Event::Started(started) = &mut script.events[0].1 else { panic!("the first event must be Started") };
        started.resumed_steps = vec![ResumedStep { pods: 1, passed: true }, ResumedStep { pods: 2, passed: false }];
        let (view, now) = view_at(&script, 0);
        let lines = view.lines(79, 23, now, false).join("\n");
        assert!(lines.contains("✔ 10% 1/1 · ◷ 25% 2/2 · 50% · 100%"), "{lines}");
        assert!(lines.contains("3 not started"), "{lines}");
    }

    #[test]
    fn a_finished_pod_moves_no_other_row() {
        let mut script = EventScript::begin(500, "100%");
        for pod in script.step(0).take(32) {
            script.pod(pod, PodState::Pending, "");
        }
        let before = view_at(&script, 0).0;
        script.pod(3, PodState::Ready, "");
        script.pod(32, PodState::Pending, "");
        let (after, now) = view_at(&script, 0);
        let lines = |view: &RunViewModel| view.lines(79, 23, now, false);
        let name = |pod: usize| EventScript::name(pod).to_string();
        let (before, after) = (lines(&before), lines(&after));
        let changed = before.iter().zip(&after).filter(|(old, new)| old != new).collect::<Vec<_>>();
        let changed_pod_rows = changed.iter().filter(|(old, _)| old.contains("payments-7d")).collect::<Vec<_>>();
        assert_eq!(changed_pod_rows.len(), 1, "{changed:?}");
        let (old_row, new_row) = changed_pod_rows[0];
        assert!(old_row.contains(&name(3)) && new_row.contains(&name(32)), "{changed:?}");
    }

    #[test]
    fn a_run_of_a_sequence_shows_its_position() {
        let script = event_fixtures::healthy();
        let mut view = RunViewModel::default();
        view.position = Some(Position { number: 1, count: 2, has_namesake: false });
        let now = script.events[0].0 + SignedDuration::from_secs(40);
        for (at, event) in script.events.iter().filter(|(at, _)| *at <= now) {
            view.apply(*at, event);
        }
        insta::assert_snapshot!(view.lines(79, 23, now, false).join("\n"));
    }

    #[test]
    fn only_standard_foreground_colors_are_used() {
        let (view, now) = view_at(&event_fixtures::rolled_back(), 146);
        let text = view.lines(139, 39, now, true).join("\n");
        let codes = text.split("\x1b[").skip(1).map(|rest| rest.split('m').next().unwrap());
        for code in codes {
            // Reset, bold, faint, red, green, yellow and cyan.
            assert!(matches!(code, "0" | "1" | "2" | "31" | "32" | "33" | "36"), "{code}");
        }
    }
}
