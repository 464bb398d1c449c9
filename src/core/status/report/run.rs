//! The report data of one run: its outcome, changes, measurements and gaps in observation.

use jiff::Timestamp;

use super::effect::RunEffect;
use super::pods::{LiveWorkload, PodRow, ReportPods, pod_rows};
use super::usage::UsageChart;
use crate::core::analysis::evaluators::{cpu_pressure, cpu_starvation, cpu_throttling, memory_pressure};
use crate::core::analysis::measurement::{Measurement, MeasurementOutcome};
use crate::core::analysis::verdict::Verdict;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::suggestion::Verb;
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::start_decision::can_roll_back;
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::journal::{PodDisposition, Record, Run, StepRecord};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::ValueTimelines;
use crate::core::record::standing::{Standing, WorkloadFacts};
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::undo::Undo;
use crate::core::status::followup::{FollowUp, Held};
use crate::core::status::history::{HistoryEntry, history_entries};
use crate::core::status::next_step::{Next, NextStep};

/// The inputs for one workload's report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReportInputs<'a> {
    pub workload: &'a WorkloadRef,
    pub record: &'a Record,
    pub holder: &'a LeaseHolder,
    pub live: &'a LiveWorkload,
    /// That of the workload as it is now.
    pub next: &'a Next,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct RunReport {
    pub workload: WorkloadRef,
    pub history_entry: HistoryEntry,
    pub status: ReportStatus,
    pub checks: Checks,
    pub check_scope: CheckScope,
    /// Pods that have crashed at the run's values since it was validated.
    pub unhealthy: Vec<UnhealthyPod>,
    /// Only for the last run.
    pub final_check: Option<FinalCheck>,
    pub effect: RunEffect,
    /// The earliest of the consecutive runs that `effect` includes, if that is not this one.
    pub counted_from: Option<u32>,
    /// `effect` counts the mean number of pods before and after, not the pods that are running.
    pub has_mean_pods: bool,
    /// With `--verify`, if a lowered value stands.
    pub follow_up: Option<FollowUp>,
    pub usage_charts: Vec<UsageChart>,
    pub targets: Vec<TargetValue>,
    /// The analysis measurements, by evaluator.
    pub series: Vec<EvaluatorMeasurements>,
    pub pods: ReportPods,
    pub gaps: Vec<ObservationGap>,
    pub new_pods: NewPodValues,
    /// Nothing for an earlier run than the last.
    pub next: Next,
    pub undo: RollbackOption,
    /// When the run first ended. For a stopped run, the time of its last entry; for one in progress, now.
    pub until: jiff::Timestamp,
    /// The command that resumes an interrupted run.
    pub resume: Option<Suggestion>,
    /// The other recorded runs, newest first.
    pub other_runs: Vec<(HistoryEntry, RunEffect)>,
}

/// A run's state, simplified for report readers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ReportStatus {
    /// Some pods could not be restored and need manual action.
    RollbackIncomplete,
    /// Unfinished, with no process running it.
    Stopped,
    InProgress,
    RolledBack,
    /// The run has taken the values from before a rollback into the template.
    Undone,
    /// Cannot be resumed; pods keep their current values.
    Aborted,
    Superseded,
    Done,
}

/// One target value of the run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TargetValue {
    pub container: String,
    pub key: ResourceKey,
    /// Millicores or bytes.
    pub value: u64,
    /// Previous values (`None` if unset) with their pod counts, most frequent first.
    pub before: Vec<(Option<u64>, usize)>,
}

/// One evaluator's measurements over the run, each with its step.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct EvaluatorMeasurements {
    pub evaluator: String,
    pub measurements: Vec<(usize, Measurement)>,
}

/// Something that was not observed, or is no longer known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ObservationGap {
    /// No analysis was configured.
    NothingMeasured,
    /// Steps that passed without a measurement although analysis was configured.
    StepsNotMeasured(usize),
    /// Some of the evaluator's measurements were inconclusive or errors.
    Inconclusive {
        evaluator: String,
        count: usize,
        of: usize,
    },
    /// Some measurements had no control group.
    NoControl {
        evaluator: String,
        count: usize,
        of: usize,
    },
    /// Pods that were skipped, evicted or changed externally.
    Excluded(Vec<Box<str>>),
    /// Current pods that do not have the values.
    WithoutValues {
        pods: usize,
        of: usize,
    },
    PodsNotRead(String),
    PodsNotRecorded,
    WorkloadGone,
    /// Nothing is measured after a run ends.
    AfterTheEnd,
}

/// Whether new pods also get the values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum NewPodValues {
    /// Not applicable: the run did not succeed, the workload is gone, or there is a later run.
    NotApplicable,
    NotKnown,
    InTemplate,
    /// An admission policy writes the values at the next template update.
    WithNextDeploy,
    /// New pods get the old values.
    OnThesePodsOnly {
        template_values: ContainerResources,
    },
}

/// The command that rolls the run back, or why there is none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RollbackOption {
    Command(Box<Suggestion>),
    /// Already rolled back.
    Nothing,
    /// Only the last run, which has this number, can be rolled back.
    LaterRun(u32),
    WorkloadGone,
    /// The values reached the template through a deploy, so only a manifest can revert them.
    InTemplate,
}

impl ReportInputs<'_> {
    pub(super) fn timelines(&self) -> ValueTimelines {
        let standing = match self.live {
            LiveWorkload::Present { workload, pods } => {
                WorkloadFacts::of(workload, pods.values(), self.record).into_standing()
            }
            LiveWorkload::Gone | LiveWorkload::Unreadable(_) => Standing::of_record_alone(self.record),
        };
        standing.timelines
    }

    fn final_check(&self, now: jiff::Timestamp) -> FinalCheck {
        match self.live {
            LiveWorkload::Present { workload, pods } => {
                FinalCheck::of(&WorkloadFacts::of(workload, pods.values(), self.record), now)
            }
            LiveWorkload::Gone => FinalCheck::WorkloadGone,
            LiveWorkload::Unreadable(reason) => FinalCheck::Unknown { reason: reason.clone() },
        }
    }
}

impl RunReport {
    /// The next step, if it leads toward keeping the values.
    pub(crate) fn keep_command(&self) -> Option<&Suggestion> {
        let keeps = matches!(self.next.step, NextStep::Keep(_) | NextStep::Resize(_) | NextStep::EditOwner(_));
        self.next.step.commands().first().filter(|_| keeps)
    }

    pub(crate) fn has_regressed(&self) -> bool {
        self.follow_up.as_ref().and_then(FollowUp::worst).is_some_and(|value| value.held() == Held::Regressed)
    }

    pub(crate) fn needs_attention(&self) -> bool {
        self.follow_up.as_ref().is_some_and(FollowUp::needs_attention)
    }

    /// The report of the given run, or of the last one. `Err` lists the recorded run numbers.
    pub(crate) fn of(inputs: ReportInputs<'_>, run: Option<u32>, now: jiff::Timestamp) -> Result<Self, Vec<u32>> {
        let mut entries = history_entries(inputs.record, inputs.holder, now);
        let numbers = entries.iter().map(|entry| entry.summary.started.run).collect::<Vec<_>>();
        let index = match run {
            Some(run) => numbers.iter().position(|number| *number == run),
            None => numbers.len().checked_sub(1),
        };
        let Some(index) = index else { return Err(numbers) };
        let (history_entry, number) = (entries.remove(index), numbers[index]);
        // The record has per-pod details only for its last run.
        let detailed = inputs.record.run.as_ref().filter(|last| last.started.run == number);
        let later = inputs.record.run.as_ref().map(|run| run.started.run).filter(|later| *later > number);
        let targets = target_values(&history_entry);
        let status = ReportStatus::of(&history_entry, inputs.holder);
        let pods = match detailed {
            Some(run) => ReportPods::Listed(pod_rows(run, &targets, inputs.live)),
            None => ReportPods::Counted(history_entry.pods()),
        };
        let series = measurements_by_evaluator(&history_entry.summary.steps);
        let mut gaps = analysis_gaps(&history_entry, &series);
        let final_check = detailed.map(|_| inputs.final_check(now));
        gaps.extend(pod_gaps(&pods, status, final_check.as_ref()));
        gaps.extend(history_entry.ended.map(|_| ObservationGap::AfterTheEnd));
        let validated = detailed.filter(|_| status.has_succeeded());
        let unhealthy = validated.and(final_check.as_ref()).map_or_default(|check| check.crashed().to_vec());
        let is_unhealthy = final_check.as_ref().is_some_and(FinalCheck::has_unhealthy_pods);
        let undo = rollback_option(status, later, inputs, final_check.as_ref(), now);
        let (effect, counted_from) =
            RunEffect::current(&history_entry, &entries[..index], detailed, inputs.live, &inputs.timelines());
        Ok(Self {
            checks: Checks::of(&history_entry.summary).rechecked(&unhealthy),
            check_scope: CheckScope::of_summary(&history_entry.summary),
            unhealthy,
            final_check,
            workload: inputs.workload.clone(),
            effect,
            counted_from,
            has_mean_pods: false,
            follow_up: None,
            usage_charts: Vec::new(),
            gaps,
            next: detailed.map_or_default(|_| inputs.next.clone()),
            new_pods: validated
                .filter(|_| !is_unhealthy)
                .map_or(NewPodValues::NotApplicable, |run| new_pod_values(run, inputs)),
            undo,
            until: history_entry
                .first_ended()
                .or(detailed.filter(|_| status == ReportStatus::Stopped).map(|run| run.last_entry_at))
                .unwrap_or(now),
            resume: (status == ReportStatus::Stopped).then(|| command("resume", inputs.workload)),
            other_runs: entries.into_iter().rev().map(|entry| (entry.clone(), RunEffect::at_end(&entry))).collect(),
            history_entry,
            status,
            targets,
            series,
            pods,
        })
    }
}

impl ReportStatus {
    /// Whether the pods should have the run's values.
    const fn has_succeeded(self) -> bool {
        matches!(self, Self::Done | Self::Undone)
    }

    fn of(history_entry: &HistoryEntry, holder: &LeaseHolder) -> Self {
        if history_entry.ended.is_none() {
            return if holder.may_be_alive() { Self::InProgress } else { Self::Stopped };
        }
        match &history_entry.summary.outcome {
            RunOutcome::Persisted if history_entry.is_finished_undo() => Self::Undone,
            RunOutcome::ValidatedWithoutPersistence
            | RunOutcome::ValidatedAwaitingPersistence
            | RunOutcome::Persisted => Self::Done,
            RunOutcome::RolledBack { .. } => Self::RolledBack,
            RunOutcome::RollbackIncomplete { .. } => Self::RollbackIncomplete,
            RunOutcome::Aborted { .. } => Self::Aborted,
            RunOutcome::Superseded { .. } => Self::Superseded,
        }
    }
}

fn target_values(history_entry: &HistoryEntry) -> Vec<TargetValue> {
    let run = &history_entry.summary;
    let target_value = |container: &String, key: ResourceKey, value: u64| {
        let mut before = Vec::<(Option<u64>, usize)>::new();
        for (containers, pods) in &run.baselines {
            let baseline = containers.get(container).and_then(|resources| resources.get(key));
            match before.iter_mut().find(|(known, _)| *known == baseline) {
                Some((_, count)) => *count = count.saturating_add(*pods),
                None => before.push((baseline, *pods)),
            }
        }
        before.sort_by_key(|(_, pods)| std::cmp::Reverse(*pods));
        TargetValue { container: container.clone(), key, value, before }
    };
    let target = run.started.target.iter();
    target
        .flat_map(|(name, resources)| resources.present().map(move |(key, value)| target_value(name, key, value)))
        .collect()
}

fn measurements_by_evaluator(steps: &[StepRecord]) -> Vec<EvaluatorMeasurements> {
    let mut series = Vec::<EvaluatorMeasurements>::new();
    for step in steps {
        for measurement in &step.measurements {
            let (evaluator, entry) = (measurement.evaluator.clone(), (step.step, measurement.clone()));
            match series.iter_mut().find(|known| known.evaluator == evaluator) {
                Some(known) => known.measurements.push(entry),
                None => series.push(EvaluatorMeasurements { evaluator, measurements: vec![entry] }),
            }
        }
    }
    series
}

fn analysis_gaps(history_entry: &HistoryEntry, series: &[EvaluatorMeasurements]) -> Vec<ObservationGap> {
    let run = &history_entry.summary;
    let mut gaps = Vec::new();
    if !run.started.task.is_rollout() {
        return gaps;
    }
    if run.started.policy.analysis.evaluators.is_empty() {
        gaps.push(ObservationGap::NothingMeasured);
    } else {
        let unmeasured =
            run.nonempty_steps().filter(|step| step.passed.is_some() && step.measurements.is_empty()).count();
        gaps.extend((unmeasured > 0).then_some(ObservationGap::StepsNotMeasured(unmeasured)));
    }
    gaps.extend(series.iter().flat_map(measurement_gaps));
    gaps
}

fn pod_gaps(pods: &ReportPods, status: ReportStatus, check: Option<&FinalCheck>) -> Vec<ObservationGap> {
    let ReportPods::Listed(rows) = pods else { return vec![ObservationGap::PodsNotRecorded] };
    let excluded = rows.iter().filter(|row| is_excluded(row)).map(|row| row.name.clone()).collect::<Vec<_>>();
    let excluded = (!excluded.is_empty()).then_some(ObservationGap::Excluded(excluded));
    let live_gap = check.and_then(|check| match check {
        FinalCheck::Read { pods, with_values, .. } => (status.has_succeeded() && with_values < pods)
            .then(|| ObservationGap::WithoutValues { pods: pods - with_values, of: *pods }),
        FinalCheck::WorkloadGone => Some(ObservationGap::WorkloadGone),
        FinalCheck::Unknown { reason } => Some(ObservationGap::PodsNotRead(reason.clone())),
    });
    excluded.into_iter().chain(live_gap).collect()
}

const fn is_excluded(row: &PodRow) -> bool {
    match row.disposition {
        PodDisposition::Selected { .. } | PodDisposition::Superseded => false,
        PodDisposition::Skipped | PodDisposition::Evicted | PodDisposition::Foreign => true,
    }
}

/// Evaluators that use a control group.
const USES_CONTROL_GROUP: [&str; 4] =
    [cpu_throttling::NAME, cpu_pressure::NAME, cpu_starvation::NAME, memory_pressure::NAME];

fn measurement_gaps(series: &EvaluatorMeasurements) -> Vec<ObservationGap> {
    let of = series.measurements.len();
    let count = |predicate: fn(&Measurement) -> bool| {
        series.measurements.iter().filter(|(_, measurement)| predicate(measurement)).count()
    };
    let mut gaps = Vec::new();
    let evaluator = || series.evaluator.clone();
    let inconclusive = count(|measurement| match &measurement.outcome {
        MeasurementOutcome::Judged(Verdict::Inconclusive { .. }) | MeasurementOutcome::Error { .. } => true,
        MeasurementOutcome::Judged(Verdict::Pass | Verdict::Fail | Verdict::Skipped) => false,
    });
    if inconclusive > 0 {
        gaps.push(ObservationGap::Inconclusive { evaluator: evaluator(), count: inconclusive, of });
    }
    let without_control = count(|measurement| measurement.control.is_empty() && !measurement.canary.is_empty());
    if without_control > 0 && USES_CONTROL_GROUP.contains(&series.evaluator.as_str()) {
        gaps.push(ObservationGap::NoControl { evaluator: evaluator(), count: without_control, of });
    }
    gaps
}

/// Whether new pods get the values of a validated run.
fn new_pod_values(run: &Run, inputs: ReportInputs<'_>) -> NewPodValues {
    let (workload, pods) = match inputs.live {
        LiveWorkload::Present { workload, pods } => (&**workload, pods),
        LiveWorkload::Unreadable(_) => return NewPodValues::NotKnown,
        LiveWorkload::Gone => return NewPodValues::NotApplicable,
    };
    let standing = WorkloadFacts::of(workload, pods.values(), inputs.record).into_standing();
    let template_values =
        standing.pod_only.replacements(&standing.values().settings().chain(run.started.target.settings()).collect());

    if template_values.is_empty() && workload.template.gives_all(&run.started.target) {
        NewPodValues::InTemplate
    } else if matches!(inputs.next.step, NextStep::Deploy(_)) {
        NewPodValues::WithNextDeploy
    } else {
        NewPodValues::OnThesePodsOnly { template_values }
    }
}

fn rollback_option(
    status: ReportStatus,
    later: Option<u32>,
    inputs: ReportInputs<'_>,
    check: Option<&FinalCheck>,
    now: Timestamp,
) -> RollbackOption {
    let last = inputs.record.run.as_ref();
    let undo = if let LiveWorkload::Present { workload, pods } = inputs.live {
        Some(Undo::of(&WorkloadFacts::of(workload, pods.values(), inputs.record), now))
    } else {
        None
    };
    let is_possible = |step: &Suggestion| step.verb != Verb::Evict || inputs.next.commands().contains(step);
    let next_step = undo.as_ref().and_then(|undo| undo.commands().into_iter().find(is_possible));

    if let Some(step) = next_step.filter(|_| check.is_some_and(FinalCheck::keeps_values)) {
        RollbackOption::Command(Box::new(step))
    } else if check.is_some_and(FinalCheck::template_keeps_values) {
        RollbackOption::InTemplate
    } else if *inputs.live == LiveWorkload::Gone {
        RollbackOption::WorkloadGone
    } else if matches!(status, ReportStatus::RolledBack | ReportStatus::Undone) {
        RollbackOption::Nothing
    } else if let Some(later) = later {
        RollbackOption::LaterRun(later)
    } else if undo.map_or_else(|| last.is_some_and(can_roll_back), |undo| undo.can_roll_back()) {
        RollbackOption::Command(Box::new(command("rollback", inputs.workload)))
    } else {
        RollbackOption::InTemplate
    }
}
