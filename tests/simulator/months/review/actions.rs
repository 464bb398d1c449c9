//! What a team does with pull requests, and the generator of such months.

use kapr::sandbox::SeededRng;
use serde::{Deserialize, Serialize};

use crate::generator::between;
use crate::months::steps::{SLOTS, Value};

/// Values by workload.
pub type Changes = Vec<(usize, Vec<Value>)>;

/// kapr runs in a clone. Reviewers work on the forge, so the clone knows of them only after a `Fetch` or `Pull`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Action {
    /// The clone fetches, makes a new branch with these values, and pushes it. An open pull request is abandoned.
    Open(Author, Changes),
    /// A reviewer sets a value on the branch.
    Edit {
        workload: usize,
        value: Value,
    },
    /// A reviewer puts the merge base's values back, in one slot or in all.
    Veto {
        workload: usize,
        slot: Option<usize>,
    },
    /// A reviewer removes the memory limit of this workload's `proxy`, which no resize can.
    RemoveLimit(usize),
    /// A reviewer sets a value of the workload's twin.
    EditTwin {
        workload: usize,
        value: Value,
    },
    /// The branch is rebased on the deployed one, and wins the conflicts.
    Rebase,
    /// The deployed branch gets a value, or else a new image.
    Hotfix {
        workload: usize,
        value: Option<Value>,
        is_synced: bool,
    },
    /// The live template gets a value that git does not have.
    Patch {
        workload: usize,
        value: Value,
    },
    /// The last merge is reverted, and that is deployed.
    RevertMerge,
    /// The branch is merged and deployed without kapr.
    MergeByHand,
    /// The clone learns of new commits, and stays at its own.
    Fetch,
    /// The clone goes to the tip of the pushed branch.
    Pull,
    Push,
    /// `rollout --from git`.
    Rollout,
    /// `adopt --from git`, around a squash merge and a sync.
    Merge,
    /// The same on the deployed branch and without `--yes`, if the pods have values of the pull request.
    MergeOnDeployed,
    /// The workload's pods are OOM-killed, and the team tries to merge. Nothing follows it.
    MergeAfterOomKill(usize),
    /// A pod of the first workload ends, and stays in the API.
    EndPod(PodEnd),
    /// A pod of the first workload is evicted for exceeding its memory request, and the team tries to merge. Nothing follows it.
    MergeAfterEviction,
    Rollback(usize),
    /// `rollback`, then `commit` on a new branch, which is pushed and merged with `adopt --from git`.
    Undo(usize),
    /// The same, after `commit` and `adopt --from git` were tried on the merged branch.
    UndoOnMerged(usize),
    /// `allow` for everything that `denied` lists.
    Allow(usize),
    /// `commit` without a file, on the branch.
    Commit,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PodEnd {
    Succeeded,
    NodeShutdown,
    EvictedForDisk,
    EvictedForMemory,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Author {
    /// `commit -f`.
    Kapr,
    Person,
}

/// No node has this many millicores, so a run with them fails.
const INFEASIBLE: u32 = 100_000;

struct Generator {
    rng: SeededRng,
    workloads: usize,
    /// The number of values drawn so far.
    values: u32,
    /// What the current pull request was opened with.
    changes: Changes,
    actions: Vec<Action>,
}

/// One to three months, each with a pull request.
pub fn draw(rng: SeededRng, workloads: usize) -> Vec<Action> {
    let mut generator = Generator { rng, workloads, values: 0, changes: Vec::new(), actions: Vec::new() };
    for _ in 0..generator.rng.pick(&[1, 2, 2]) {
        generator.month();
    }
    if generator.one_in(3) {
        generator.regretted_edit();
    }
    generator.actions
}

impl Generator {
    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn push_unless_one_in(&mut self, count: u64, action: Action) {
        if !self.one_in(count) {
            self.actions.push(action);
        }
    }

    /// A new amount, above or below the 100m and 128Mi of the start.
    fn value(&mut self, slot: usize) -> Value {
        self.values += 1;
        let start = if SLOTS[slot][2] == "cpu" { 100 } else { 128 };
        // A memory limit stays above the request of 64Mi.
        let is_cut = self.values < 60 && self.one_in(2);
        let amount = if is_cut { start - self.values } else { 200 + self.values };
        (slot, amount)
    }

    /// A workload and a slot, most often of the pull request.
    fn place(&mut self) -> (usize, usize) {
        let (workload, values) = self.changes[between(&mut self.rng, 0, self.changes.len() - 1)].clone();
        match self.rng.below(6) {
            0 => (between(&mut self.rng, 0, self.workloads - 1), self.rng.pick(&[0, 1, 2])),
            1 => (workload, self.rng.pick(&[0, 1, 2])),
            _ => (workload, self.rng.pick(&values).0),
        }
    }

    fn draw_changes(&mut self) -> Changes {
        let first = between(&mut self.rng, 0, self.workloads - 1);
        let mut changes = Vec::new();
        for workload in 0..self.workloads {
            if workload == first || self.one_in(3) {
                let slots = self.rng.pick::<&[usize]>(&[&[0], &[0], &[1], &[0, 1], &[0, 2]]);
                let mut values = slots.iter().map(|slot| self.value(*slot)).collect::<Vec<_>>();
                if slots[0] == 0 && self.one_in(7) {
                    values[0].1 += INFEASIBLE;
                }
                changes.push((workload, values));
            }
        }
        changes
    }

    fn open(&mut self) {
        let author = self.rng.pick(&[Author::Kapr, Author::Person]);
        self.actions.push(Action::Open(author, self.changes.clone()));
    }

    /// Something happens while the pull request is open, and the clone may not hear of it.
    fn disturb(&mut self) {
        let (workload, slot) = self.place();
        let action = match self.rng.below(12) {
            0..=3 => Action::Edit { workload, value: self.value(slot) },
            4 | 5 => Action::Veto { workload, slot: Some(slot) },
            6 => Action::Veto { workload, slot: None },
            7 | 8 => Action::Hotfix { workload, value: Some(self.value(slot)), is_synced: !self.one_in(3) },
            9 => Action::Hotfix { workload, value: None, is_synced: true },
            10 => Action::Patch { workload, value: self.value(slot) },
            _ => Action::MergeByHand,
        };
        let is_hotfix = matches!(action, Action::Hotfix { .. });
        self.actions.push(action);
        if is_hotfix && self.one_in(3) {
            self.actions.push(Action::Rebase);
        }
        match self.rng.below(6) {
            0 => {}
            1 => self.actions.push(Action::Fetch),
            _ => self.actions.push(Action::Pull),
        }
    }

    /// A veto of one of two values leaves the pods with a value that the branch no longer has.
    fn disturb_after_canary(&mut self) {
        let with_two_values = self.changes.iter().find(|(_, values)| values.len() > 1).cloned();
        match with_two_values {
            Some((workload, values)) if self.one_in(2) => {
                self.actions.extend([Action::Veto { workload, slot: Some(values[1].0) }, Action::Pull]);
            }
            _ => self.disturb(),
        }
    }

    /// The team reacts to a failed or rolled-back run, or only tries again.
    fn recover(&mut self, workload: usize) {
        match self.rng.below(3) {
            0 => {
                self.actions.push(Action::Commit);
                self.push_unless_one_in(4, Action::Push);
            }
            1 => self.actions.extend([Action::Allow(workload), Action::Rollout]),
            _ => self.actions.push(Action::Rollout),
        }
    }

    fn month(&mut self) {
        self.changes = self.draw_changes();
        self.open();
        if self.one_in(2) {
            self.disturb();
        }
        self.push_unless_one_in(10, Action::Rollout);
        let failing = self.changes.iter().find(|(_, values)| values[0].1 > INFEASIBLE);
        if let Some(&(workload, _)) = failing {
            self.recover(workload);
        } else if self.one_in(6) {
            let (workload, _) = self.place();
            self.actions.push(Action::Rollback(workload));
            self.recover(workload);
        }
        if self.one_in(2) {
            self.disturb_after_canary();
            self.push_unless_one_in(2, Action::Merge);
            self.push_unless_one_in(4, Action::Pull);
            self.push_unless_one_in(4, Action::Rollout);
        }
        self.push_unless_one_in(8, Action::Merge);
        self.regret();
    }

    /// A month in which each edit of a reviewer gets its own canary, and the merge is undone.
    fn regretted_edit(&mut self) {
        self.changes = self.draw_changes();
        self.open();
        self.actions.push(Action::Rollout);
        let (workload, values) = self.changes[0].clone();
        for _ in 0..self.rng.pick(&[1, 1, 2]) {
            let (slot, _) = self.rng.pick(&values);
            let value = self.value(slot);
            self.actions.extend([Action::Edit { workload, value }, Action::Pull, Action::Rollout]);
        }
        self.actions.extend([Action::Merge, Action::Undo(workload)]);
    }

    /// The team may take a merge back.
    fn regret(&mut self) {
        let (workload, _) = self.place();
        match self.rng.below(7) {
            0 => self.actions.push(Action::Undo(workload)),
            1 => {
                self.actions.push(Action::RevertMerge);
                self.open();
                if self.one_in(2) {
                    self.actions.push(Action::Allow(workload));
                }
                self.push_unless_one_in(3, Action::Rollout);
                self.actions.push(Action::Merge);
            }
            _ => {}
        }
    }
}
