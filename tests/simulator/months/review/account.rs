//! The oracle's account of which values of one workload have had their canary. It is kept from git's contents, the events
//! that commands print and the cluster's objects, and uses none of kapr's code.

use std::collections::BTreeSet;

use serde_json::Value;

use super::forge::Branch;
use crate::command_line::text;
use crate::months::intent::{Values, has, target_of};
use crate::months::steps::SLOTS;
use crate::months::world::{Quantities, State};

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
    /// The canaries since git, the template and the pods last agreed, until a merge.
    change: Option<Change>,
    /// The last canary that has changed the pods' memory limit has raised it, to at least that of the template.
    pub has_raised_limit: bool,
}

/// Consecutive canaries, which a rollback undoes together.
#[derive(Debug)]
struct Change {
    /// What git, the template and the pods had before the first.
    origin: Quantities,
    validated_runs: BTreeSet<u64>,
}

/// A change that `adopt` has merged.
#[derive(Clone, Debug)]
pub struct Merge {
    before: Quantities,
    after: Quantities,
    pub canaries: usize,
}

impl Merge {
    /// What is wrong with the workload after this merge was undone.
    pub fn check_undo(&self, now: &State) -> Option<String> {
        let is_restored = now.git == self.before && now.is_in_sync();
        (!is_restored)
            .then(|| format!("{:?} was merged over {:?}, and the undo leaves {now:?}", self.after, self.before))
    }
}

impl State {
    fn is_in_sync(&self) -> bool {
        self.template == self.git && self.pods.iter().all(|pod| *pod == self.git)
    }
}

#[derive(Debug)]
struct Canary {
    number: u64,
    values: Values,
    /// `adopt` has taken it into the template, in place of other values.
    is_merged: bool,
    /// Set if nothing else has changed the values between the first canary of its change and the merge.
    merge: Option<Merge>,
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
    /// Whether the fetched upstream has another amount for one of the branch's changes.
    pub fn differs_upstream(&self) -> bool {
        !has(&self.upstream, &self.changes())
    }

    /// HEAD's values where the merge base has others.
    pub fn changes(&self) -> Values {
        let changed = (0..SLOTS.len()).filter(|slot| self.base[*slot] != self.head[*slot]);
        changed.map(|slot| (slot, self.head[slot].clone())).collect()
    }
}

impl Account {
    pub fn note_rollout(&mut self, run: &Run, before: &State, after: &State) {
        let limit = |values: &Quantities| values[1].trim_end_matches("Mi").parse::<u64>().ok();
        let [old, new] = [before, after].map(|state| state.pods.iter().filter_map(limit).min());
        if new != old {
            self.has_raised_limit = new > old && new >= limit(&after.template);
        }

        if before.is_in_sync() {
            self.change = Some(Change { origin: before.git.clone(), validated_runs: BTreeSet::new() });
        }
        if run.is_validated() {
            if let Some(change) = &mut self.change {
                change.validated_runs.insert(run.number);
            }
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
            self.last_canary =
                Some(Canary { number: run.number, values: run.values.clone(), is_merged: false, merge: None });
        }
    }

    pub fn note_adoption(&mut self, run: &Run, before: &State, after: &State) {
        if run.outcome != "Persisted" {
            return;
        }
        self.persisted.extend(run.values.clone());
        let change =
            self.change.take().filter(|change| change.origin == before.git && change.origin == before.template);
        if let Some(canary) = self.last_canary.as_mut().filter(|canary| canary.number == run.number) {
            canary.is_merged |= canary.values.iter().all(|(slot, quantity)| before.template[*slot] != *quantity);
            // A merge that changes nothing belongs to the change before it.
            if let Some(Change { origin, validated_runs }) = change.filter(|change| change.origin != after.git) {
                canary.merge = Some(Merge { before: origin, after: after.git.clone(), canaries: validated_runs.len() });
            }
        }
    }

    /// The merge that a rollback would undo, if the workload is still as that merge left it.
    pub fn last_merge(&self, now: &State) -> Option<Merge> {
        let merge = self.last_canary.as_ref()?.merge.as_ref()?;
        (merge.after == now.git && now.is_in_sync()).then(|| merge.clone())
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
        // A rollback passes over the quantities that a review has replaced.
        self.revived.retain(|(slot, quantity)| !run.values.contains_key(slot) || after.pods[0][*slot] == *quantity);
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

    /// Whether the last canary has validated the branch's values, and the pods have them while the template does not.
    pub fn awaits_merge(&self, branch: &Branch, now: &State) -> bool {
        let changes = branch.changes();
        let is_last_canary =
            self.last_canary.as_ref().is_some_and(|canary| canary.values == changes && !canary.is_merged);
        let is_on_pods = now.pods.iter().all(|pod| has(pod, &changes));
        is_last_canary && is_on_pods && now.template == branch.base && !self.is_unvalidated(branch, now)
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
