//! The oracle's account of what the team intends for one workload. It is kept from the team's steps, the events that
//! commands print and the cluster's objects, and uses none of kapr's code.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::steps::{SLOTS, Verb};
use super::world::{Quantities, State};
use crate::command_line::text;

/// Quantities by index of [`SLOTS`].
pub type Values = BTreeMap<usize, String>;

#[derive(Default, Debug)]
pub struct Intent {
    /// What git must have after `commit`. A slot is absent where more than one answer is right.
    wanted: Values,
    /// Slots and quantities that were rolled back or reverted.
    rejected: BTreeSet<(usize, String)>,
    last: Option<Run>,
    /// What git had before kapr's last commit, for the slots that it changed, and what that wrote.
    pub last_commit: Option<(Values, Values)>,
}

#[derive(Debug)]
struct Run {
    number: u64,
    values: Values,
    /// What was wanted when it started.
    wanted_before: Values,
    /// The last result, or an empty string.
    outcome: String,
    /// `adopt` started it, with values of earlier runs.
    is_from_adopt: bool,
    /// The team has edited the values in git since it started.
    met_an_edit: bool,
    /// An `adopt` of its validated values was killed.
    is_being_adopted: bool,
}

impl Run {
    fn is_validated(&self) -> bool {
        self.outcome.starts_with("Validated") || self.outcome == "Persisted"
    }
}

pub fn has(quantities: &Quantities, values: &Values) -> bool {
    values.iter().all(|(slot, quantity)| quantities[*slot] == *quantity)
}

/// The values of a `Started` event.
pub fn target_of(event: &Value) -> Values {
    let value = |(slot, [name, section, resource]): (usize, [&str; 3])| {
        Some((slot, event["target"][name][section][resource].as_str()?.to_owned()))
    };
    SLOTS.into_iter().enumerate().filter_map(value).collect()
}

impl Intent {
    /// Takes note of one of the workload's events. `before` and `after` are its states around the command.
    pub fn note_event(&mut self, verb: Verb, event: &Value, before: &State, after: &State) {
        let is_adopt = matches!(verb, Verb::Adopt | Verb::Deploy | Verb::DeployByLabel);
        if event["kind"] == "Started" {
            let values = target_of(event);
            let number = event["run"].as_u64().unwrap();
            if self.last.as_ref().is_none_or(|last| last.number != number) {
                // A run that supersedes another takes back its values.
                if let Some(last) = self.last.as_ref().filter(|last| last.outcome.is_empty()) {
                    self.wanted.retain(|slot, _| !last.values.contains_key(slot));
                }
                // It also undoes an adoption that was killed before it printed anything.
                if event["supersedes"].is_number() {
                    self.wanted.retain(|slot, quantity| after.pods.iter().all(|pod| pod[*slot] == *quantity));
                }
                // Values that the pods had lost before this run may lapse with it.
                self.wanted.retain(|slot, quantity| before.pods.iter().all(|pod| pod[*slot] == *quantity));
                let (wanted_before, outcome) = (self.wanted.clone(), String::new());
                self.last = Some(Run {
                    number,
                    values,
                    wanted_before,
                    outcome,
                    is_from_adopt: is_adopt,
                    met_an_edit: false,
                    is_being_adopted: false,
                });
            }
            let run = self.last.as_mut().unwrap();
            run.is_being_adopted = (is_adopt && run.is_validated()) || (run.is_being_adopted && verb == Verb::Abort);
            run.outcome.clear();
        } else if let Some(run) = self.last.as_mut().filter(|_| event["kind"] == "Result") {
            let keeps_validation = event["outcome"] == "Aborted" && run.is_being_adopted;
            if keeps_validation { "Validated" } else { text(&event["outcome"]) }.clone_into(&mut run.outcome);
            self.note_result(is_adopt || keeps_validation, before, after);
        }
    }

    fn note_result(&mut self, was_validated_before: bool, before: &State, after: &State) {
        let run = self.last.as_ref().unwrap();
        if run.is_validated() {
            self.rejected.retain(|(slot, quantity)| run.values.get(slot) != Some(quantity));
            // Pods that were replaced since a rollback have run with the rejected values again.
            self.rejected
                .retain(|(slot, quantity)| before.pods.iter().chain(&after.pods).all(|pod| pod[*slot] != *quantity));
            // A release may have come between a killed command and this one.
            self.wanted.retain(|slot, quantity| run.values.get(slot).is_none_or(|value| value == quantity));
            self.wanted.extend(if was_validated_before || run.met_an_edit {
                Values::default()
            } else {
                run.values.clone()
            });
            return;
        }
        for (slot, quantity) in &run.values {
            // The team has gone back to what the pods had, even if git had reverted that meanwhile.
            // Without pods, nothing shows which amount that is.
            let is_gone = |rejected: &String| after.pods.iter().all(|pod| pod[*slot] != *rejected);
            self.rejected.retain(|(other, rejected)| other != slot || (!after.pods.is_empty() && is_gone(rejected)));
            let earlier = run.wanted_before.get(slot);
            let was_restored = run.outcome == "RolledBack" && !run.is_from_adopt && earlier != Some(quantity);
            // A run that changed no pod has nothing to restore.
            if was_restored && before.pods.iter().any(|pod| pod[*slot] == *quantity) && !after.pods.is_empty() {
                self.rejected
                    .extend(after.pods.iter().all(|pod| pod[*slot] != *quantity).then(|| (*slot, quantity.clone())));
            }
            self.wanted.remove(slot);
            let is_back =
                |earlier: &&String| !after.pods.is_empty() && after.pods.iter().all(|pod| pod[*slot] == **earlier);
            self.wanted
                .extend(earlier.filter(is_back).filter(|_| was_restored).map(|earlier| (*slot, earlier.clone())));
        }
    }

    /// A killed command may have done more than it has printed.
    pub fn note_kill(&mut self) {
        if self.last.as_ref().is_some_and(|run| run.outcome.is_empty() && !run.is_being_adopted) {
            self.wanted.clear();
        }
    }

    /// The team has set these values in git by hand. What else that means for their containers is open.
    pub fn note_edit(&mut self, values: &Values) {
        if let Some(run) = &mut self.last {
            run.met_an_edit |= !values.is_empty();
        }
        for wanted in self.last.iter_mut().map(|run| &mut run.wanted_before).chain([&mut self.wanted]) {
            wanted.retain(|wanted, _| values.keys().all(|slot| SLOTS[*slot][0] != SLOTS[*wanted][0]));
        }
    }

    pub fn note_release(&mut self, values: Values) {
        self.note_edit(&values);
        self.wanted.extend(values);
        self.last_commit = None;
    }

    /// Returns the values to write, unless git has changed since the commit or would get rejected values.
    pub fn revert(&mut self, now: &State) -> Option<Values> {
        let (old, new) = self.last_commit.take()?;
        let is_unfinished = self.last.as_ref().is_some_and(|run| run.outcome.is_empty());
        if is_unfinished
            || !has(&now.git, &new)
            || self.rejected.iter().any(|(slot, quantity)| old.get(slot) == Some(quantity))
        {
            return None;
        }
        self.note_edit(&old);
        self.rejected.extend(new);
        Some(old)
    }

    /// A stale manifest that takes values out of the template reverts them too.
    pub fn note_sync(&mut self, before: &State, after: &State) {
        let is_changed = |slot: &usize| before.template[*slot] != after.template[*slot];
        let unwanted =
            (0..SLOTS.len()).filter(is_changed).filter(|slot| self.wanted.get(slot) != Some(&after.template[*slot]));
        self.note_edit(&unwanted.map(|slot| (slot, String::new())).collect());
    }

    pub fn note_commit(&mut self, before: &State, after: &State) {
        let changed = (0..SLOTS.len()).filter(|slot| before.git[*slot] != after.git[*slot]);
        let values = |state: &State| changed.clone().map(|slot| (slot, state.git[slot].clone())).collect::<Values>();
        if before.git != after.git {
            self.last_commit = Some((values(before), values(after)));
        }
    }

    /// What is wrong with git after `commit`, and so with the template after a sync.
    pub fn check_git(&self, git: &Quantities) -> Option<String> {
        if self.last.as_ref().is_some_and(|run| run.outcome.is_empty()) {
            return None;
        }
        let rejected = self.rejected.iter().find(|(slot, quantity)| git[*slot] == *quantity);
        let missing = || (!has(git, &self.wanted)).then(|| format!("git has {git:?} instead of {:?}", self.wanted));
        rejected.map(|(_, quantity)| format!("git has {quantity}, which was rolled back or reverted")).or_else(missing)
    }

    /// Whether the last run is in the template, and has other values than these.
    pub fn is_persisted_with_other_than(&self, values: &Values, now: &State) -> bool {
        self.last
            .as_ref()
            .is_some_and(|run| run.is_validated() && run.values != *values && has(&now.template, &run.values))
    }
}
