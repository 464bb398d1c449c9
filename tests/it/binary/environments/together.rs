//! One branch has proposals for two environments. Each commit must be removable on its own.

use super::oracle::{Renders, render_all};
use super::scenario::{Feature, Scenario};
use super::{Trial, cluster, seeds};

impl Trial {
    /// Commits the proposals of one workload for the scenario's live environment. Returns whether that has worked.
    async fn commit_for(&self, scenario: &Scenario, deployed: &Renders) -> bool {
        let cluster = cluster::start(scenario, &self.tree.root, deployed).await;
        self.workdir.put("config", cluster.served.kubeconfig());
        self.workdir.put("one.yaml", &scenario.proposals()[0]);

        let output =
            self.workdir.run_in(&self.tree.root, &["commit", "-n", "shop", "-f", "../one.yaml", "--offline", "--yes"]);
        assert!([Some(0), Some(7)].contains(&output.code), "{}", output.stderr);
        output.code == Some(0)
    }

    fn render_without(&self, commit: &str) -> Renders {
        self.tree.git(&["revert", "--no-edit", commit]);
        let renders = render_all(&self.scenario, &self.tree.root);
        self.tree.git(&["reset", "--quiet", "--hard", "HEAD~"]);
        renders
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kubectl and helm"]
async fn each_commit_for_two_environments_can_be_removed_alone() {
    let mut pairs = 0;
    for seed in seeds().filter(|seed| Scenario::draw(*seed).has_editable_owner()) {
        let trial = Trial::new(Scenario::draw(seed));
        let scenarios = [trial.scenario.at_lookalike(), trial.scenario.clone()];
        let deployed = render_all(&trial.scenario, &trial.tree.root);
        trial.tree.git(&["update-ref", "refs/remotes/origin/main", "HEAD"]);
        trial.tree.git(&["switch", "--quiet", "--create", "resize"]);

        // With a second owner, an environment on which others build has no place of its own.
        if !trial.commit_for(&scenarios[0], &deployed).await {
            assert!(trial.scenario.has(Feature::SecondOwner), "seed {seed} is refused");
            continue;
        }
        assert!(trial.commit_for(&scenarios[1], &deployed).await, "seed {seed} is refused");
        let with_both = render_all(&trial.scenario, &trial.tree.root);

        for (scenario, commit) in scenarios.iter().zip(["HEAD~", "HEAD"]) {
            for (name, render) in trial.render_without(commit) {
                let want = if name == scenario.live { &deployed[name] } else { &with_both[name] };
                assert_eq!(
                    render.workloads, want.workloads,
                    "seed {seed}: {name} without the commit of {}",
                    scenario.live
                );
            }
        }
        pairs += 1;
    }
    assert!(pairs > 0 || seeds().len() == 1);
}
