//! The oracle's own account of the last change, and its judgement of the amounts after the undo.

use std::collections::{BTreeMap, BTreeSet};

use super::snapshot::{Amounts, Key, Snapshot};
use crate::invariants::{Invariant, Violation};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    Direct,
    Branch,
    Release,
}

/// What `rollback` must do about the last change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Duty {
    #[default]
    Undo,
    /// The last change is a run's increase, whose rollback lowers values. These oracles do not apply.
    Lower,
    /// A hotfix has replaced all that a release lowered, so the change before it is undone. The account has dropped that.
    UndoEarlier,
    /// No resize can undo the last change, so nothing may change.
    Refuse,
}

#[derive(Default)]
pub struct Account {
    /// Of the last cut. `None` before the first.
    pub origin: Option<Origin>,
    pub duty: Duty,
    /// The values of the last change that no release has set since, and their amounts before it. There are several if
    /// pods then had a cut that the template lacked, and the undo may return to any of them.
    pub earlier: BTreeMap<Key, BTreeSet<u32>>,
    /// The cuts of all branches.
    proposed: Vec<Proposal>,
    /// What each pod had before the last change, by UID. A canary ends a cut that was never kept, and its rollback gives
    /// the pod that amount again.
    baselines: BTreeMap<String, Amounts>,
}

struct Proposal {
    key: Key,
    amount: u32,
    earlier: BTreeSet<u32>,
}

/// Git, the template or a pod, around the undo.
struct Place<'a> {
    name: &'a str,
    /// `None` for a pod that the undo has created.
    before: Option<&'a Amounts>,
    /// Only a pod has one.
    uid: Option<&'a str>,
    after: &'a Amounts,
}

fn places<'a>(before: &'a Snapshot, after: &'a Snapshot) -> Vec<Place<'a>> {
    let mut places = vec![
        Place { name: "git", uid: None, before: Some(&before.git), after: &after.git },
        Place { name: "the template", uid: None, before: Some(&before.template), after: &after.template },
    ];
    for (uid, pod) in &after.pods {
        let before = before.pods.get(uid).map(|old| &old.actual);
        places.push(Place { name: &pod.name, uid: Some(uid), before, after: &pod.actual });
    }
    places
}

impl Account {
    pub fn begin_change(&mut self, origin: Origin, cut: &Amounts, before: &Snapshot) {
        self.origin = Some(origin);
        self.duty = Duty::Undo;
        self.earlier.clear();
        self.baselines = before.pods.iter().map(|(uid, pod)| (uid.clone(), pod.actual.clone())).collect();
        self.extend_change(cut, before);
    }

    pub fn extend_change(&mut self, cut: &Amounts, before: &Snapshot) {
        for (&key, &amount) in cut {
            let template = before.template[&key];
            let unkept = before.pods.values().map(|pod| pod.actual[&key]).filter(|in_pod| *in_pod != template);
            let amounts = unkept.flat_map(|in_pod| self.starting_points(key, in_pod)).chain([template]).collect();
            let earlier = self.earlier.entry(key).or_insert(amounts);

            if self.origin == Some(Origin::Branch) {
                self.proposed.push(Proposal { key, amount, earlier: earlier.clone() });
            }
        }
    }

    /// A branch or a release does not start from the cut of an abandoned branch, but from what came before that.
    fn starting_points(&self, key: Key, in_pod: u32) -> BTreeSet<u32> {
        match self.proposal(key, in_pod) {
            Some(abandoned) if self.origin != Some(Origin::Direct) => abandoned.earlier.clone(),
            _ => BTreeSet::from([in_pod]),
        }
    }

    fn proposal(&self, key: Key, amount: u32) -> Option<&Proposal> {
        self.proposed.iter().find(|proposal| proposal.key == key && proposal.amount == amount)
    }

    pub fn is_from_branch(&self, key: Key, amount: u32) -> bool {
        self.proposal(key, amount).is_some()
    }

    pub fn note_hotfix(&mut self, key: Key) {
        self.earlier.remove(&key);
        if self.duty == Duty::Lower {
            self.duty = Duty::Refuse;
        } else if self.origin == Some(Origin::Release) && self.earlier.is_empty() {
            self.duty = Duty::UndoEarlier;
        }
    }

    pub fn highest_earlier(&self) -> Amounts {
        self.earlier.iter().map(|(key, amounts)| (*key, *amounts.last().unwrap())).collect()
    }

    pub fn is_restored(&self, amounts: &Amounts) -> bool {
        self.earlier.iter().all(|(key, earlier)| earlier.contains(&amounts[key]))
    }

    /// The first violation of each invariant.
    pub fn judge(&self, before: &Snapshot, after: &Snapshot) -> Vec<Violation> {
        let mut violations = Vec::new();
        for place in places(before, after) {
            violations
                .extend(Key::OF_APP.into_iter().filter_map(|key| self.judge_value(key, &place, &before.template)));
        }

        violations.sort_by_key(|violation| violation.invariant);
        violations.dedup_by_key(|violation| violation.invariant);
        violations
    }

    fn judge_value(&self, key: Key, place: &Place<'_>, template: &Amounts) -> Option<Violation> {
        let old = place.before.unwrap_or(template)[&key];
        let new = place.after[&key];
        let message = format!("{key:?} of {} goes from {old} to {new}", place.name);

        let baseline = place.uid.and_then(|uid| self.baselines.get(uid)).map(|amounts| amounts[&key]);

        match self.earlier.get(&key) {
            None if self.origin == Some(Origin::Branch) && baseline == Some(new) => None,
            _ if new < old => Some(Violation { invariant: Invariant::UndoLowersNothing, message }),
            Some(earlier) if !earlier.contains(&new) => Some(Violation {
                invariant: Invariant::UndoRestores,
                message: format!("{message}, not to {earlier:?}"),
            }),
            // A pod may lose a cut that was never kept, as it would with any restart.
            None if new != old && new != template[&key] => {
                Some(Violation { invariant: Invariant::UndoCarriesNothing, message })
            }
            _ => None,
        }
    }
}
