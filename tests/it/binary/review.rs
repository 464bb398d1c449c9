//! The pull request path: `commit -f`, and the check of `adopt -f`.

use std::time::Duration;

use kapr::sandbox::DenyRule;

use super::commit::{GIT_ENV, Tree};
use super::from_git::words;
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
async fn proposed_values_need_a_branch_and_only_read_access() {
    let team = Team::start().await;
    let resources = [("", "configmaps"), ("", "pods"), ("apps", "deployments"), ("coordination.k8s.io", "leases")];
    let writes =
        ["create", "patch", "update"].map(|verb| resources.map(|(group, name)| DenyRule::new(verb, group, name, "")));
    team.cluster.sandbox.deny(writes.concat());
    team.recommend(&[("web", "50m")]);
    assert!(team.kapr("commit -f ../shop.yaml --yes", 7).contains("branch main is deployed"));
    assert_eq!(team.tree.commits(), 1);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    let prompt = team.kapr("commit -f ../shop.yaml", 2);
    assert!(prompt.contains("+        resources: {requests: {cpu: 50m,"), "{prompt}");
    let next = team.kapr("commit -f ../shop.yaml --yes", 0);
    assert!(
        next.contains("rollout -n shop --from git --verify") && next.contains("adopt -f ../shop.yaml -- "),
        "{next}"
    );
    let message = team.tree.git(&["log", "-1", "--format=%B"]);
    insta::assert_snapshot!(message.split("Kapr-UID").next().unwrap(), @r"
    Set resources of deployment/web in shop

    app: requests.cpu 100m -> 50m
    The edit was verified by rendering.

    In total: 3 pods, requests -150m CPU.
    - app: p95 of usage is low
    No canary has validated these values yet.

    Kapr-Workload: shop/deployment/web
    Kapr-Proposed: app=requests.cpu=50m
    Kapr-Replaced: app=requests.cpu=100m
    Kapr-From: shop.yaml
    ");
    assert!(team.kapr("commit -f ../shop.yaml --yes", 0).contains("adopt -f ../shop.yaml -- "));
    assert_eq!(team.tree.commits(), 2);
    team.cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_deployed_while_the_checkout_has_unproven_values() {
    let team = Team::start().await;
    let (adopt, deployed) = ("adopt -f ../shop.yaml --yes -- touch ../deployed", team.home.dir.path().join("deployed"));
    team.recommend(&[("web", "50m"), ("api", "60m")]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.kapr("commit -f ../shop.yaml --yes", 0);
    assert!(team.kapr(adopt, 7).contains("no run has validated the values"));

    team.kapr(&format!("rollout -f ../shop.yaml deployment/web --yes {PACE}"), 0);
    team.kapr("rollback deployment/web -n shop --yes", 0);
    // Removing a workload from the file does not remove its commit.
    team.recommend(&[("other", "50m")]);
    assert!(words(&team.kapr(adopt, 7)).contains("run 1 was rolled back"));
    team.tree.git(&["checkout", "main", "--", "."]);
    team.kapr(adopt, 7);
    assert!(!deployed.exists());
    team.tree.git(&["reset", "--quiet", "--hard"]);

    team.tree.git(&["push", "--quiet", "origin", "resize"]);
    team.recommend(&[("web", "50m")]);
    let text = team.kapr("commit -f ../shop.yaml --yes", 0);
    assert!(
        text.contains("shop.yaml no longer has them") && team.has("web", "100m") && team.has("api", "100m"),
        "{text}"
    );
    assert!(team.kapr("commit -f ../shop.yaml --yes", 0).contains("is left out: run 1 was rolled back"));
    assert!(words(&team.kapr("adopt -f ../shop.yaml --yes -- echo gh pr merge", 7)).contains("at origin/resize"));
    team.kapr("adopt -f ../shop.yaml --yes -- echo gh pr merge --repo acme/push-service", 7);
    assert!(team.kapr(adopt, 0).contains("deployment/web") && deployed.exists());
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
async fn values_that_a_reviewer_has_edited_need_a_canary_too() {
    let team = Team::start().await;
    team.recommend(&[("web", "50m")]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.kapr("commit -f ../shop.yaml --yes", 0);
    team.recommend(&[("web", "55m")]);
    team.home.put("clone/web.yaml", team.tree.text("web.yaml").replace("50m", "55m"));
    team.tree.git(&["commit", "--quiet", "--all", "--message=Leave more room"]);
    assert!(team.kapr("adopt -f ../shop.yaml --yes -- true", 7).contains("no run has validated the values"));
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_values_count_while_their_source_cannot_be_read() {
    let team = Team::start().await;
    team.recommend(&[("web", "50m")]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.kapr("commit -f ../shop.yaml --yes", 0);
    team.kapr(&format!("rollout -f ../shop.yaml --yes {PACE}"), 0);
    team.recommend(&[("web", "5m")]);
    team.home.put("clone/web.yaml", team.tree.text("web.yaml").replace("50m", "5m"));
    let refusal = team.kapr("adopt -f ../shop.yaml --yes --hold-timeout=1s -- touch ../deployed", 7);
    assert!(refusal.contains("uncommitted changes"), "{refusal}");
    assert!(!team.home.dir.path().join("deployed").exists());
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
async fn a_value_that_a_reviewer_has_raised_after_the_canary_is_not_merged() {
    let team = edited_after_the_canary("-f ../shop.yaml", "50m", "70m").await;
    let refusal = words(&team.kapr("adopt -f ../shop.yaml --hold-timeout=1s --yes -- true", 7));
    assert!(refusal.contains("no run has validated app: requests.cpu 70m"), "{refusal}");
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

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_proposal_that_added_a_key_needs_a_revert() {
    let team = Team::start().await;
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.recommend(&[("web", "500m")]);
    team.home.put("shop.yaml", team.tree.text("../shop.yaml").replace("requests", "limits"));
    team.kapr("commit -f ../shop.yaml --yes", 0);

    team.recommend(&[("api", "60m")]);
    assert!(words(&team.kapr("commit -f ../shop.yaml --yes", 8)).contains("git revert"));
}
