//! The pull request path: `commit -f`, and the check of `adopt -f`.

use std::time::Duration;

use super::commit::{GIT_ENV, Tree};
use super::process::{Cluster, CommandOutput, TestDir};

pub(super) const PACE: &str = "--steps=100% --pause=0s --min-ready=0s";

pub(super) fn deployment(name: &str, replicas: u32) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}, namespace: shop}}\nspec:\n  replicas: {replicas}\n  \
         selector: {{matchLabels: {{app: {name}}}}}\n  template:\n    metadata:\n      labels: {{app: {name}}}\n      \
         annotations: {{sandbox.kapr.dev/history: 7d, sandbox.kapr.dev/cpu-demand: 20m, sandbox.kapr.dev/memory-usage: 100Mi}}\n    \
         spec:\n      containers:\n      - name: app\n        image: app:1\n        resources: {{requests: {{cpu: 100m, memory: 128Mi}}}}\n"
    )
}

pub(super) fn crashing(name: &str) -> String {
    deployment(name, 1).replace("annotations: {", "annotations: {sandbox.kapr.dev/crash-after-resize: 200ms, ")
}

/// `web` and `api` in the cluster and in a clone, and `other` only in the cluster.
pub(super) struct Team {
    pub home: TestDir,
    pub cluster: Cluster,
    pub tree: Tree,
}

impl Team {
    pub(super) async fn start() -> Self {
        let (home, [web, api]) = (TestDir::new(), [deployment("web", 3), crashing("api")]);
        let all = ["{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n", &api, &deployment("other", 1), &web];
        let cluster = Cluster::with_manifest(&home, |_| all.join("---\n")).await;
        let ready = cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "") == 5);
        assert!(ready.await.is_ok());
        let tree = Tree::new(&home, "clone", &[("web.yaml", &web), ("api.yaml", &api)]);
        tree.git(&["init", "--quiet", "--bare", "../remote.git"]);
        tree.git(&["remote", "add", "origin", "../remote.git"]);
        tree.git(&["push", "--quiet", "origin", "main"]);
        Self { home, cluster, tree }
    }

    pub(super) fn recommend(&self, values: &[(&str, &str)]) {
        let document = |(name, cpu): &(&str, &str)| {
            format!(
                "# app: p95 of usage is low\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nmetadata: {{namespace: shop}}\n\
                 spec: {{workload: {{kind: Deployment, name: {name}}}, containers: [{{name: app, requests: {{cpu: {cpu}}}}}]}}\n"
            )
        };
        self.home.put("shop.yaml", values.iter().map(document).collect::<Vec<_>>().join("---\n"));
    }

    #[track_caller]
    pub(super) fn kapr(&self, line: &str, code: i32) -> String {
        let mut command = self.home.command(&line.split(' ').collect::<Vec<_>>());
        let output = CommandOutput::from(command.current_dir(&self.tree.root).envs(GIT_ENV).output().unwrap());
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        output.stdout + &output.stderr
    }

    pub(super) fn has(&self, name: &str, cpu: &str) -> bool {
        self.tree.text(&format!("{name}.yaml")).contains(&format!("cpu: {cpu},"))
    }

    pub(super) fn pod_uids(&self) -> Vec<String> {
        self.cluster.sandbox.view().list("pods", "shop").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_values_are_found_without_their_commit_in_a_shallow_clone() {
    let mut team = Team::start().await;
    team.recommend(&[("web", "50m")]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.kapr("commit -f ../shop.yaml --yes", 0);
    team.tree.git(&["commit", "--quiet", "--allow-empty", "--message=Later"]);
    team.tree.git(&["clone", "--quiet", "--depth=1", &format!("file://{}", team.tree.root.display()), "../shallow"]);
    team.tree.root.set_file_name("shallow");
    team.kapr(&format!("rollout -f ../shop.yaml --yes {PACE}"), 0);
    team.kapr("rollback deployment/web -n shop --yes", 0);
    team.kapr("adopt -f ../shop.yaml --yes -- true", 7);
    assert!(team.kapr("commit -n shop --dry-run", 0).contains("git fetch --unshallow"));
    team.kapr("commit -f ../shop.yaml --yes", 0);
    assert!(team.has("web", "100m"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_with_nothing_to_do_prints_only_json_on_stdout() {
    let team = Team::start().await;
    team.recommend(&[("web", "50m")]);
    team.kapr(&format!("rollout -f ../shop.yaml --persist=adopt --yes {PACE}"), 0);
    for (line, message) in [("rollout", ""), ("adopt -- echo deployed", "deployed")] {
        let mut words = line.split(' ').collect::<Vec<_>>();
        words.splice(1..1, ["-f", "../shop.yaml", "--yes", "-o", "json"]);
        let output = CommandOutput::from(team.home.command(&words).current_dir(&team.tree.root).output().unwrap());
        let event = serde_json::from_str::<serde_json::Value>(&output.stdout).expect(&output.stdout);
        assert!(event["kind"] == "Notice" && output.code == Some(0) && output.stderr.contains(message), "{output:?}");
    }
}

/// A branch proposes a CPU request for `web`. It is rolled out from `source`, and then a reviewer edits it.
async fn edited_after_the_canary(source: &str, proposed: &str, edited: &str) -> Team {
    let team = Team::start().await;
    team.recommend(&[("web", proposed)]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.kapr("commit -f ../shop.yaml --yes", 0);
    team.kapr(&format!("rollout {source} --yes {PACE}"), 0);

    team.tree.put("web.yaml", &team.tree.text("web.yaml").replace(proposed, edited));
    team.tree.git(&["commit", "--quiet", "--all", "--message=Apply a suggestion"]);
    team
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_may_lower_a_raise_after_its_canary() {
    for source in ["-f ../shop.yaml", "-n shop --from git"] {
        let team = edited_after_the_canary(source, "300m", "200m").await;
        team.kapr(&format!("rollout -n shop --from git --yes {PACE}"), 0);
    }
}

/// The template has 100m. Each proposal is a commit of its own, and then the file no longer lists `web`.
#[rstest::rstest]
#[case::validated_value(Some("80m"), &["50m"], "80m")]
#[case::replaced_value_was_only_proposed(None, &["70m", "50m"], "100m")]
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_proposal_returns_to_a_proven_value(
    #[case] validated: Option<&str>,
    #[case] proposals: &[&str],
    #[case] want: &str,
) {
    let team = Team::start().await;
    if let Some(cpu) = validated {
        team.kapr(&format!("rollout deployment/web -n shop --requests=cpu={cpu} --yes {PACE}"), 0);
    }
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    for cpu in proposals {
        team.recommend(&[("web", cpu)]);
        team.kapr("commit -f ../shop.yaml --yes", 0);
    }

    team.recommend(&[("api", "60m")]);
    let output = team.kapr("commit -f ../shop.yaml --yes", 0);
    assert!(team.has("web", want), "{output}");
}
