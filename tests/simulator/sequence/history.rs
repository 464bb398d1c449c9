//! What the oracle remembers of a workload from earlier output and snapshots.

use serde_json::Value;

use super::cluster::Snapshot;
use super::execution::{Observed, Target};
use super::steps::{Trouble, Verb};
use crate::invariants::contains;

const KEYS: [&str; 4] = ["/requests/cpu", "/requests/memory", "/limits/cpu", "/limits/memory"];

/// The last run of a workload. Values are those of the container `app`.
#[derive(Clone, Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts that the oracle has seen")]
pub struct LastRun {
    pub number: u64,
    /// The UID of the workload.
    pub owner: String,
    pub values: Value,
    /// The template or a pod had the values before the run, so having them is no sign of it.
    pub had_values_before: bool,
    /// Its last result, or an empty string if a later command may have changed that unseen.
    pub outcome: String,
    /// A release has since put another value for the same key into the template.
    pub is_overtaken: bool,
    /// A `rollback` has stopped early, and has said that it can be resumed.
    pub awaits_rollback: bool,
    /// Its startup check failed, and the template has not had the values since.
    pub failed_to_start: bool,
    /// The earlier runs that were rolled back, or may have been.
    pub rolled_back: Vec<RolledBack>,
}

#[derive(Clone, Debug)]
pub struct RolledBack {
    values: Value,
    /// The rollback was seen, and only the run can have brought the values.
    is_certain: bool,
}

/// Whether the template has a value of a run that was rolled back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UndoState {
    Finished,
    Unfinished,
    /// A process was killed or cut off, or the template had the value before the run.
    Unknown,
}

impl LastRun {
    pub fn is_validated(&self) -> bool {
        is_validated(&self.outcome)
    }

    fn into_rolled_back(mut self) -> Vec<RolledBack> {
        let was_seen = matches!(self.outcome.as_str(), "RolledBack" | "RollbackIncomplete");
        if was_seen || self.outcome.is_empty() {
            self.rolled_back.push(RolledBack { values: self.values, is_certain: was_seen && !self.had_values_before });
        } else {
            // A later run has decided on these keys.
            for earlier in &mut self.rolled_back {
                earlier.is_certain &=
                    KEYS.iter().all(|key| earlier.values.pointer(key).and(self.values.pointer(key)).is_none());
            }
        }
        self.rolled_back
    }

    /// Looks at the keys that this run does not set.
    pub fn earlier_undo(&self, now: &Snapshot) -> UndoState {
        let other_keys = KEYS.into_iter().filter(|key| self.values.pointer(key).is_none()).collect::<Vec<_>>();
        let is_in_template = |run: &&RolledBack| {
            other_keys
                .iter()
                .any(|key| now.template.pointer(key).is_some_and(|kept| run.values.pointer(key) == Some(kept)))
        };

        match self.rolled_back.iter().filter(is_in_template).map(|run| run.is_certain).max() {
            None => UndoState::Finished,
            Some(true) => UndoState::Unfinished,
            Some(false) => UndoState::Unknown,
        }
    }

    /// Takes note of a command.
    pub fn update(last: &mut Option<Self>, verb: Verb, observed: &Observed, target: Target) {
        let (Some(before), Some(after)) = (observed.before(target), observed.after(target)) else { return };
        if let Some(started) = observed.event(target, "Started").map(|event| &event.json) {
            let (number, values) = (started["run"].as_u64().unwrap_or_default(), started["target"]["app"].clone());
            if last.as_ref().is_none_or(|last| last.number != number || last.owner != after.uid) {
                let had_values_before =
                    contains(&before.template, &values) || before.pods.iter().any(|pod| contains(&pod.spec, &values));
                let earlier = last.take().filter(|last| last.owner == after.uid);
                let rolled_back = earlier.map_or_default(Self::into_rolled_back);
                *last = Some(Self {
                    number,
                    owner: after.uid.clone(),
                    values,
                    had_values_before,
                    rolled_back,
                    ..Self::default()
                });
            }
        }
        let Some(last) = last else { return };
        let has_outage = observed.first_trouble(|trouble| matches!(trouble, Trouble::Outage { .. })).is_some();
        if let Some(result) = observed.event(target, "Result") {
            observed.outcome(target).clone_into(&mut last.outcome);
            let has_stopped = matches!(last.outcome.as_str(), "Interrupted" | "TimedOut");
            last.awaits_rollback = verb == Verb::Rollback && has_stopped && !has_outage;
            last.failed_to_start = result.json["cause"]["reason"] == "StartupFailed";
        } else if !observed.troubles.is_empty() && !matches!(verb, Verb::Evict { .. } | Verb::PersistPolicy) {
            (last.outcome, last.awaits_rollback) = (String::new(), false);
        }
        last.is_overtaken &= last.is_validated();
        last.note(after);
    }

    /// Takes note of the workload's state.
    pub fn note(&mut self, now: &Snapshot) {
        let is_in_template = contains(&now.template, &self.values);
        self.failed_to_start &= !is_in_template && now.policies.is_empty();
        self.is_overtaken &= !is_in_template;
    }

    /// Takes note of a release.
    pub fn note_release(&mut self, before: &Snapshot, after: &Snapshot) {
        let cpu = |resources: &Value| resources["requests"]["cpu"].clone();
        let sets_cpu = !cpu(&self.values).is_null() && cpu(&before.template) != cpu(&after.template);
        self.is_overtaken |= sets_cpu && self.is_validated();
        self.note(after);
    }
}

pub fn is_validated(outcome: &str) -> bool {
    outcome.starts_with("Validated") || outcome == "Persisted"
}
