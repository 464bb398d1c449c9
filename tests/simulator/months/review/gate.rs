//! What kapr must refuse or name: commands on the wrong or an outdated branch, and changes that get no canary.

use std::path::Path;

use serde_json::Value;

use super::forge::{Branch, Forge};
use super::{MERGE, Review};
use crate::invariants::Invariant;
use crate::months::steps::SLOTS;
use crate::months::world::{OTHER_NAMESPACE, quantities, reference};
use crate::months::{Ran, Simulation};

const USAGE: Option<u8> = Some(2);
const REFUSED: Option<u8> = Some(7);

/// The parts of a workload's file that no canary covers.
pub struct UntestedParts {
    pub has_proxy_limit: bool,
    twin: Value,
}

impl Ran {
    /// Whether one warning has all of the words.
    fn warns_of(&self, words: &[&str]) -> bool {
        self.output.stderr.split("Warning:").skip(1).any(|warning| words.iter().all(|word| warning.contains(word)))
    }

    fn summary(&self) -> String {
        format!("exits with {:?}{}", self.exit_code, if self.has_deployed { ", and runs the merge" } else { "" })
    }
}

impl Simulation {
    pub(super) fn twins_in(&self, work_tree: &Path) -> Vec<Value> {
        (0..self.world.workloads).map(|workload| self.world.twin_in(work_tree, workload)).collect()
    }

    /// No run tests a twin, so `adopt` refuses its decrease.
    pub(super) fn lowers_a_twin(&self, work_tree: &Path) -> bool {
        let amounts = |work_tree| {
            let twins = self.twins_in(work_tree).into_iter().filter(|_| self.world.layout.has_twins);
            let all = twins.flat_map(|twin| quantities(&twin["spec"]["template"]));
            all.map(|quantity| quantity.trim_end_matches(char::is_alphabetic).parse::<u32>().ok())
        };
        amounts(work_tree).zip(amounts(self.world.repository.path())).any(|(new, old)| new < old)
    }

    /// On the deployed branch, by workload.
    pub(super) fn untested_parts(&self) -> Vec<UntestedParts> {
        let twins = self.twins_in(self.world.repository.path()).into_iter().enumerate();
        twins
            .map(|(workload, twin)| UntestedParts { has_proxy_limit: self.world.has_proxy_limit(workload), twin })
            .collect()
    }

    pub(super) fn check_warnings(&mut self, ran: &Ran, workload: usize, before: &UntestedParts, after: &UntestedParts) {
        let name = reference(workload);
        if before.has_proxy_limit && !after.has_proxy_limit {
            self.cover("a removed limit is merged");
            if !ran.warns_of(&[&name, "proxy", "limits.memory"]) {
                self.violate(Invariant::RemovalNamed, workload, "its limit is removed without a warning");
            }
        }
        if before.twin != after.twin {
            self.cover("a change of another namespace is merged");
            if !ran.warns_of(&[&name, OTHER_NAMESPACE]) {
                self.violate(Invariant::OtherNamespaceNamed, workload, "its twin is changed without a warning");
            }
        }
    }

    pub(super) fn check_lone_limits(&mut self) {
        if !self.world.layout.has_lone_limits {
            return;
        }
        for workload in 0..self.world.workloads {
            if let Some(problem) = self.world.detached_request(workload) {
                self.violate(Invariant::RequestFollowsLimit, workload, &problem);
            }
        }
    }

    /// For a workload whose values the fetched upstream has replaced.
    pub(super) fn check_outdated_rollout(&mut self, ran: &Ran, workload: usize) {
        self.cover("rollout is behind its upstream");
        if ran.run_of(workload).is_some() || ran.exit_code == Some(0) {
            self.violate(
                Invariant::WrongBranchStops,
                workload,
                "rollout accepts values that the upstream has replaced",
            );
        }
    }

    pub(super) fn check_outdated_merge(&mut self, ran: &Ran, branches: &[Branch]) {
        let Some(workload) = branches.iter().position(|branch| branch.head != branch.upstream) else { return };
        self.cover("adopt is not at its upstream");
        if ran.has_deployed || ran.exit_code != REFUSED {
            self.violate(
                Invariant::WrongBranchStops,
                workload,
                &format!("away from its upstream, adopt {}", ran.summary()),
            );
        }
    }

    /// The workloads whose validated values await the merge of the pull request.
    pub(super) fn waiting(&self, review: &Review) -> Vec<usize> {
        let branches = review.forge.read_clone();
        let states = self.world.states();
        let waits =
            |workload: &usize| review.accounts[*workload].awaits_merge(&branches[*workload], &states[*workload]);
        (0..self.world.workloads).filter(waits).collect()
    }

    pub(super) async fn merge_on_deployed(&mut self, review: &Review) {
        let Some(&workload) = self.waiting(review).first() else { return };
        self.cover("adopt is on the deployed branch");
        review.forge.switch_to_deployed();
        let ran = self.run_unconfirmed(&review.forge, "adopt", MERGE).await;
        review.forge.switch_back();
        if ran.has_deployed || ran.exit_code != USAGE {
            self.violate(
                Invariant::WrongBranchStops,
                workload,
                &format!("on the deployed branch, adopt {}", ran.summary()),
            );
        }
    }

    fn raises_limit_and_lowers_nothing(&self, workload: usize) -> bool {
        let state = &self.world.states()[workload];
        // The amounts of a slot all have the same unit.
        let amount = |text: &str| text.trim_end_matches(char::is_alphabetic).parse::<u64>().ok();
        state.pods.iter().all(|pod| {
            let change = |slot: usize| amount(&pod[slot]).cmp(&amount(&state.git[slot]));
            (0..SLOTS.len())
                .all(|slot| if SLOTS[slot][1] == "limits" { change(slot).is_gt() } else { change(slot).is_ge() })
        })
    }

    pub(super) async fn merge_after_oom_kill(&mut self, review: &Review, workload: usize) {
        // Only that container is killed.
        let changes_app = review.forge.read_clone()[workload].changes().keys().any(|slot| SLOTS[*slot][0] == "app");
        if !changes_app || !self.waiting(review).contains(&workload) {
            return;
        }
        // Such a raise is merged with a warning, because the old limit is worse.
        if self.raises_limit_and_lowers_nothing(workload) || review.accounts[workload].has_raised_limit {
            return;
        }
        self.world.oom_kill(workload);
        self.world.settle().await;
        let ran = self.run_in_clone(&review.forge, "adopt", MERGE).await;
        if ran.output.stderr.contains("OOMKilled") {
            self.cover("adopt meets an OOM kill and a removed limit");
        }
        if ran.has_deployed || ran.exit_code != REFUSED {
            self.violate(
                Invariant::UnhealthyNotMerged,
                workload,
                &format!("after an OOM kill, adopt {}", ran.summary()),
            );
        }
    }

    /// After the rollback of a merge. An undo on its branch would merge nothing.
    pub(super) async fn undo_on_merged(&mut self, forge: &Forge, workload: usize) {
        forge.fetch();
        // A merge before any canary leaves nothing to roll back.
        let state = self.world.states().remove(workload);
        let is_rolled_back = !state.pods.contains(&state.git);
        if !is_rolled_back || !forge.equals_deployed() || forge.read_clone()[workload].changes().is_empty() {
            return;
        }
        self.cover("an undo starts on the merged branch");
        let head = forge.head();
        for (verb, flags) in [("commit", reference(workload).as_str()), ("adopt", MERGE)] {
            let ran = self.run_in_clone(forge, verb, flags).await;
            if ran.has_deployed || ran.exit_code != REFUSED || forge.head() != head {
                self.violate(
                    Invariant::WrongBranchStops,
                    workload,
                    &format!("on the merged branch, {verb} {}", ran.summary()),
                );
            }
        }
    }
}
