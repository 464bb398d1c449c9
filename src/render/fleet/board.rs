//! The live fleet view: a progress bar, a line per running workload, and the failures.

use jiff::{SignedDuration, Timestamp};

use super::{BUDGET_EXCEEDED, is_multi_context, member_name, outcome_text};
use crate::core::base::level::Level;
use crate::core::base::time::elapsed;
use crate::core::rollout::event::Event as RunEvent;
use crate::core::rollout::fleet::{FleetEvent, FleetStarted, WorkloadOutcome};
use crate::core::rollout::wait_reason::WaitingOn;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::checks::about_members;
use crate::render::rollout::shown_steps::ShownSteps;
use crate::render::rollout::{state_style, waits};
use crate::render::term::diagnostic::Diagnostic;
use crate::render::term::live::LiveView;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

#[derive(Debug, Default)]
pub(crate) struct Board {
    /// The flags that suggested commands repeat.
    flags: ConnectionFlags,
    started: Option<FleetStarted>,
    rows: Vec<Row>,
    /// The latest fleet-wide notice.
    notice: Option<String>,
    /// Those of the runs. They stay on the terminal.
    warnings: Vec<MemberWarning>,
}

#[derive(Debug)]
struct MemberWarning {
    member: usize,
    text: Line,
}

/// The displayed state of a workload.
#[derive(Clone, Debug, Default)]
struct Row {
    started_at: Option<Timestamp>,
    /// The current step, starting at 1.
    step: usize,
    steps: ShownSteps,
    /// Pods selected by the steps so far.
    selected_pods: usize,
    eligible_pods: usize,
    /// The phase of the current step, or the cause of the rollback.
    status: String,
    /// The current wait, which is shown instead of `status`.
    wait: Option<WaitingOn>,
    is_rolling_back: bool,
    ended: Option<(Timestamp, WorkloadOutcome)>,
}

/// Width of the progress bar.
const BAR_WIDTH: usize = 20;
/// The latest ones are shown at once. All follow the board.
const MAX_WARNINGS: usize = 3;
const MAX_NAME_WIDTH: usize = 48;

impl Row {
    fn apply(&mut self, at: Timestamp, event: &RunEvent) {
        self.steps.apply(event);
        match event {
            RunEvent::Started(started) => {
                self.started_at.get_or_insert(at);
                self.eligible_pods = started.eligible;
            }
            RunEvent::StepStarted { step, wanted, eligible, .. } => {
                (self.step, self.selected_pods, self.eligible_pods) = (self.steps.number(*step), *wanted, *eligible);
                self.set_status("");
            }
            RunEvent::StepAtTarget { .. } => self.set_status("pausing"),
            RunEvent::AnalysisStarted { .. } => self.set_status("analyzing"),
            RunEvent::RollbackStarted { cause, .. } => {
                self.is_rolling_back = true;
                self.set_status(&text::sanitize(&cause.to_string()));
            }
            RunEvent::Waiting { on } if !self.is_rolling_back => {
                self.wait.clone_from(on);
            }
            RunEvent::Waiting { .. }
            | RunEvent::Pod(_)
            | RunEvent::Measured { .. }
            | RunEvent::Figures { .. }
            | RunEvent::StepPassed { .. }
            | RunEvent::Notice { .. }
            | RunEvent::Result(_) => {}
        }
    }

    fn set_status(&mut self, status: &str) {
        (self.status, self.wait) = (status.to_owned(), None);
    }

    const fn is_running(&self) -> bool {
        self.started_at.is_some() && self.ended.is_none()
    }

    /// A running workload, whose `name` is already padded. A status that exceeds `width` gets its own line.
    fn running_lines(&self, name: &str, now: Timestamp, width: usize) -> Vec<Line> {
        let (symbol, style) = if self.is_rolling_back {
            (state_style::BAD, TextStyle::Bad)
        } else {
            (state_style::IN_FLIGHT, TextStyle::InFlight)
        };
        let age = self.started_at.map_or(String::new(), |at| text::age_at(at, now));
        let step = format!("step {}/{}", self.step, self.steps.count());
        // The time comes first, because a long line is cut at its end.
        let wait = self.wait.as_ref().map(|on| {
            let left = waits::time_left(on, now).map_or_else(String::new, |left| format!("{left}: "));
            format!("{left}waiting {}", waits::waiting_for(on))
        });
        let status = wait.as_ref().unwrap_or(&self.status);
        let pods = format!("{}/{} pods", self.selected_pods, self.eligible_pods);
        let details = format!(" {name}  {age:>5}  {step:<8}  {pods}");
        let (line, whole) = (Line::new().with(style, symbol), format!("{details}  {status}"));
        if status.is_empty() || text::width(symbol) + text::width(&whole) <= width {
            return vec![line.with(TextStyle::Plain, whole)];
        }
        vec![line.with(TextStyle::Plain, details), Line::new().with(TextStyle::Faint, format!("    {status}"))]
    }

    fn duration(&self) -> Option<SignedDuration> {
        let (ended_at, _) = self.ended.as_ref()?;
        Some(ended_at.duration_since(self.started_at?))
    }
}

impl Board {
    pub(crate) fn new(flags: ConnectionFlags) -> Self {
        Self { flags, ..Self::default() }
    }

    /// `██████░░░░ 120 of 200 workloads · 10 running · 3 not done · about 12m left`.
    fn progress_line(&self, started: &FleetStarted, now: Timestamp) -> Line {
        let (total, ended) = (self.rows.len(), self.rows.iter().filter(|row| row.ended.is_some()).count());
        let filled = (BAR_WIDTH * ended).checked_div(total).unwrap_or(BAR_WIDTH);
        let mut line = Line::new()
            .with(TextStyle::Good, "█".repeat(filled))
            .with(TextStyle::Faint, "░".repeat(BAR_WIDTH - filled));
        line.add(TextStyle::Strong, format!(" {ended} of {}", text::plural(total, "workload")));
        let running = self.rows.iter().filter(|row| row.is_running()).count();
        line.add(TextStyle::Plain, format!(" · {running} running"));
        let not_done = self.failures().count();
        if not_done > 0 {
            line.add(TextStyle::Plain, " · ");
            line.add(TextStyle::Bad, format!("{not_done} not done"));
        }
        if let Some(left) = self.time_left(started).map(|estimate| estimate.max(self.longest_rest(started, now))) {
            line.add(TextStyle::Plain, format!(" · about {} left", text::age(left)));
        }
        line
    }

    /// The most time that any unfinished workload still needs at least. One with more steps outlasts the mean.
    fn longest_rest(&self, started: &FleetStarted, now: Timestamp) -> SignedDuration {
        let unfinished = self.rows.iter().zip(&started.members).filter(|(row, _)| row.ended.is_none());
        let rests = unfinished
            .map(|(row, member)| member.min_duration.saturating_sub(elapsed(row.started_at.unwrap_or(now), now)));
        rests.max().and_then(|rest| rest.try_into().ok()).unwrap_or_default()
    }

    /// Estimates the remaining time from the mean duration of finished workloads.
    fn time_left(&self, started: &FleetStarted) -> Option<SignedDuration> {
        let durations =
            self.rows.iter().filter_map(Row::duration).map(|duration| duration.as_secs()).collect::<Vec<_>>();
        let mean = durations.iter().sum::<i64>() / i64::try_from(durations.len()).ok().filter(|count| *count > 0)?;
        let queued = self.rows.iter().filter(|row| row.started_at.is_none() && row.ended.is_none()).count();
        let running = self.rows.iter().filter(|row| row.is_running()).count();
        // Count in half workloads, assuming that the running ones are half done. A round takes `mean` seconds.
        let remaining_halves = i64::try_from(2 * queued + running).ok()?;
        let halves_per_round = i64::try_from(2 * started.parallel.max(running).min(self.rows.len())).ok()?;
        (remaining_halves > 0).then(|| SignedDuration::from_secs((mean * remaining_halves / halves_per_round).max(1)))
    }

    /// The index and outcome of each workload that ended with a non-zero exit code.
    fn failures(&self) -> impl DoubleEndedIterator<Item = (usize, &WorkloadOutcome)> {
        self.rows.iter().enumerate().filter_map(|(index, row)| {
            let (_, outcome) = row.ended.as_ref()?;
            (!outcome.is_success()).then_some((index, outcome))
        })
    }
}

impl LiveView for Board {
    type Event = FleetEvent;

    fn apply(&mut self, at: Timestamp, event: &FleetEvent) {
        match event {
            FleetEvent::Started(started) => {
                self.rows = vec![Row::default(); started.members.len()];
                self.started = Some(started.clone());
            }
            FleetEvent::Run { member, event } => {
                if let RunEvent::Notice { level: Level::Warning, message } = event {
                    self.warnings.push(MemberWarning { member: *member, text: self.flags.line(message) });
                }
                self.rows[*member].apply(at, event);
            }

            FleetEvent::Ended { member, outcome } => self.rows[*member].ended = Some((at, (**outcome).clone())),
            FleetEvent::BudgetExceeded => self.notice = Some(BUDGET_EXCEEDED.to_owned()),
            FleetEvent::Notice(message) => self.notice = Some(text::sanitize(message).into_owned()),
            FleetEvent::Total(_) => {}
        }
    }

    fn lines(&self, width: usize, height: usize, now: Timestamp, colored: bool) -> Vec<String> {
        let Some(started) = &self.started else { return Vec::new() };
        let mut lines = vec![self.progress_line(started, now)];
        lines.extend(self.notice.iter().map(|notice| {
            Line::new().with(TextStyle::Attention, state_style::WARNING).with(TextStyle::Plain, format!(" {notice}"))
        }));
        lines.extend(self.warnings.iter().rev().take(MAX_WARNINGS).rev().map(|warning| {
            let name = member_name(&started.members[warning.member], is_multi_context(&started.members));
            let text = format!(" {name}: {}", warning.text.render(usize::MAX, false));
            Line::new().with(TextStyle::Attention, state_style::WARNING).with(TextStyle::Plain, text)
        }));
        let footer = Line::new().with(TextStyle::Faint, "Ctrl-C stops safely; rerun the command to resume");
        // One line is reserved for the footer.
        let free_lines = height.saturating_sub(lines.len() + 1);
        let running = (0..self.rows.len()).filter(|index| self.rows[*index].is_running()).collect::<Vec<_>>();
        let failures = self.failures().collect::<Vec<_>>();
        // Failures get up to a third of the lines, or more if the running workloads do not need them.
        let failure_lines = failures.len().min((free_lines / 3).max(free_lines.saturating_sub(running.len())));
        let with_context = is_multi_context(&started.members);
        let name_at = |index: usize| member_name(&started.members[index], with_context);
        let listed = running.iter().chain(failures.iter().map(|(index, _)| index));
        let name_width = listed.map(|index| text::width(&name_at(*index))).max().unwrap_or(0);
        let name_width = name_width.min(MAX_NAME_WIDTH).min(width / 2);
        let padded_name = |index: usize| text::pad(&text::truncate_middle(&name_at(index), name_width), name_width);
        let can_wrap = 2 * running.len() <= free_lines - failure_lines;
        for index in running.into_iter().take(free_lines - failure_lines) {
            lines.extend(self.rows[index].running_lines(
                &padded_name(index),
                now,
                if can_wrap { width } else { usize::MAX },
            ));
        }
        for (index, outcome) in &failures[failures.len() - failure_lines..] {
            let flags = self.flags.for_member(started.members[*index].context.as_deref());
            let details = format!(" {}  {}", padded_name(*index), flags.message(outcome_text(outcome)));
            lines.push(Line::new().with(TextStyle::Bad, state_style::BAD).with(TextStyle::Plain, details));
        }
        lines.push(footer);
        lines.truncate(height);
        lines.iter().map(|line| line.render(width, colored)).collect()
    }

    fn ends_with(event: &FleetEvent) -> bool {
        matches!(event, FleetEvent::Total(_))
    }

    fn lasting_warnings(&self) -> Vec<Diagnostic> {
        let Some(started) = &self.started else { return Vec::new() };
        let warnings =
            self.warnings.iter().map(|one| (&started.members[one.member], Diagnostic::warning(one.text.clone())));
        about_members(warnings)
    }
}
