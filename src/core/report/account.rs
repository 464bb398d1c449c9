//! The report data of one run: its outcome, changes, measurements and gaps in observation.

use std::time::Duration;

use super::effect::Effect;
use super::pods::{Live, PodRow, Pods, listed, without};
use crate::core::admission::can_roll_back;
use crate::core::analysis::evaluators::{cpu_pressure, cpu_throttling};
use crate::core::analysis::look::{Look, Outcome};
use crate::core::analysis::verdict::Verdict;
use crate::core::evidence::Checks;
use crate::core::evidence::recheck::{self, UnhealthyPod};
use crate::core::history::{Chapter, chapters};
use crate::core::journal::{Fate, Record, Run, StepRecord};
use crate::core::resources::{self, ContainerResources, Key};
use crate::core::rollout::outcome::Ending;
use crate::core::status::{Operator, command, next_verbs};
use crate::core::workload::WorkloadRef;

/// The inputs for one workload's report.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    pub workload: &'a WorkloadRef,
    pub record: &'a Record,
    pub operator: &'a Operator,
    pub live: &'a Live,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Account {
    pub workload: WorkloadRef,
    pub chapter: Chapter,
    pub standing: Standing,
    pub checks: Checks,
    /// Pods that have crashed at the run's values since it was validated.
    pub unhealthy: Vec<UnhealthyPod>,
    pub effect: Effect,
    pub wanted: Vec<Wanted>,
    pub signals: Vec<Signal>,
    pub pods: Pods,
    pub gaps: Vec<Gap>,
    pub lasting: Lasting,
    pub undo: Undo,
    /// When the run ended, or last made progress.
    pub until: jiff::Timestamp,
    /// The command that resumes an interrupted run.
    pub resume: Option<String>,
    /// The other recorded runs, newest first.
    pub others: Vec<(Chapter, Effect)>,
}

/// A run's state, simplified for report readers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Standing {
    /// Some pods could not be restored and need manual action.
    NeedsHelp,
    /// Unfinished, with no process running it.
    Halted,
    UnderWay,
    Undone,
    /// Stopped permanently; pods keep their current values.
    Aborted,
    Superseded,
    Done,
}

/// One target value of the run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    pub container: String,
    pub key: Key,
    /// Millicores or bytes.
    pub value: u64,
    /// Previous values with their pod counts, most frequent first.
    pub before: Vec<(Option<u64>, usize)>,
}

/// One evaluator's measurements over the run, each with its step.
#[derive(Clone, PartialEq, Debug)]
pub struct Signal {
    pub evaluator: String,
    pub looks: Vec<(usize, Look)>,
}

/// Something that was not observed, or is no longer known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Gap {
    /// No analysis was configured.
    NothingMeasured,
    /// Steps that passed without a measurement although analysis was configured.
    StepsNotMeasured(usize),
    /// Some of the evaluator's measurements were inconclusive or errors.
    CouldNotTell {
        evaluator: String,
        looks: usize,
        of: usize,
    },
    /// Some measurements had no control group.
    NoControl {
        evaluator: String,
        looks: usize,
        of: usize,
    },
    /// Pods that were skipped, evicted or changed externally.
    LeftAlone(Vec<Box<str>>),
    /// Current pods that do not have the values.
    WithoutValues {
        pods: usize,
        of: usize,
    },
    PodsNotRead(String),
    PodsNotKept,
    WorkloadGone,
    /// Nothing is measured after a run ends.
    AfterTheEnd,
}

/// Whether new pods also get the values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Lasting {
    /// Not applicable: the run did not succeed, the workload is gone, or there is a later run.
    NotAsked,
    NotKnown,
    InTemplate,
    /// An admission policy writes them at the next template update.
    WithNextDeploy,
    /// New pods get the old values; the command persists the new ones.
    OnThesePodsOnly {
        born_with: ContainerResources,
        keep: String,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Undo {
    Command(String),
    /// Already rolled back.
    Nothing,
    /// Only the last run can be rolled back.
    LaterRun(u32),
    WorkloadGone,
    /// The values reached the template through a deploy, so only a manifest can revert them.
    InTemplate,
}

impl Account {
    /// The report of the given run, or of the last one. `Err` lists the recorded run numbers.
    pub fn of(source: Source<'_>, run: Option<u32>, now: jiff::Timestamp) -> Result<Self, Vec<u32>> {
        let mut all = chapters(source.record, source.operator, now);
        let number = |chapter: &Chapter| chapter.summary.started.run;
        let at = run.map_or(all.len().checked_sub(1), |run| all.iter().position(|chapter| number(chapter) == run));
        let Some(at) = at else { return Err(all.iter().map(number).collect()) };
        let chapter = all.remove(at);
        let last = source.record.run.as_ref().filter(|last| last.started.run == number(&chapter));
        let wanted = wanted(&chapter);
        let standing = Standing::of(&chapter, source.operator);
        let pods = match last {
            Some(run) => Pods::Listed(listed(run, &wanted, source.live)),
            None => Pods::Counted(chapter.pods()),
        };
        let signals = signals(&chapter.summary.steps);
        let later = source.record.run.as_ref().map(|run| run.started.run).filter(|later| *later > number(&chapter));
        let unhealthy = match source.live {
            Live::Seen { pods, .. } if last.is_some() && standing == Standing::Done => {
                recheck::since_validation(source.record, pods.values(), now)
            }
            Live::Seen { .. } | Live::Gone | Live::Unread(_) => Vec::new(),
        };
        Ok(Self {
            checks: Checks::of(&chapter.summary).rechecked(&unhealthy),
            unhealthy,
            workload: source.workload.clone(),
            effect: Effect::of(&chapter),
            gaps: gaps(&Scene { chapter: &chapter, standing, wanted: &wanted, signals: &signals, pods: &pods }, source),
            lasting: last.map_or(Lasting::NotAsked, |run| lasting(run, standing, source)),
            undo: undo(standing, later, source),
            until: chapter
                .ended
                .or(last.filter(|_| standing == Standing::Halted).map(|run| run.last_entry_at))
                .unwrap_or(now),
            resume: (standing == Standing::Halted).then(|| command("resume", source.workload)),
            others: all.into_iter().rev().map(|one| (one.clone(), Effect::of(&one))).collect(),
            chapter,
            standing,
            wanted,
            signals,
            pods,
        })
    }

    /// The longest measurement window.
    pub fn lookback(&self) -> Option<Duration> {
        self.signals.iter().flat_map(|signal| &signal.looks).map(|(_, look)| look.lookback).max()
    }
}

impl Standing {
    fn of(chapter: &Chapter, operator: &Operator) -> Self {
        if chapter.ended.is_none() {
            return if operator.may_be_at_work() { Self::UnderWay } else { Self::Halted };
        }
        match &chapter.summary.ending {
            Ending::ValidatedWithoutPersistence | Ending::ValidatedAwaitingPersistence | Ending::Persisted => {
                Self::Done
            }
            Ending::RolledBack { .. } => Self::Undone,
            Ending::RollbackIncomplete { .. } => Self::NeedsHelp,
            Ending::Aborted { .. } => Self::Aborted,
            Ending::Superseded { .. } => Self::Superseded,
        }
    }
}

fn wanted(chapter: &Chapter) -> Vec<Wanted> {
    let run = &chapter.summary;
    let one = |container: &String, key: Key, value: u64| {
        let mut before = Vec::<(Option<u64>, usize)>::new();
        for (block, pods) in &run.before {
            let had = block.get(container).and_then(|block| block.get(key));
            match before.iter_mut().find(|(known, _)| *known == had) {
                Some((_, all)) => *all = all.saturating_add(*pods),
                None => before.push((had, *pods)),
            }
        }
        before.sort_by_key(|(_, pods)| std::cmp::Reverse(*pods));
        Wanted { container: container.clone(), key, value, before }
    };
    let target = run.started.target.iter();
    target.flat_map(|(name, block)| block.present().map(move |(key, value)| one(name, key, value))).collect()
}

fn signals(steps: &[StepRecord]) -> Vec<Signal> {
    let mut signals = Vec::<Signal>::new();
    for (step, look) in steps.iter().flat_map(|step| step.looks.iter().map(|look| (step.step, look.clone()))) {
        match signals.iter_mut().find(|signal| signal.evaluator == look.evaluator) {
            Some(signal) => signal.looks.push((step, look)),
            None => signals.push(Signal { evaluator: look.evaluator.clone(), looks: vec![(step, look)] }),
        }
    }
    signals
}

struct Scene<'a> {
    chapter: &'a Chapter,
    standing: Standing,
    wanted: &'a [Wanted],
    signals: &'a [Signal],
    pods: &'a Pods,
}

fn gaps(scene: &Scene<'_>, source: Source<'_>) -> Vec<Gap> {
    let run = &scene.chapter.summary;
    let mut gaps = Vec::new();
    if run.started.policy.analysis.evaluators.is_empty() {
        gaps.push(Gap::NothingMeasured);
    } else {
        let unseen = run.steps.iter().filter(|step| step.passed.is_some() && step.looks.is_empty()).count();
        gaps.extend((unseen > 0).then_some(Gap::StepsNotMeasured(unseen)));
    }
    gaps.extend(scene.signals.iter().flat_map(of_signal));
    if let Pods::Listed(rows) = scene.pods {
        let left = rows.iter().filter(|row| is_left_alone(row)).map(|row| row.name.clone()).collect::<Vec<_>>();
        gaps.extend((!left.is_empty()).then_some(Gap::LeftAlone(left)));
        match source.live {
            Live::Seen { pods, .. } if scene.standing == Standing::Done => {
                let (of, pods) = without(pods, scene.wanted);
                gaps.extend((pods > 0).then_some(Gap::WithoutValues { pods, of }));
            }
            Live::Seen { .. } => {}
            Live::Gone => gaps.push(Gap::WorkloadGone),
            Live::Unread(why) => gaps.push(Gap::PodsNotRead(why.clone())),
        }
    } else {
        gaps.push(Gap::PodsNotKept);
    }
    gaps.extend(scene.chapter.ended.map(|_| Gap::AfterTheEnd));
    gaps
}

const fn is_left_alone(row: &PodRow) -> bool {
    match row.fate {
        Fate::Taken { .. } | Fate::Released => false,
        Fate::Skipped | Fate::Evicted | Fate::Foreign => true,
    }
}

/// Evaluators that use a control group.
const COMPARED: [&str; 2] = [cpu_throttling::NAME, cpu_pressure::NAME];

fn of_signal(signal: &Signal) -> Vec<Gap> {
    let of = signal.looks.len();
    let count = |is: fn(&Look) -> bool| signal.looks.iter().filter(|(_, look)| is(look)).count();
    let mut gaps = Vec::new();
    let evaluator = || signal.evaluator.clone();
    let looks = count(|look| match &look.outcome {
        Outcome::Judged(Verdict::Inconclusive { .. }) | Outcome::Error { .. } => true,
        Outcome::Judged(Verdict::Pass | Verdict::Fail | Verdict::Skipped) => false,
    });
    if looks > 0 {
        gaps.push(Gap::CouldNotTell { evaluator: evaluator(), looks, of });
    }
    let alone = count(|look| look.control.is_empty() && !look.canary.is_empty());
    if alone > 0 && COMPARED.contains(&signal.evaluator.as_str()) {
        gaps.push(Gap::NoControl { evaluator: evaluator(), looks: alone, of });
    }
    gaps
}

fn lasting(run: &Run, standing: Standing, source: Source<'_>) -> Lasting {
    match (standing, source.live) {
        (Standing::Done, Live::Seen { template, delivery, .. }) => {
            let waits = source
                .record
                .folded
                .persistence
                .as_ref()
                .is_some_and(|known| known.run == run.started.run && known.is_waiting());
            let born_with = resources::born_with(&run.started.target, template);
            if resources::carries(template, &run.started.target) {
                Lasting::InTemplate
            } else if waits {
                Lasting::WithNextDeploy
            } else {
                let verb = next_verbs(source.workload, *delivery, run, source.operator).first().copied();
                Lasting::OnThesePodsOnly { born_with, keep: command(verb.unwrap_or("adopt"), source.workload) }
            }
        }
        (Standing::Done, Live::Unread(_)) => Lasting::NotKnown,
        (Standing::Done, Live::Gone)
        | (
            Standing::NeedsHelp
            | Standing::Halted
            | Standing::UnderWay
            | Standing::Undone
            | Standing::Aborted
            | Standing::Superseded,
            Live::Seen { .. } | Live::Gone | Live::Unread(_),
        ) => Lasting::NotAsked,
    }
}

fn undo(standing: Standing, later: Option<u32>, source: Source<'_>) -> Undo {
    match (standing, later, source.live) {
        (_, _, Live::Gone) => Undo::WorkloadGone,
        (Standing::Undone, _, _) => Undo::Nothing,
        (_, Some(later), _) => Undo::LaterRun(later),
        _ if !source.record.run.as_ref().is_some_and(can_roll_back) => Undo::InTemplate,
        (
            Standing::NeedsHelp
            | Standing::Halted
            | Standing::UnderWay
            | Standing::Aborted
            | Standing::Superseded
            | Standing::Done,
            None,
            Live::Seen { .. } | Live::Unread(_),
        ) => Undo::Command(command("rollback", source.workload)),
    }
}
