//! The run that `rollback` rolls back, and the baselines that its pods get.

use jiff::Timestamp;

use super::{Rollback, Undo};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::command;
use crate::core::record::journal::{Append, Record, Run, RunTask};
use crate::core::record::standing::WorkloadFacts;
use crate::core::record::standing::timeline::{Change, ReplacedEdits};
use crate::core::rollout::control::{ControlAction, ControlError, ControlIntent};
use crate::core::rollout::final_check::rollback::{has_pods_to_restore, with_current_pods};

/// What has selected the workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RollbackScope {
    Name,
    /// Only its last run counts, and not what was deployed before that.
    File,
    /// Only the unmerged cuts of the branch count.
    Branch,
}

pub(crate) struct SelectedRollback {
    /// With the pods and baselines that the rollback will find.
    pub run: Run,
    pub intent: ControlIntent,
}

impl Undo {
    pub(crate) fn select(
        &self,
        scope: RollbackScope,
        facts: &WorkloadFacts<'_>,
        now: Timestamp,
    ) -> Result<SelectedRollback, ControlError> {
        if let Some(obstacle) = self.obstacle.as_ref().filter(|_| scope == RollbackScope::Name) {
            return Err(ControlError::Blocked(Box::new(obstacle.clone())));
        }

        let selected = match (scope, self.rollback, &self.change) {
            (RollbackScope::Name, Rollback::NewRun, Some(change)) => start_run(change, None, facts, now)?,
            (RollbackScope::Name | RollbackScope::File, ..) if self.is_overtaken => {
                let restore = self.decreases().into_iter().find_map(|decrease| decrease.restore);
                let undo =
                    restore.filter(|_| !self.can_roll_back()).unwrap_or_else(|| command("rollback", &self.workload));
                return Err(ControlError::Overtaken { undo: Box::new(undo) });
            }
            (RollbackScope::Name, Rollback::Nothing, _) => return Err(self.why_nothing(facts.record)),
            (RollbackScope::Name | RollbackScope::File | RollbackScope::Branch, ..) => self.reopen(scope, facts)?,
        };
        Ok(SelectedRollback { run: with_current_pods(&selected.run, facts), ..selected })
    }

    fn why_nothing(&self, record: &Record) -> ControlError {
        if !self.steps.is_empty() {
            return ControlError::UndoUnfinished;
        }
        ControlAction::RollBack.select(record, false).err().unwrap_or(ControlError::Undone)
    }

    fn reopen(&self, scope: RollbackScope, facts: &WorkloadFacts<'_>) -> Result<SelectedRollback, ControlError> {
        let record = facts.record;
        let has_pods = record.run.as_ref().is_some_and(|run| has_pods_to_restore(run, facts));
        let (run, intent) = ControlAction::RollBack.select_given_pods(record, false, has_pods)?;

        let mut intent = intent.undoing_edits(run, self.edits(scope, run));
        if scope == RollbackScope::Branch {
            intent = intent.for_unmerged_branch();
        }
        Ok(SelectedRollback { run: intent.applied_to(run), intent })
    }

    /// What the earlier runs of the same change have set.
    fn edits(&self, scope: RollbackScope, run: &Run) -> Option<ReplacedEdits> {
        let mut replaced = self.branch_edits.clone().unwrap_or_default();
        let own = self.change.iter().filter(|change| change.run == Some(run.started.run));
        for value in own.flat_map(|change| &change.values).filter(|value| value.is_repeated) {
            let is_in_scope = match scope {
                RollbackScope::Name => true,
                RollbackScope::File => !run.started.template.gives(&value.new),
                RollbackScope::Branch => false,
            };
            if is_in_scope && let Some(old) = value.restored() {
                replaced.edits.set(value.new.clone());
                replaced.before.set(old);
            }
        }
        (!replaced.edits.is_empty()).then_some(replaced)
    }
}

pub(super) fn start_run(
    change: &Change,
    to_run: Option<u32>,
    facts: &WorkloadFacts<'_>,
    now: Timestamp,
) -> Result<SelectedRollback, ControlError> {
    let WorkloadFacts { workload, record, .. } = *facts;
    let replaced = ReplacedEdits { edits: change.new_values(), before: change.old_values() };
    let before = complete_values(&replaced.before, facts);
    let values = Recommendation::new(workload.reference.clone(), replaced.edits.clone()).ok();
    let (before, values) =
        before.zip(values).ok_or_else(|| ControlError::NotRestorable { old: replaced.before.clone() })?;

    let task = RunTask::Undo { of_run: change.by.run(), before, to_run };
    // Records and JSON have this text.
    let author = change.by.run().map_or_else(|| "a release".to_owned(), |run| format!("run {run}"));
    let origin = to_run.map_or_else(|| format!("the change by {author}"), |run| format!("the changes since run {run}"));
    let mut started = record.start_of(task, workload, &values, origin);
    if let Some(last) = record.all_runs().iter().rfind(|run| run.started.task.is_rollout()) {
        started.policy.deferred_timeout = last.started.policy.deferred_timeout;
        started.policy.resize_timeout = last.started.policy.resize_timeout;
    }

    let intent = ControlIntent::of_new_run(started, replaced);
    let append = Append::new(now, String::new(), intent.first_entries(record, "")?);
    let run = record.clone().append(append).ok().and_then(|record| record.run).ok_or(ControlError::NoRun)?;
    Ok(SelectedRollback { run, intent })
}

/// The `old` values beside the others of the template, or else beside those of the pods, which may have an unadopted run.
/// `None` if a request would be above its limit.
fn complete_values(old: &ContainerResources, facts: &WorkloadFacts<'_>) -> Option<ContainerResources> {
    let on_pods = facts.replicas.iter().map(|pod| overlaid(&pod.desired_of(old.keys()), old));
    overlaid(&facts.workload.template, old).or_else(|| on_pods.collect::<Option<Vec<_>>>()?.into_iter().min())
}

fn overlaid(current: &ContainerResources, old: &ContainerResources) -> Option<ContainerResources> {
    let mut values = old.clone();
    for (name, old) in &mut values {
        *old = current.get(name).copied().unwrap_or_default().with_implied_requests().overlaid(old);
    }

    let is_valid = values.values().all(|values| values.without_zero_limits().request_above_limit().is_none());
    is_valid.then_some(values)
}
