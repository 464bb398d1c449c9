//! What must hold among ended pods, workloads that cannot be held, and merges without kapr.

use super::actions::PodEnd;
use super::forge::Forge;
use super::{MERGE, Review};
use crate::command_line::{items, text};
use crate::invariants::Invariant;
use crate::months::Simulation;
use crate::months::steps::NAMES;
use crate::months::world::reference;

impl Simulation {
    /// By workload, whether the plan announces a restart. `None` unless it accepts the branch as pushed.
    pub(super) async fn planned_restarts(&mut self, forge: &Forge) -> Option<Vec<bool>> {
        let ran = self.run_unconfirmed(forge, "plan", "--from git -o json").await;
        let plan: serde_json::Value =
            serde_json::Deserializer::from_str(&ran.output.stdout).into_iter().next()?.ok()?;
        let decisions = items(&plan["review"]["decisions"]);
        let is_open = decisions.iter().any(|one| matches!(text(&one["decision"]), "Refused" | "NeedsCanary"));
        if decisions.is_empty() || is_open || !forge.is_pushed() || !forge.is_branch_as_fetched() {
            return None;
        }

        let restarts = |name: &&str| {
            decisions
                .iter()
                .any(|one| one["object"]["name"] == *name && one["source"].is_null() && one["restarts"] == true)
        };
        Some(NAMES.iter().map(restarts).collect())
    }

    /// Only a request that follows its limit is cut with it.
    pub(super) async fn merge_after_eviction(&mut self, review: &Review) {
        if !self.world.layout.has_lone_limits || !self.waiting(review).contains(&0) {
            return;
        }
        self.world.end_pod(PodEnd::EvictedForMemory).await;
        self.cover("adopt meets an eviction");

        let is_accepted = self.planned_restarts(&review.forge).await.is_some();
        if is_accepted || self.run_in_clone(&review.forge, "adopt", MERGE).await.has_deployed {
            self.violate(Invariant::UnhealthyNotMerged, 0, "a request is accepted although a pod was evicted at it");
        }
    }

    /// This cluster has no Prometheus, so a check that has something to examine fails for lack of it.
    pub(super) async fn merge_by_hand(&mut self, forge: &Forge) {
        let before = self.world.states();
        if !forge.squash() {
            return;
        }
        self.deploy().await;

        let mebibytes = |quantity: &str| quantity.trim_end_matches("Mi").parse::<u32>().unwrap();
        for (workload, (before, after)) in before.iter().zip(self.world.states()).enumerate() {
            let is_cut = before
                .pods
                .iter()
                .chain([&before.template])
                .all(|old| mebibytes(&after.template[1]) < mebibytes(&old[1]));
            // The sync also takes back a patch of the template, which is no cut.
            let is_merged = before.git[1] != after.git[1];
            if is_cut && is_merged && after.pods.contains(&after.template) {
                self.cover("a cut is merged by hand");
                let ran = Box::pin(self.run(&format!("status {} --verify", reference(workload)), None)).await;
                if !ran.output.stderr.contains("Prometheus") {
                    self.violate(Invariant::MergedCutChecked, workload, "the check asks no Prometheus");
                }
            }
        }
    }
}
