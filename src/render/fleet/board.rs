//! The live fleet view: a progress bar, a line per running workload, and the failures.

use jiff::{SignedDuration, Timestamp};

use super::{has_contexts, name};
use crate::core::fleet::{Begun, Event, Outcome};
use crate::core::rollout::event::Event as RunEvent;
use crate::render::live::Picture;
use crate::render::paint::{Line, Paint};
use crate::render::{look, text, wording};

#[derive(Debug, Default)]
pub struct Board {
    begun: Option<(Timestamp, Begun)>,
    rows: Vec<Row>,
    /// The latest fleet-wide notice.
    notice: Option<String>,
}

/// The displayed state of a workload.
#[derive(Clone, Debug, Default)]
struct Row {
    since: Option<Timestamp>,
    /// The current step, starting at 1.
    step: usize,
    steps: usize,
    /// Pods selected by the steps so far.
    taken: usize,
    pods: usize,
    says: String,
    is_undoing: bool,
    ended: Option<(Timestamp, Outcome)>,
}

/// Width of the progress bar.
const BAR: usize = 20;
const NAME: usize = 48;

impl Row {
    fn apply(&mut self, at: Timestamp, event: &RunEvent) {
        match event {
            RunEvent::Started(started) => {
                self.since.get_or_insert(at);
                (self.steps, self.pods) = (started.steps.len(), started.eligible);
            }
            RunEvent::StepStarted { step, wanted, eligible, .. } => {
                (self.step, self.taken, self.pods) = (step + 1, *wanted, *eligible);
                self.says.clear();
            }
            RunEvent::StepAtTarget { .. } => "pausing".clone_into(&mut self.says),
            RunEvent::AnalysisStarted { .. } => "analyzing".clone_into(&mut self.says),
            RunEvent::RollbackStarted { cause, .. } => {
                (self.is_undoing, self.says) = (true, text::clean(&cause.to_string()).into_owned());
            }
            RunEvent::Waiting { on: Some(on) } if !self.is_undoing => {
                self.says = format!("waiting {}", wording::waiting_for(on));
            }
            RunEvent::Waiting { .. }
            | RunEvent::Pod(_)
            | RunEvent::Looked { .. }
            | RunEvent::StepPassed { .. }
            | RunEvent::Notice { .. }
            | RunEvent::Result(_) => {}
        }
    }

    const fn is_at_work(&self) -> bool {
        self.since.is_some() && self.ended.is_none()
    }

    fn took(&self) -> Option<SignedDuration> {
        Some(self.ended.as_ref()?.0.duration_since(self.since?))
    }
}

impl Board {
    /// `██████░░░░ 120 of 200 workloads · 10 running · 3 not done · about 12m left`.
    fn bar(&self, begun: &Begun) -> Line {
        let (all, over) = (self.rows.len(), self.rows.iter().filter(|row| row.ended.is_some()).count());
        let full = (BAR * over).checked_div(all).unwrap_or(BAR);
        let mut line = Line::new().with(Paint::Good, "█".repeat(full)).with(Paint::Faint, "░".repeat(BAR - full));
        line.add(Paint::Strong, format!(" {over} of {}", text::plural(all, "workload")));
        let at_work = self.rows.iter().filter(|row| row.is_at_work()).count();
        line.add(Paint::Plain, format!(" · {at_work} running"));
        let bad = self.bad().count();
        if bad > 0 {
            line.add(Paint::Plain, " · ");
            line.add(Paint::Bad, format!("{bad} not done"));
        }
        if let Some(left) = self.time_left(begun) {
            line.add(Paint::Plain, format!(" · about {} left", text::age(left)));
        }
        line
    }

    /// Estimates the remaining time from the mean duration of finished workloads.
    fn time_left(&self, begun: &Begun) -> Option<SignedDuration> {
        let took = self.rows.iter().filter_map(Row::took).map(|took| took.as_secs()).collect::<Vec<_>>();
        let mean = took.iter().sum::<i64>() / i64::try_from(took.len()).ok().filter(|count| *count > 0)?;
        let waiting = self.rows.iter().filter(|row| row.since.is_none() && row.ended.is_none()).count();
        let at_work = self.rows.iter().filter(|row| row.is_at_work()).count();
        // Assume that running workloads are half done.
        let halves = i64::try_from(2 * waiting + at_work).ok()?;
        let turns = i64::try_from(2 * begun.parallel.min(self.rows.len())).ok()?;
        (halves > 0).then(|| SignedDuration::from_secs((mean * halves / turns).max(1)))
    }

    /// Workloads that ended with a non-zero exit code.
    fn bad(&self) -> impl DoubleEndedIterator<Item = (usize, &Outcome)> {
        self.rows.iter().enumerate().filter_map(|(index, row)| {
            let (_, outcome) = row.ended.as_ref()?;
            (outcome.exit_code != 0).then_some((index, outcome))
        })
    }

    fn at_work(&self, begun: &Begun, index: usize, width: usize, now: Timestamp) -> Line {
        let row = &self.rows[index];
        let (symbol, paint) = if row.is_undoing { (look::BAD, Paint::Bad) } else { (look::MOVING, Paint::Moving) };
        let age = row.since.map_or(String::new(), |since| text::age_at(since, now));
        let name = text::fit_middle(&name(&begun.members[index], has_contexts(&begun.members)), width).into_owned();
        let step = format!("step {}/{}", row.step, row.steps);
        let (taken, pods) = (row.taken, row.pods);
        let words = format!(" {}  {age:>5}  {step:<8}  {taken}/{pods} pods  {}", text::pad(&name, width), row.says);
        Line::new().with(paint, symbol).with(Paint::Plain, words)
    }
}

impl Picture for Board {
    type Event = Event;

    fn apply(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Begun(begun) => {
                self.rows = vec![Row::default(); begun.members.len()];
                self.begun = Some((at, begun.clone()));
            }
            Event::Of { member, event } => self.rows[*member].apply(at, event),
            Event::Ended { member, outcome } => self.rows[*member].ended = Some((at, outcome.clone())),
            Event::Spent => self.notice = Some("--max-failed exceeded: not starting more workloads".to_owned()),
            Event::Notice(message) => self.notice = Some(text::clean(message).into_owned()),
            Event::Total(_) => {}
        }
    }

    fn lines(&self, width: usize, height: usize, now: Timestamp, colored: bool) -> Vec<String> {
        let Some((_, begun)) = &self.begun else { return Vec::new() };
        let mut lines = vec![self.bar(begun)];
        lines.extend(
            self.notice.iter().map(|notice| {
                Line::new().with(Paint::Attention, look::WARNING).with(Paint::Plain, format!(" {notice}"))
            }),
        );
        let foot = Line::new().with(Paint::Faint, "Ctrl-C stops safely; rerun the command to resume");
        let free_lines = height.saturating_sub(lines.len() + 1);
        let at_work = (0..self.rows.len()).filter(|index| self.rows[*index].is_at_work()).collect::<Vec<_>>();
        let bad = self.bad().collect::<Vec<_>>();
        // Keep failures visible, newest last; running workloads get the remaining lines.
        let for_bad = bad.len().min((free_lines / 3).max(free_lines.saturating_sub(at_work.len())));
        let has_contexts = has_contexts(&begun.members);
        let names = at_work.iter().chain(bad.iter().map(|(index, _)| index));
        let column = names.map(|index| text::width(&name(&begun.members[*index], has_contexts))).max().unwrap_or(0);
        let column = column.min(NAME).min(width / 2);
        let shown = at_work.iter().take(free_lines - for_bad).map(|index| self.at_work(begun, *index, column, now));
        lines.extend(shown);
        lines.extend(bad.iter().skip(bad.len() - for_bad).map(|(index, outcome)| {
            let name = name(&begun.members[*index], has_contexts);
            let reason = if outcome.reason.is_empty() { String::new() } else { format!(": {}", outcome.reason) };
            let words = text::clean(&format!("{}{reason}", outcome.outcome)).into_owned();
            let name = text::pad(&text::fit_middle(&name, column), column);
            Line::new().with(Paint::Bad, look::BAD).with(Paint::Plain, format!(" {name}  {words}"))
        }));
        lines.push(foot);
        lines.truncate(height);
        lines.iter().map(|line| line.show(width, colored)).collect()
    }

    fn ends_with(event: &Event) -> bool {
        matches!(event, Event::Total(_))
    }
}
