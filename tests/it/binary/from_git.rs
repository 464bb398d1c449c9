//! `plan`, `rollout` and `adopt` with `--from git`, on branches that were written by hand.

use super::review::{PACE, Team};

pub(super) const ADOPT: &str = "adopt -n shop --from git --yes --hold-timeout=20s -- touch ../merged";

pub(super) fn rollout() -> String {
    format!("rollout -n shop --from git --yes {PACE}")
}

/// Commits and pushes a change of `web.yaml` on the current branch.
pub(super) fn edit(team: &Team, from: &str, to: &str) {
    team.tree.put("web.yaml", &team.tree.text("web.yaml").replace(from, to));
    team.tree.git(&["commit", "--quiet", "--all", "--message=Edit"]);
    team.tree.git(&["push", "--quiet", "origin", "HEAD"]);
}

pub(super) async fn with_branch() -> Team {
    let team = Team::start().await;
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    edit(&team, "cpu: 100m", "cpu: 50m");
    team
}

pub(super) fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn is_merged(team: &Team) -> bool {
    team.home.dir.path().join("merged").exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_path_of_the_declared_application_is_followed() {
    let team = Team::start().await;
    let application = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: shop}\n\
                       spec: {source: {repoURL: ../remote.git, path: big, targetRevision: main}}\n";
    let tracked = "{name: web, annotations: {argocd.argoproj.io/tracking-id: 'shop:apps/Deployment:shop/web'}, ";
    let web = team.tree.text("web.yaml");
    team.cluster.sandbox.apply_yaml(&web.replace("{name: web, ", tracked)).await.unwrap();
    team.tree.git(&["rm", "--quiet", "web.yaml"]);
    for (file, text) in
        [("app.yaml", application), ("big/web.yaml", &web), ("small/web.yaml", &web.replace("100m", "10m"))]
    {
        team.tree.put(file, text);
    }
    team.tree.git(&["add", "--all"]);
    team.tree.git(&["commit", "--quiet", "--message=Use Argo CD"]);
    team.tree.git(&["push", "--quiet", "origin", "HEAD"]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.tree.put("app.yaml", &application.replace("big", "small"));
    team.tree.git(&["commit", "--quiet", "--all", "--message=Edit"]);
    assert!(team.kapr("plan -n shop --from git --exit-code", 10).contains("10m"));
}
