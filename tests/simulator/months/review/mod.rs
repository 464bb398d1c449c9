//! Months in which pull requests are the source of the values: `rollout --from git`, and `adopt --from git` around a
//! squash merge. `account.rs` keeps the account by which they are judged.

mod account;
pub mod actions;
pub mod detours;
pub mod forge;
mod gate;
mod lived_in;

use std::sync::Arc;

use serde_json::Value;

use self::account::{Account, Run};
use self::actions::{Action, Author, Changes};
use self::forge::Forge;
use super::intent::{Values, has};
use super::steps::{self, NAMES, SLOTS, quantity};
use super::world::{State, proxy_resources, reference, set};
use super::{PACE, Ran, Simulation};
use crate::command_line::{items, text};
use crate::invariants::Invariant;

pub const MERGE: &str = "--from git -o json --hold-timeout 10s -- merge";

pub struct Review {
    forge: Forge,
    accounts: Vec<Account>,
}

impl Ran {
    fn run_of(&self, workload: usize) -> Option<Run> {
        let events = self.output.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        Run::in_events(&events.filter(|event| event["workload"]["name"] == NAMES[workload]).collect::<Vec<_>>())
    }
}

fn values_of(values: &[steps::Value]) -> Values {
    values.iter().map(|value| (value.0, quantity(*value))).collect()
}

fn set_all(manifest: &mut Value, values: &Values) {
    for (slot, quantity) in values {
        set(manifest, *slot, quantity);
    }
}

fn remove_proxy_limit(manifest: &mut Value) {
    proxy_resources(manifest).as_object_mut().unwrap().remove("limits");
}

impl Simulation {
    /// The first action creates the remote and the clone.
    pub(super) async fn take_review(&mut self, action: &Action) {
        let mut review = self.review.take().unwrap_or_else(|| Review {
            forge: Forge::start(&self.world),
            accounts: (0..self.world.workloads).map(|_| Account::default()).collect(),
        });
        // Shrinking may have removed the step that opens it.
        if review.forge.has_pull_request() || matches!(action, Action::Open(..)) {
            self.act(&mut review, action).await;
            self.check_lone_limits();
        }
        self.review = Some(review);
    }

    async fn act(&mut self, review: &mut Review, action: &Action) {
        let forge = &review.forge;
        match *action {
            Action::Open(author, ref changes) => self.open(&mut review.forge, author, changes).await,
            Action::Edit { workload, value } => {
                forge.as_reviewer(|| self.world.edit(workload, |manifest| set_all(manifest, &values_of(&[value]))));
            }
            Action::Veto { workload, slot } => forge.as_reviewer(|| {
                let base = forge.base_values(workload).into_iter().enumerate();
                let vetoed = base.filter(|(other, _)| slot.is_none_or(|slot| slot == *other)).collect();
                self.world.edit(workload, |manifest| set_all(manifest, &vetoed));
            }),
            Action::RemoveLimit(workload) => forge.as_reviewer(|| self.world.edit(workload, remove_proxy_limit)),
            Action::EditTwin { workload, value } => {
                forge.as_reviewer(|| self.world.edit_twin(workload, |twin| set_all(twin, &values_of(&[value]))));
            }
            Action::Rebase => forge.rebase(),
            Action::Hotfix { workload, value, is_synced } => {
                match value {
                    Some(value) => self.world.edit(workload, |manifest| set_all(manifest, &values_of(&[value]))),
                    None => self.release(workload, &Values::new(), false),
                }
                forge.push_deployed();
                if is_synced {
                    self.deploy().await;
                }
            }
            Action::Patch { workload, value } => {
                self.world.patch(workload, |manifest| set_all(manifest, &values_of(&[value]))).await;
                self.world.settle().await;
            }
            Action::RevertMerge => self.revert_merge(review).await,
            Action::MergeByHand => self.merge_by_hand(forge).await,
            Action::EndPod(end) => self.world.end_pod(end).await,
            Action::MergeAfterEviction => self.merge_after_eviction(review).await,
            Action::Fetch => forge.fetch(),
            Action::Pull => forge.pull(),
            Action::Push => {
                if let Err(error) = forge.push() {
                    self.log(error);
                }
            }
            Action::Rollout => self.roll_out_branch(review).await,
            Action::Merge => self.merge_branch(review).await,
            Action::MergeOnDeployed => self.merge_on_deployed(review).await,
            Action::MergeAfterOomKill(workload) => self.merge_after_oom_kill(review, workload).await,
            Action::Rollback(workload) => self.roll_back(&mut review.accounts[workload], workload).await,
            Action::Undo(workload) => self.undo(review, workload, false).await,
            Action::UndoOnMerged(workload) => self.undo(review, workload, true).await,
            Action::Allow(workload) => self.allow(&mut review.accounts[workload], workload).await,
            Action::Commit => self.commit_standing_values(forge).await,
        }
    }

    fn cover(&mut self, situation: &str) {
        self.verdict.coverage.insert(format!("review: {situation}"));
    }

    async fn deploy(&self) {
        self.world.sync().await;
        self.world.settle().await;
    }

    /// Runs a command in the clone. Its deploy command squashes the pushed branch, and syncs.
    pub(super) async fn run_in_clone(&mut self, forge: &Forge, verb: &str, flags: &str) -> Ran {
        self.run_unconfirmed(forge, verb, &format!("--yes {flags}")).await
    }

    async fn run_unconfirmed(&mut self, forge: &Forge, verb: &str, flags: &str) -> Ran {
        let line = format!("{verb} --repo {} {flags}", forge.clone_path().display());
        let forge = forge.clone();
        let world = self.world.clone();
        let program = Arc::new(move || -> futures::future::BoxFuture<'static, bool> {
            let is_merged = forge.is_branch_as_fetched() && forge.squash();
            let world = world.clone();
            Box::pin(async move {
                if is_merged {
                    world.sync().await;
                }
                is_merged
            })
        });
        Box::pin(self.run_with(&line, None, program)).await
    }

    async fn commit_in_clone(&mut self, forge: &Forge, flags: &str) {
        let head = forge.head();
        let twins = self.twins_in(&forge.clone_path());
        self.run_in_clone(forge, "commit", flags).await;
        if self.twins_in(&forge.clone_path()) != twins {
            self.violate(Invariant::OtherNamespaceNamed, 0, "commit changes a twin");
        }
        forge.redate_since(&head);
    }

    async fn commit_standing_values(&mut self, forge: &Forge) {
        let before = forge.head();
        self.commit_in_clone(forge, "").await;
        if forge.head() != before {
            self.cover("commit changes the branch");
        }
    }

    async fn open(&mut self, forge: &mut Forge, author: Author, changes: &Changes) {
        forge.create_branch();
        self.file = changes.iter().map(|(workload, values)| (*workload, values_of(values))).collect();
        match author {
            Author::Kapr => self.commit_in_clone(forge, "-f -").await,
            Author::Person => {
                for (workload, values) in &self.file {
                    forge.edit_in_clone(*workload, |manifest| set_all(manifest, values));
                }
            }
        }
        forge.push().unwrap();
    }

    async fn revert_merge(&mut self, review: &mut Review) {
        let before = self.world.states();
        if review.forge.revert_last_merge() {
            self.deploy().await;
            for ((account, before), after) in review.accounts.iter_mut().zip(&before).zip(self.world.states()) {
                account.note_revert(before, &after);
            }
        }
    }

    async fn roll_out_branch(&mut self, review: &mut Review) {
        let branches = review.forge.read_clone();
        let before = self.world.states();
        let ran = self.run_in_clone(&review.forge, "rollout", &format!("--from git {PACE} -o json")).await;
        self.world.settle().await;
        self.cover(&format!("rollout: {:?}", ran.exit_code));
        for (workload, after) in self.world.states().iter().enumerate() {
            let account = &mut review.accounts[workload];
            let branch = &branches[workload];
            let before = &before[workload];
            let run = ran.run_of(workload);
            if let Some(problem) = account.check_rollout(run.as_ref(), branch, before, after) {
                self.violate(Invariant::OnlyBranchValues, workload, &problem);
            }
            if branch.differs_upstream() && review.forge.is_part_of_upstream() {
                self.check_outdated_rollout(&ran, workload);
            }
            let changes = branch.changes();
            if ran.exit_code == Some(0) && !after.pods.iter().all(|pod| has(pod, &changes)) {
                self.violate(Invariant::RolloutSucceeded, workload, &format!("a pod lacks {changes:?}"));
            }
            if account.stale_slot(branch, before).is_some() {
                self.cover("rollout meets a stale branch");
            } else if account.is_rejected(branch, before) {
                self.cover("rollout meets rejected values");
            }
            let Some(run) = run else { continue };
            if run.values.keys().any(|slot| !changes.contains_key(slot)) {
                self.cover("rollout puts a vetoed value back");
            }
            account.note_rollout(&run, before, after);
        }
    }

    async fn merge_branch(&mut self, review: &mut Review) {
        let branches = review.forge.read_clone();
        let before = self.world.states();
        let pods_before = self.world.pod_uids();
        let untested_before = self.untested_parts();
        let planned = self.planned_restarts(&review.forge).await;
        let lowers_a_twin = self.lowers_a_twin(&review.forge.clone_path());
        let ran = self.run_in_clone(&review.forge, "adopt", MERGE).await;
        if planned.is_some() && !lowers_a_twin && !ran.has_deployed {
            self.violate(Invariant::MergedAsPlanned, 0, "adopt does not run the merge");
        }
        self.world.settle().await;
        let after = self.world.states();
        let pods_after = self.world.pod_uids();
        self.cover(&format!("adopt: {:?}", ran.exit_code));
        let untested_after = self.untested_parts();
        self.check_outdated_merge(&ran, &branches);
        for (workload, account) in review.accounts.iter_mut().enumerate() {
            let branch = &branches[workload];
            let before = &before[workload];
            let after = &after[workload];
            self.check_warnings(&ran, workload, &untested_before[workload], &untested_after[workload]);
            if before.git != after.git {
                self.cover("values are merged");
                if let Some(problem) = account.check_merge(branch, before, after) {
                    self.violate(Invariant::MergedValuesValidated, workload, &problem);
                }
                let keeps_limit = untested_before[workload].has_proxy_limit == untested_after[workload].has_proxy_limit;
                let keeps_pods = ran.exit_code == Some(0) && keeps_limit && needs_no_new_pod(before, after);
                if keeps_pods && self.world.layout.has_lone_limits && before.git[1] != after.git[1] {
                    self.cover("a limit without a request is merged");
                }
                let is_restarted = pods_before[workload] != pods_after[workload];
                if let Some(planned) = &planned
                    && needs_no_new_pod(before, after)
                    && planned[workload] != is_restarted
                {
                    self.violate(Invariant::MergedAsPlanned, workload, &format!("restarted: {is_restarted}"));
                }
                if self.world.layout.is_first_unheld && workload == 0 {
                    self.cover("a workload that cannot be held is merged");
                } else if keeps_pods && is_restarted {
                    self.violate(Invariant::NoPodReplaced, workload, "the merge of validated values replaces a pod");
                }
            } else if account.stale_slot(branch, before).is_some() {
                self.cover("adopt meets a stale branch");
            } else if account.is_rejected(branch, before) {
                self.cover("adopt meets rejected values");
            } else if account.is_unvalidated(branch, before) {
                self.cover("adopt meets unvalidated values");
            }
            if let Some(run) = ran.run_of(workload) {
                account.note_adoption(&run, before, after);
            }
        }
    }

    async fn roll_back(&mut self, account: &mut Account, workload: usize) {
        let before = self.world.states().remove(workload);
        let ran = Box::pin(self.run(&format!("rollback {} --yes -o json", reference(workload)), None)).await;
        self.world.settle().await;
        if let Some(run) = ran.run_of(workload) {
            account.note_rollback(&run, &before, &self.world.states()[workload]);
        }
    }

    async fn undo(&mut self, review: &mut Review, workload: usize, tries_merged_branch: bool) {
        let merge = review.accounts[workload].last_merge(&self.world.states()[workload]);
        self.roll_back(&mut review.accounts[workload], workload).await;
        if tries_merged_branch && merge.is_some() {
            self.undo_on_merged(&review.forge, workload).await;
        }
        review.forge.create_branch();
        self.commit_standing_values(&review.forge).await;
        review.forge.push().unwrap();
        self.merge_branch(review).await;
        let Some(merge) = merge else { return };
        if merge.canaries > 1 {
            self.cover("a merge is undone after an edit between two canaries");
        }
        if let Some(problem) = merge.check_undo(&self.world.states()[workload]) {
            self.violate(Invariant::UndoRestoresDeployed, workload, &problem);
        }
    }

    async fn allow(&mut self, account: &mut Account, workload: usize) {
        let name = reference(workload);
        let listed = Box::pin(self.run(&format!("denied {name} -o json"), None)).await.output.document();
        for list in ["items", "withdrawn"] {
            for item in items(&listed[list]) {
                let line = format!("allow {name} {}", text(&item["revision"]));
                if Box::pin(self.run(&line, None)).await.exit_code == Some(0) {
                    self.cover(&format!("allow lifts one of the {list}"));
                }
            }
        }
        account.note_allow();
    }
}

/// Whether the sync after a merge brings nothing but that merge: no patch is undone, and no hotfix arrives with it.
fn needs_no_new_pod(before: &State, after: &State) -> bool {
    let is_from_the_merge = |slot: usize| before.git[slot] != after.git[slot];
    (0..SLOTS.len()).all(|slot| is_from_the_merge(slot) || before.template[slot] == after.git[slot])
}
