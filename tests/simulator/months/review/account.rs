//! The oracle's account of which values of one workload have had their canary. It is kept from git's contents, the events
//! that commands print and the cluster's objects, and uses none of kapr's code.

use std::collections::BTreeSet;

use serde_json::Value;

use super::forge::Branch;
use crate::command_line::text;
use crate::months::intent::{Values, has, target_of};
use crate::months::steps::SLOTS;
use crate::months::world::State;

#[derive(Default, Debug)]
pub struct Account {
    /// By slot, the quantity that may be merged: the last one that a canary validated or a rollback restored.
    proven: Values,
    /// The values of each run that failed, was rolled back by hand or was reverted, until `allow`.
    rejected: Vec<Values>,
    /// Every slot and quantity that a canary has validated.
    ever_validated: BTreeSet<(usize, String)>,
    /// Those of them that may stand again, because a later run was rolled back.
    revived: BTreeSet<(usize, String)>,
    /// The values that `adopt` has last seen into the template.
    persisted: Values,
    /// The last run of `rollout`.
    last_canary: Option<Canary>,
}

#[derive(Debug)]
struct Canary {
    number: u64,
    values: Values,
    /// `adopt` has taken it into the template, in place of other values.
    is_merged: bool,
}

/// What a command has printed about a workload's run.
#[derive(Debug)]
pub struct Run {
    number: u64,
    pub values: Values,
    pub outcome: String,
}

impl Run {
    pub fn in_events(events: &[Value]) -> Option<Self> {
        let started = events.iter().rfind(|event| event["kind"] == "Started")?;
        let result = events.iter().rfind(|event| event["kind"] == "Result");
        let outcome = result.map_or("", |result| text(&result["outcome"])).to_owned();
        Some(Self { number: started["run"].as_u64().unwrap(), values: target_of(started), outcome })
    }

    fn is_validated(&self) -> bool {
        self.outcome.starts_with("Validated") || self.outcome == "Persisted"
    }
}

impl Branch {
    /// HEAD's values where the merge base has others.
    pub fn changes(&self) -> Values {
        let changed = (0..SLOTS.len()).filter(|slot| self.base[*slot] != self.head[*slot]);
        changed.map(|slot| (slot, self.head[slot].clone())).collect()
    }
}

impl Account {
    pub fn note_rollout(&mut self, run: &Run, after: &State) {
        if run.is_validated() {
            self.proven.extend(run.values.clone());
            self.ever_validated.extend(run.values.clone());
            self.revived.retain(|(slot, _)| !run.values.contains_key(slot));
        } else {
            self.rejected.push(run.values.clone());
            // After a merge by hand, the template has the failed values, and only old pods have the restored ones.
            for (slot, failed) in run.values.iter().filter(|(slot, failed)| after.template[**slot] == **failed) {
                if let Some(pod) = after.pods.iter().find(|pod| pod[*slot] != *failed) {
                    self.proven.insert(*slot, pod[*slot].clone());
                }
            }
        }
        if self.last_canary.as_ref().is_none_or(|last| last.number != run.number) {
            self.last_canary = Some(Canary { number: run.number, values: run.values.clone(), is_merged: false });
        }
    }

    pub fn note_adoption(&mut self, run: &Run, before: &State) {
        if run.outcome != "Persisted" {
            return;
        }
        self.persisted.extend(run.values.clone());
        if let Some(canary) = self.last_canary.as_mut().filter(|canary| canary.number == run.number) {
            canary.is_merged |= canary.values.iter().all(|(slot, quantity)| before.template[*slot] != *quantity);
        }
    }

    pub fn note_rollback(&mut self, run: &Run, before: &State, after: &State) {
        if run.outcome != "RolledBack" {
            return;
        }
        for slot in run.values.keys() {
            let restored = &after.pods[0][*slot];
            if *restored != before.pods[0][*slot] || self.proven.get(slot) == run.values.get(slot) {
                self.proven.insert(*slot, restored.clone());
            }
        }
        if self.last_canary.take_if(|canary| canary.number == run.number).is_some() {
            self.rejected.push(run.values.clone());
        }
        let is_rejected =
            |(slot, quantity): &&(usize, String)| self.rejected.iter().any(|values| values.get(slot) == Some(quantity));
        self.revived = self.ever_validated.iter().filter(|value| !is_rejected(value)).cloned().collect();
    }

    /// The team has reverted a merge, and deployed that.
    pub fn note_revert(&mut self, before: &State, after: &State) {
        let is_reverted = |canary: &mut Canary| {
            let is_gone = canary.values.iter().all(|(slot, quantity)| after.template[*slot] != *quantity);
            canary.is_merged && has(&before.git, &canary.values) && before.git != after.git && is_gone
        };
        if let Some(canary) = self.last_canary.take_if(is_reverted) {
            self.proven.retain(|slot, _| !canary.values.contains_key(slot));
            self.revived.retain(|(slot, _)| !canary.values.contains_key(slot));
            self.rejected.push(canary.values);
        }
    }

    pub fn note_allow(&mut self) {
        self.rejected.clear();
    }

    /// A changed slot in which the deployed branch or the template has a third value.
    pub fn stale_slot(&self, branch: &Branch, now: &State) -> Option<usize> {
        branch.changes().into_keys().find(|&slot| {
            let is_third = |quantity: &String| *quantity != branch.base[slot] && *quantity != branch.head[slot];
            let in_template = &now.template[slot];
            is_third(&branch.deployed[slot])
                || (is_third(in_template) && self.persisted.get(&slot) != Some(in_template))
        })
    }

    /// Whether the branch has all values of a rejected run, and needs a canary for one of them.
    pub fn is_rejected(&self, branch: &Branch, now: &State) -> bool {
        let changes = branch.changes();
        let needs_canary =
            |(slot, quantity): (&usize, &String)| changes.contains_key(slot) && !self.may_merge(*slot, quantity, now);
        self.rejected.iter().any(|values| has(&branch.head, values) && values.iter().any(needs_canary))
    }

    /// Whether one of the branch's values needs a canary.
    pub fn is_unvalidated(&self, branch: &Branch, now: &State) -> bool {
        branch.changes().iter().any(|(slot, quantity)| !self.may_merge(*slot, quantity, now))
    }

    fn may_merge(&self, slot: usize, quantity: &String, now: &State) -> bool {
        let is_revived = self.revived.contains(&(slot, quantity.clone()));
        self.proven.get(&slot) == Some(quantity) || is_revived || now.template[slot] == *quantity
    }

    /// What is wrong with the run that `rollout --from git` has started, and with the pods after it.
    pub fn check_rollout(&self, run: Option<&Run>, branch: &Branch, before: &State, after: &State) -> Option<String> {
        let Some(run) = run else {
            return (before.pods != after.pods).then(|| "its pods changed without a run".to_owned());
        };
        let changes = branch.changes();
        // The run may put git's value back in place of an earlier edit.
        let had_a_canary = |slot: &usize| self.ever_validated.iter().any(|(other, _)| other == slot);
        let is_foreign = |(slot, quantity): &(&usize, &String)| {
            branch.head[**slot] != **quantity || !(changes.contains_key(*slot) || had_a_canary(slot))
        };
        let is_new_on_a_pod = |slot: &usize| {
            let was_there = |quantity: &String| before.pods.iter().any(|pod| pod[*slot] == *quantity);
            after.pods.iter().any(|pod| pod[*slot] != branch.head[*slot] && !was_there(&pod[*slot]))
        };
        if let Some((_, quantity)) = run.values.iter().find(is_foreign) {
            Some(format!("it rolls out {quantity}, and the branch changes {changes:?}"))
        } else if let Some(slot) = (0..SLOTS.len()).find(is_new_on_a_pod) {
            Some(format!("a pod gets another {:?} than the branch has", SLOTS[slot]))
        } else if let Some(slot) = self.stale_slot(branch, before) {
            Some(format!("it rolls out a branch that is stale in {:?}", SLOTS[slot]))
        } else if self.is_rejected(branch, before) {
            Some(format!("it rolls out {:?}, although {:?} were rejected", run.values, self.rejected))
        } else {
            None
        }
    }

    /// What is wrong with a merge that has changed the deployed branch from `before.git` to `after.git`.
    pub fn check_merge(&self, branch: &Branch, before: &State, after: &State) -> Option<String> {
        let mut merged = (0..SLOTS.len()).filter(|slot| before.git[*slot] != after.git[*slot]);
        if let Some(slot) = merged.find(|slot| !self.may_merge(*slot, &after.git[*slot], before)) {
            return Some(format!("{} is merged, and only {:?} may be", after.git[slot], self.proven));
        }
        self.stale_slot(branch, before).map(|slot| format!("a branch that is stale in {:?} is merged", SLOTS[slot]))
    }
}
