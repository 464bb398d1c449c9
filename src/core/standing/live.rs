//! Whether a validated value has outlasted the changes of its workload.

use std::collections::BTreeMap;

use super::ledger::baselines;
use super::{LapseReason, had_before, is_target_of};
use crate::core::journal::{Denial, RunSummary};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, entries, from_entries, value_of};
use crate::core::run::outcome::RunOutcome;

/// A container, a key and its amount.
pub(super) type Value<'a> = (&'a String, ResourceKey, u64);

/// A record and its workload.
pub(crate) struct Facts<'a> {
    /// The runs that have ended, oldest first.
    pub runs: &'a [RunSummary],
    pub denied: &'a BTreeMap<String, Denial>,
    /// Empty if the workload is gone.
    pub template: &'a ContainerResources,
    pub pods: &'a [&'a PodView],
}

pub(crate) fn pod_has(pod: &PodView, (name, key, value): Value<'_>) -> bool {
    pod.containers.get(name.as_str()).is_some_and(|container| container.desired.get(key) == Some(value))
}

impl Facts<'_> {
    pub(super) fn is_in_template(&self, (name, key, value): Value<'_>) -> bool {
        value_of(self.template, name, key) == Some(value)
    }

    fn is_on_a_pod(&self, value: Value<'_>) -> bool {
        self.pods.iter().any(|pod| pod_has(pod, value))
    }

    /// Why a value that run `number` has validated does not stand. `is_restored` says that the template has the value
    /// of a rollback in its place.
    pub(super) fn lapse(
        &self,
        value @ (name, key, _): Value<'_>,
        number: u32,
        is_restored: bool,
    ) -> Option<LapseReason> {
        let index = self.runs.iter().rposition(|run| run.started.run == number)?;
        let (run, later) = (&self.runs[index], &self.runs[index + 1..]);
        if let Some(denial) = self.denied.get(run.started.revision.full()) {
            return Some(LapseReason::Denied(Box::new(denial.clone())));
        }
        if is_restored || self.template.is_empty() || self.is_in_template(value) {
            return None;
        }
        if let Some(current) =
            value_of(self.template, name, key).filter(|current| !self.explains(index, (name, key, *current)))
        {
            return Some(LapseReason::Overtaken(from_entries([(name, key, current)].into_iter())));
        }
        let is_persisted = |run: &RunSummary| run.outcome == RunOutcome::Persisted && self.template.contains_key(name);
        let saw_it = |run: &RunSummary| value_of(&run.started.template, name, key) == Some(value.2);
        if is_persisted(run) || later.iter().any(saw_it) {
            return Some(LapseReason::Reverted);
        }
        let has_container =
            self.template.contains_key(name) || self.pods.iter().any(|pod| pod.containers.get(name).is_some());
        let has_moved_on = later.iter().filter(|run| run.is_validated()).any(|run| {
            let is_present = |value| self.is_in_template(value) || self.is_on_a_pod(value);
            run.outcome == RunOutcome::Persisted || entries(&run.started.target).any(is_present)
        });
        let is_superseded = matches!(run.outcome, RunOutcome::Superseded { .. });
        (!has_container || ((has_moved_on || is_superseded) && !self.is_on_a_pod(value))).then_some(LapseReason::Lost)
    }

    /// Whether this value of the template predates the run. A manifest that was not updated yet brings it back.
    fn explains(&self, index: usize, (name, key, value): Value<'_>) -> bool {
        let (run, earlier) = (&self.runs[index], &self.runs[..index]);
        let had_it = |run: &RunSummary| baselines(run, name, key).any(|old| old == Some(value));
        let was_rejected = |run: &RunSummary| run.outcome.cause().is_some() && is_target_of(run, (name, key, value));
        had_before(run, (name, key, value))
            // The run's start has taken back the adoption of the run that it supersedes.
            || (run.started.supersedes.is_some() && earlier.last().is_some_and(|run| had_before(run, (name, key, value))))
            // An older version did not record the template, which the pods had before one of the earlier runs.
            || (run.started.template.is_empty() && earlier.iter().any(had_it))
            // Up to 0.3.0, the run that adopts restored values repeats the template of the rolled-back one.
            || earlier.last().is_some_and(was_rejected)
    }
}
