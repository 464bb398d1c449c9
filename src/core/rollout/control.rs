//! The rules of `resume`, `rollback` and `abort`: which run each applies to, and what it records first.

use crate::core::model::resources::{ContainerResources, format_values, restrict_to_keys};
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::capacity::preemption::RollbackCapacity;
use crate::core::preflight::start_decision::can_roll_back;
use crate::core::record::journal::{Entry, PodDisposition, Record, Run, RunStarted, Stage};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::lowered;
use crate::core::record::standing::timeline::{EarlyDeploy, ReplacedEdits, ValueTimelines};
use crate::core::rollout::undo::Obstacle;
use crate::core::rollout::undo::to_run::Destination;

/// An action on a recorded run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ControlAction {
    Resume,
    RollBack,
    Abort,
}

/// The run and step that the user confirmed. The record may change while the prompt is open.
#[derive(Clone, Debug)]
pub struct ControlIntent {
    pub action: ControlAction,
    /// The run number.
    run: u32,
    /// The step whose analysis is skipped.
    skipped_step: Option<usize>,
    /// The step after which the run was waiting for approval.
    approved_step: Option<usize>,
    /// Pods had the run's values at the prompt.
    has_pods_to_restore: bool,
    /// What a rollback undoes besides the run.
    replaced_edits: Option<ReplacedEdits>,
    /// The values may be tried again without `allow`.
    withdraws_nothing: bool,
    /// The run to record first, if the last one has not made the change.
    new_run: Option<Box<RunStarted>>,
    /// What was added since the run of `--to-run`.
    unremovable: ContainerResources,
}

/// Why an action does not apply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControlError {
    NoRun,
    Ended {
        run: u32,
    },
    RolledBack {
        run: u32,
    },
    /// The last change is undone, but the values of `run` still stand. A rollback to `to_run` would undo them.
    EarlierRunStands {
        run: u32,
        to_run: u32,
    },
    /// The record lacks the run of `--to-run`.
    UnknownRun {
        run: u32,
        recorded: Vec<u32>,
    },
    /// The workload has the values of `--to-run`.
    AlreadyAt(Destination),
    /// This run is unfinished, or an admission policy would bring values back, so `--to-run` must wait.
    NotSettled {
        run: u32,
        has_policy: bool,
    },
    /// Neither a pod nor the template has the last change.
    Undone,
    /// The pods need no rollback, but other steps remain.
    UndoUnfinished,
    /// A release has cut the values of the last run further, which this command undoes.
    Overtaken {
        undo: Box<Suggestion>,
    },
    /// The last change is in effect, and no rollback may undo it.
    Blocked(Box<Obstacle>),
    /// A container cannot have these earlier amounts beside its other values.
    NotRestorable {
        old: ContainerResources,
    },
    /// An admission policy put the values into the template, so new pods would get them again.
    Persisted {
        run: u32,
    },
    /// The template has the values of the last run, and the file that selected the workload has others.
    OtherValues {
        run: u32,
    },
    /// The template has the values of the file that selected the workload, and no run has brought them.
    DeployedEarly(EarlyDeploy),
    /// `--skip-analysis` was given, but no analysis is in progress.
    NotAnalyzing {
        run: u32,
    },
    /// Another run started after the confirmation.
    RunChanged {
        confirmed: u32,
        current: u32,
        /// Who started the current run.
        by: String,
    },
    /// The run advanced to another step after the confirmation.
    StepChanged {
        run: u32,
        confirmed: usize,
        current: usize,
    },
    /// Restoring the old requests would preempt the pods that the message names.
    WouldPreempt {
        message: String,
    },
}

impl ControlAction {
    pub const fn subcommand(self) -> &'static str {
        match self {
            Self::Resume => "resume",
            Self::RollBack => "rollback",
            Self::Abort => "abort",
        }
    }

    /// Selects the run to act on.
    pub fn select(self, record: &Record, skip_analysis: bool) -> Result<(&Run, ControlIntent), ControlError> {
        self.select_given_pods(record, skip_analysis, false)
    }

    /// Like [`Self::select`], but rolls a run back again if pods have its values, as they do after a GitOps sync.
    pub(crate) fn select_given_pods(
        self,
        record: &Record,
        skip_analysis: bool,
        has_pods_to_restore: bool,
    ) -> Result<(&Run, ControlIntent), ControlError> {
        let run = record.run.as_ref().ok_or(ControlError::NoRun)?;
        let (number, is_rollback) = (run.started.run, self == Self::RollBack);
        if let Some(outcome) = run.outcome()
            && !(is_rollback && (can_roll_back(run) || has_pods_to_restore && outcome.cause().is_some()))
        {
            return Err(if matches!(outcome, RunOutcome::RolledBack { .. }) {
                ControlError::RolledBack { run: number }
            } else if is_rollback && matches!(outcome, RunOutcome::Persisted) {
                ControlError::Persisted { run: number }
            } else {
                ControlError::Ended { run: number }
            });
        }
        let skipped_step = if !skip_analysis {
            None
        } else if let Stage::Analyzing { step, .. } = run.stage {
            Some(step)
        } else {
            return Err(ControlError::NotAnalyzing { run: number });
        };
        let approved_step = run.awaited_approval().filter(|_| self == Self::Resume);
        Ok((
            run,
            ControlIntent {
                action: self,
                run: number,
                skipped_step,
                approved_step,
                has_pods_to_restore,
                replaced_edits: None,
                withdraws_nothing: false,
                new_run: None,
                unremovable: ContainerResources::new(),
            },
        ))
    }

    /// The entry that records a rollback or abort, so that `resume` continues it however early this process stops. It
    /// also reopens a finished run.
    fn request_entry(self, run: &Run, by: &str) -> Option<Entry> {
        let is_abort = match self {
            Self::Resume => return None,
            Self::RollBack => false,
            Self::Abort => true,
        };
        // A rollback that is already in progress keeps its cause.
        let is_recorded = matches!(run.stage, Stage::RollingBack { is_abort: recorded, .. } if recorded == is_abort);
        (!is_recorded).then(|| Entry::RollbackStarted { cause: Cause::Requested { by: by.to_owned() }, is_abort })
    }

    /// Whether the action moves pods back to their old values.
    pub const fn restores(self, run: &Run) -> bool {
        match self {
            Self::Resume => matches!(run.stage, Stage::RollingBack { is_abort: false, .. }),
            Self::RollBack => true,
            Self::Abort => false,
        }
    }

    /// Whether the run still has steps to analyze after this action.
    pub(crate) fn needs_metrics(self, run: &Run) -> bool {
        self == Self::Resume && !matches!(run.stage, Stage::RollingBack { .. } | Stage::Persisting { .. })
    }

    /// The number of pods that the action affects: all eligible pods if the run goes forward, else the resized ones.
    pub(crate) fn affected_pods(self, run: &Run) -> usize {
        if self == Self::Resume && !self.restores(run) { run.started.eligible } else { resized_pods(run) }
    }
}

impl ControlIntent {
    /// Whether it is a rollback that finds no pod with the run's values.
    pub(crate) fn restores_no_pod(&self, run: &Run) -> bool {
        self.action == ControlAction::RollBack && !self.has_pods_to_restore && resized_pods(run) == 0
    }

    /// The rollback of a change that `started` stands for.
    pub(super) fn of_new_run(started: RunStarted, replaced: ReplacedEdits) -> Self {
        Self {
            action: ControlAction::RollBack,
            run: started.run - 1,
            skipped_step: None,
            approved_step: None,
            has_pods_to_restore: true,
            replaced_edits: Some(replaced),
            withdraws_nothing: false,
            new_run: Some(Box::new(started)),
            unremovable: ContainerResources::new(),
        }
    }

    pub(super) fn leaving(self, unremovable: ContainerResources) -> Self {
        Self { unremovable, ..self }
    }

    pub(crate) fn unremovable_warning(&self) -> Option<String> {
        let values = Some(&self.unremovable).filter(|values| !values.is_empty())?;
        Some(format!("no resize can remove {}: revert that in git", format_values(values)))
    }

    /// Extends a rollback to the earlier runs of the same change.
    pub(super) fn undoing_edits(self, run: &Run, edits: Option<ReplacedEdits>) -> Self {
        Self { replaced_edits: edits_to_undo(run, edits), ..self }
    }

    /// For `rollback --from git`, which withdraws nothing, and leaves the raises of earlier runs.
    pub(crate) fn for_unmerged_branch(self) -> Self {
        let only_cuts = |ReplacedEdits { edits, before }| {
            let edits = lowered(&edits, [&before]);
            (!edits.is_empty()).then(|| ReplacedEdits { before: restrict_to_keys(&before, &edits), edits })
        };
        Self { withdraws_nothing: true, replaced_edits: self.replaced_edits.and_then(only_cuts), ..self }
    }

    /// The run with the baselines that this rollback restores.
    pub(crate) fn applied_to(&self, run: &Run) -> Run {
        undoing(run, self.replaced_edits.clone())
    }

    /// The entries to record before the first reconcile. Repeats the checks of `select`, now that the lease is held.
    pub fn first_entries(&self, record: &Record, by: &str) -> Result<Vec<Entry>, ControlError> {
        if let Some(run) = record.run.as_ref().filter(|run| run.started.run != self.run) {
            return Err(ControlError::RunChanged { confirmed: self.run, current: run.started.run, by: run.by.clone() });
        }
        if let Some(started) = &self.new_run {
            if let Some(run) = record.active() {
                return Err(ControlError::RunChanged {
                    confirmed: started.run,
                    current: run.started.run,
                    by: run.by.clone(),
                });
            }
            let request = Entry::RollbackStarted { cause: Cause::Requested { by: by.to_owned() }, is_abort: false };
            let edits = self.replaced_edits.clone().map(Entry::EditsUndone);
            return Ok([Entry::RunStarted(started.clone()), request].into_iter().chain(edits).collect());
        }

        let (run, rechecked) =
            self.action.select_given_pods(record, self.skipped_step.is_some(), self.has_pods_to_restore)?;
        match self.approved_step.zip(rechecked.approved_step) {
            Some((confirmed, step)) if confirmed == step => {
                return Ok(vec![Entry::Approved { step, by: by.to_owned() }]);
            }
            Some((confirmed, current)) => return Err(ControlError::StepChanged { run: self.run, confirmed, current }),
            None => {}
        }
        match self.skipped_step.zip(rechecked.skipped_step) {
            Some((confirmed, step)) if confirmed == step => Ok(vec![Entry::Passed { step, throttling: None }]),
            Some((confirmed, current)) => Err(ControlError::StepChanged { run: self.run, confirmed, current }),
            None => {
                let Some(request) = self.action.request_entry(run, by) else { return Ok(Vec::new()) };
                let mut entries = vec![request];
                entries.extend(self.replaced_edits.clone().map(Entry::EditsUndone));
                let revision = run.started.revision.clone();
                let was_rolled_back = run.outcome().is_some_and(|outcome| outcome.cause().is_some());
                if self.withdraws_nothing && !was_rolled_back && record.denial(&revision).is_none() {
                    entries.push(Entry::Allowed { revision, amounts: Some(run.started.template.clone()) });
                }
                Ok(entries)
            }
        }
    }
}

impl ControlError {
    /// Whether there is nothing to do, which counts as success in a fleet.
    pub(crate) const fn is_noop(&self) -> bool {
        matches!(
            self,
            Self::NoRun
                | Self::Undone
                | Self::UndoUnfinished
                | Self::Ended { .. }
                | Self::RolledBack { .. }
                | Self::EarlierRunStands { .. }
                | Self::OtherValues { .. }
        )
    }
}

/// A rollback that has begun keeps its goal, so a failed canary returns to the edit before it.
fn edits_to_undo(run: &Run, edits: Option<ReplacedEdits>) -> Option<ReplacedEdits> {
    let has_begun =
        ControlAction::Resume.restores(run) || run.outcome().is_some_and(|outcome| outcome.cause().is_some());
    if has_begun || run.pods.is_empty() { None } else { edits }
}

/// The run with the baselines from before its branch.
pub(crate) fn with_edits_undone(run: &Run, timelines: &ValueTimelines) -> Run {
    undoing(run, edits_to_undo(run, timelines.edits_replaced_by(&run.started)))
}

fn undoing(run: &Run, edits: Option<ReplacedEdits>) -> Run {
    let mut undone = run.clone();
    if let Some(replaced) = edits {
        undone.undo_edits(replaced);
    }
    undone
}

/// The values of the run that are below those that a rollback restores.
pub(crate) fn lowered_by_run(run: &Run) -> ContainerResources {
    lowered(&run.started.target, &run.distinct_baselines())
}

/// The restored values that are below those of the run.
pub(crate) fn lowered_by_rollback(run: &Run) -> ContainerResources {
    let target = &run.started.target;
    let baselines = run.distinct_baselines();
    let cuts =
        baselines.iter().map(|baseline| lowered(&restrict_to_keys(baseline, target), [target])).collect::<Vec<_>>();
    cuts.iter().rev().flat_map(ContainerResources::settings).collect()
}

/// The highest amounts that a rollback of the run restores.
pub(crate) fn restored_by_rollback(run: &Run) -> ContainerResources {
    let baselines = run.distinct_baselines();
    let baselines = baselines.iter().chain(run.started.task.before());
    let mut values = baselines.flat_map(ContainerResources::settings).collect::<Vec<_>>();

    values.sort_by_key(|value| value.amount);
    restrict_to_keys(&values.into_iter().collect(), &run.started.target)
}

/// The number of pods that the run has patched and no other client has changed since.
pub(crate) fn resized_pods(run: &Run) -> usize {
    run.pods.values().filter(|pod| pod.disposition != PodDisposition::Foreign).count()
}

/// Whether the run's values are validated and in the template, so that a file with other values must not undo them.
pub(crate) fn is_persisted(run: &Run, workload: &WorkloadView) -> bool {
    let is_delivered = run.is_validated() && workload.template.gives_all(&run.started.template_target());
    is_delivered || run.outcome() == Some(&RunOutcome::Persisted)
}

/// Refuses a rollback that would preempt other pods, unless the command or the run allows that.
pub(crate) fn check_preemption(
    capacity: &RollbackCapacity,
    run: &Run,
    allow_preemption: bool,
) -> Result<(), ControlError> {
    match &capacity.preemption {
        Some(message) if !allow_preemption && !run.started.policy.allow_preemption => {
            Err(ControlError::WouldPreempt { message: message.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
pub(crate) mod tests;
