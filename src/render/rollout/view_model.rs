//! The view model of a run, folded from its events. `layout.rs` has the layout.
//!
//! Built for 10,000 pods: an event costs O(log n), and a draw touches only the visible rows.

use std::collections::{BTreeSet, HashMap, VecDeque};

use jiff::{SignedDuration, Timestamp};

use super::shown_steps::ShownSteps;
use super::state_style::{DisplayPriority, StateCounts, StateStyle};
use super::wording;
use crate::core::base::level::Level;
use crate::core::model::recommendation::steps::Share;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::{Event, PodEvent, ResumedStep, Started};
use crate::core::rollout::wait_reason::WaitingOn;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::analysis::AnalysisRow;
use crate::render::term::style::Line;
use crate::render::term::text;
use crate::render::value_change::Arrow;

/// The place of a run in a sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    /// Counted from 1.
    pub number: usize,
    pub count: usize,
    /// Another workload of the sequence has the same name, in another namespace or context.
    pub has_namesake: bool,
}

/// The displayed state of a run.
#[derive(Debug, Default)]
pub(crate) struct RunViewModel {
    /// Another process drives the run.
    pub watching: bool,
    pub(crate) position: Option<Position>,
    /// The flags that suggested commands repeat.
    pub(crate) flags: ConnectionFlags,
    pub(crate) header: Option<RunHeader>,
    pub(crate) steps: Vec<StepRow>,
    pub(crate) shown: ShownSteps,
    /// The minimum duration of a step.
    pub(crate) min_step_duration: SignedDuration,
    /// Eligible pods that no step has selected yet.
    pub(crate) not_started: usize,
    /// In selection order. Row indexes are stable.
    pub(crate) rows: Vec<Row>,
    /// The index in `rows` of each pod.
    pub(crate) by_name: HashMap<Box<str>, usize>,
    /// The display order when not all rows fit: priority, slot within that priority, row index.
    ranked: BTreeSet<(DisplayPriority, usize, usize)>,
    /// Slots that in-flight pods can reuse, so that other rows do not move.
    free_slots: BTreeSet<usize>,
    next_slot: usize,
    pub(crate) counts: StateCounts,
    pub(crate) waiting: Option<WaitingOn>,
    pub(crate) notices: VecDeque<Notice>,
    /// Each evaluator with its last values in this step.
    pub(crate) analysis: Vec<AnalysisRow>,
    /// When the first full window of the step is complete.
    pub(crate) measuring_until: Option<Timestamp>,
    pub(crate) rollback: Option<RollbackBanner>,
    pub(crate) is_finished: bool,
    /// The widest name and node so far. Columns never shrink.
    pub(crate) name_width: usize,
    pub(crate) node_width: usize,
}

#[derive(Debug)]
pub(crate) struct RunHeader {
    pub at: Timestamp,
    pub context: Option<String>,
    pub namespace: String,
    pub workload: String,
    /// `run 3, revision 3f9a2c01de`.
    pub run: String,
    pub operator: String,
    pub resumed: bool,
    pub supersedes: Option<u32>,
    /// A line for each container.
    pub changes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StepPhase {
    NotStarted,
    InProgress,
    /// Every pod is at target and ready; the step is pausing.
    AtTarget,
    Passed,
    Failed,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct StepRow {
    pub share: Share,
    pub phase: StepPhase,
    /// Pods that must be at target when the step ends, once known.
    pub desired: Option<usize>,
    /// Pods that were at target when the step ended.
    pub done: usize,
    pub began: Option<Timestamp>,
    /// The duration of the step, once it has passed.
    pub took: Option<SignedDuration>,
}

/// The row of one selected pod.
#[derive(Debug)]
pub(crate) struct Row {
    pub name: String,
    pub node: String,
    pub state: PodState,
    pub restoring: bool,
    pub message: String,
    /// The pod's last measurement, as text.
    pub measurement_text: String,
    /// The evaluator of that measurement, if it shows a failure or harm.
    pub marked_by: Option<String>,
    /// When the state began.
    pub since: Timestamp,
    slot: usize,
}

impl Row {
    pub(super) fn clear_measurement(&mut self) {
        self.measurement_text.clear();
        self.marked_by = None;
    }
}

#[derive(Debug)]
pub(crate) struct Notice {
    pub level: Level,
    pub message: Line,
    /// How often the same message was reported.
    pub times: usize,
}

#[derive(Debug)]
pub(crate) struct RollbackBanner {
    pub cause: String,
    /// The number of pods to restore.
    pub pods: usize,
}

/// Maximum notices retained. Plain and JSON output have all of them.
const MAX_NOTICES: usize = 10;

impl RunViewModel {
    pub(crate) fn new(watching: bool, flags: ConnectionFlags) -> Self {
        Self { watching, flags, ..Self::default() }
    }

    pub(crate) fn apply(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Started(started) => self.start(at, started),
            Event::StepStarted { step, share, wanted: desired, eligible, pods } => {
                // A rescue has made this step the last.
                if let Some(row) = self.steps.get_mut(*step).filter(|row| row.share != *share) {
                    row.share = *share;
                    self.steps.truncate(step + 1);
                    self.min_step_duration = SignedDuration::ZERO;
                }
                self.not_started = eligible.saturating_sub(*desired);
                self.start_step(*step, *desired, at);
                for name in pods {
                    self.add_selected_pod(at, name);
                }
            }
            Event::Pod(pod) => self.apply_pod(at, pod),
            Event::StepAtTarget { step, pods } => self.end_step(*step, StepPhase::AtTarget, *pods),
            Event::AnalysisStarted { .. } => self.start_analysis(),
            Event::Figures { figures, until, .. } => self.apply_figures(figures, *until),
            Event::Measured { measurement, .. } => self.apply_measurement(measurement),
            Event::StepPassed { step, pods, .. } => {
                self.end_step(*step, StepPhase::Passed, *pods);
                self.analysis.clear();
                if let Some(row) = self.steps.get_mut(*step) {
                    row.took = row.began.map(|began| at.duration_since(began));
                }
            }
            Event::RollbackStarted { cause, pods } => self.start_rollback(cause, *pods),
            Event::Waiting { on } => self.waiting.clone_from(on),
            Event::Notice { level, message } => self.add_notice(*level, self.flags.line(message)),
            Event::Result(_) => (self.waiting, self.is_finished) = (None, true),
        }
        self.shown.apply(event);
    }

    fn start(&mut self, at: Timestamp, started: &Started) {
        // Reset the view for the new run, but keep the notices that preceded the first run.
        let notices = if self.header.is_none() { std::mem::take(&mut self.notices) } else { VecDeque::new() };
        *self = Self { notices, position: self.position, ..Self::new(self.watching, self.flags.clone()) };
        self.not_started = started.eligible;
        self.min_step_duration = SignedDuration::try_from(started.min_step_duration).unwrap_or(SignedDuration::MAX);
        let not_started_row = |share: &Share| StepRow {
            share: *share,
            phase: StepPhase::NotStarted,
            desired: None,
            done: 0,
            began: None,
            took: None,
        };
        self.steps = started.steps.iter().map(not_started_row).collect();
        for (row, resumed) in self.steps.iter_mut().zip(&started.resumed_steps) {
            row.phase = match resumed {
                ResumedStep { passed: true, .. } => StepPhase::Passed,
                // A step's pod count stays 0 until the step is at target.
                ResumedStep { pods: 0, .. } => StepPhase::InProgress,
                ResumedStep { .. } => StepPhase::AtTarget,
            };
            let desired = if resumed.pods > 0 { resumed.pods } else { row.share.of(started.eligible) };
            (row.desired, row.done) = (Some(desired), resumed.pods);
            self.not_started = started.eligible.saturating_sub(desired);
        }
        self.header = Some(RunHeader {
            at,
            context: started.context.as_deref().map(|context| text::sanitize(context).into_owned()),
            namespace: text::sanitize(&started.workload.namespace).into_owned(),
            workload: text::sanitize(&started.workload.to_string()).into_owned(),
            run: wording::run_and_revision(started),
            operator: text::sanitize(&started.operator).into_owned(),
            resumed: started.resumed && !started.is_rollback,
            supersedes: started.supersedes,
            changes: wording::changes_of(started, Arrow::Unicode),
        });
        for message in wording::ineligible_lines(&started.ineligible) {
            self.add_notice(Level::Warning, message.into());
        }
    }

    fn start_step(&mut self, step: usize, desired: usize, at: Timestamp) {
        for (i, row) in self.steps.iter_mut().enumerate().take(step + 1) {
            if i == step {
                (row.phase, row.desired) = (StepPhase::InProgress, Some(desired));
                row.began.get_or_insert(at);
            } else if row.phase != StepPhase::Passed {
                // A resumed run emits no events for the steps that passed earlier.
                (row.phase, row.desired) = (StepPhase::Passed, None);
            }
        }
    }

    pub(crate) fn shown_steps(&self) -> impl Iterator<Item = &StepRow> {
        self.steps.iter().enumerate().filter(|(step, _)| self.shown.contains(*step)).map(|(_, row)| row)
    }

    fn end_step(&mut self, step: usize, phase: StepPhase, pods: usize) {
        if let Some(row) = self.steps.get_mut(step) {
            (row.phase, row.done) = (phase, pods);
            row.desired = row.desired.or(Some(pods));
        }
    }

    fn start_rollback(&mut self, cause: &Cause, pods: usize) {
        if let Some(row) = self.steps.iter_mut().find(|row| row.phase == StepPhase::InProgress) {
            (row.phase, row.done) = (StepPhase::Failed, self.counts.get(PodState::Ready));
        } else if let Some(row) = self.steps.iter_mut().find(|row| row.phase == StepPhase::AtTarget) {
            row.phase = StepPhase::Failed;
        }
        self.rollback = Some(RollbackBanner { cause: text::sanitize(&cause.to_string()).into_owned(), pods });
    }

    /// Adds a row for a selected pod before its first event.
    fn add_selected_pod(&mut self, at: Timestamp, name: &str) {
        if !self.by_name.contains_key(name) {
            let (name, message) = (name.into(), String::new());
            let pod = PodEvent { name, node: None, step: 0, state: PodState::Chosen, message, restoring: false };
            self.apply_pod(at, &pod);
        }
    }

    fn apply_pod(&mut self, at: Timestamp, pod: &PodEvent) {
        let priority = StateStyle::of(pod.state, pod.restoring).priority;
        let Some(&index) = self.by_name.get(&pod.name) else {
            let index = self.rows.len();
            let name = text::sanitize(&pod.name).into_owned();
            self.name_width = self.name_width.max(text::width(&name));
            self.by_name.insert(pod.name.clone(), index);
            let row = Row {
                name,
                node: String::new(),
                state: pod.state,
                restoring: pod.restoring,
                message: String::new(),
                measurement_text: String::new(),
                marked_by: None,
                since: at,
                slot: index,
            };
            self.rows.push(row);
            self.counts.add(pod.state);
            self.assign_slot(index, priority);
            self.update_row(index, pod);
            return;
        };
        let row = &mut self.rows[index];
        let old_priority = StateStyle::of(row.state, row.restoring).priority;
        if (row.state, row.restoring) != (pod.state, pod.restoring) {
            row.since = at;
        }
        self.counts.remove(row.state);
        self.counts.add(pod.state);
        (row.state, row.restoring) = (pod.state, pod.restoring);
        if pod.restoring {
            row.clear_measurement();
        }
        if old_priority != priority {
            self.ranked.remove(&(old_priority, row.slot, index));
            if old_priority == DisplayPriority::InFlight {
                self.free_slots.insert(row.slot);
            }
            self.assign_slot(index, priority);
        }
        self.update_row(index, pod);
    }

    /// Assigns a row its position among the rows of the same priority. In-flight pods reuse the slots of finished ones,
    /// so that other rows do not move. Rows of any other priority are in selection order.
    fn assign_slot(&mut self, index: usize, priority: DisplayPriority) {
        let slot = if priority == DisplayPriority::InFlight {
            self.free_slots.pop_first().unwrap_or_else(|| {
                self.next_slot += 1;
                self.next_slot - 1
            })
        } else {
            index
        };
        self.rows[index].slot = slot;
        self.ranked.insert((priority, slot, index));
    }

    fn update_row(&mut self, index: usize, pod: &PodEvent) {
        let row = &mut self.rows[index];
        row.message = wording::pod_message(&pod.message);
        if let Some(node) = &pod.node {
            row.node = text::sanitize(node).into_owned();
            self.node_width = self.node_width.max(text::width(&row.node));
        }
    }

    fn add_notice(&mut self, level: Level, message: Line) {
        if let Some(existing) = self.notices.iter_mut().find(|notice| notice.message == message) {
            existing.times += 1;
            return;
        }
        if self.notices.len() == MAX_NOTICES {
            let least_important = self.notices.iter().position(|notice| notice.level != Level::Warning);
            self.notices.remove(least_important.unwrap_or(0));
        }
        self.notices.push_back(Notice { level, message, times: 1 });
    }

    /// The warnings, which still apply after the run ends.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &Line> {
        self.notices.iter().filter(|notice| notice.level == Level::Warning).map(|notice| &notice.message)
    }

    /// The current or last started step.
    pub(crate) fn current_step(&self) -> Option<(usize, &StepRow)> {
        self.steps.iter().enumerate().rev().find(|(_, row)| row.phase != StepPhase::NotStarted)
    }

    /// The number of pods of a step that are currently done.
    pub(crate) fn done_count(&self, row: &StepRow) -> usize {
        match row.phase {
            StepPhase::InProgress => self.counts.get(PodState::Ready),
            StepPhase::NotStarted | StepPhase::AtTarget | StepPhase::Passed | StepPhase::Failed => row.done,
        }
    }

    /// The pod counts by state, as text.
    pub(crate) fn counts_summary(&self) -> String {
        let mut parts = vec![self.counts.summary_for(self.rollback.is_some())];
        if self.not_started > 0 {
            parts.push(format!("{} not started", self.not_started));
        }
        parts.retain(|part| !part.is_empty());
        parts.join(", ")
    }

    /// At most `limit` rows, and the counts of the hidden ones. If all fit, they are in selection order; otherwise
    /// failing, waiting and in-flight pods come first.
    pub(crate) fn shown_rows(&self, limit: usize) -> (Vec<&Row>, StateCounts) {
        if self.rows.len() <= limit {
            return (self.rows.iter().collect(), StateCounts::default());
        }
        let visible = self.ranked.iter().take(limit).map(|(_, _, index)| &self.rows[*index]).collect::<Vec<_>>();
        let mut hidden = self.counts;
        for row in &visible {
            hidden.remove(row.state);
        }
        (visible, hidden)
    }
}
