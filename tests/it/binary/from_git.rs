//! `plan`, `rollout` and `adopt` with `--from git`, on branches that were written by hand.

use super::review::{PACE, Team};
use crate::support::eventually::eventually;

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
async fn what_the_review_leaves_is_tested_and_merged_without_replacing_a_pod() {
    let team = with_branch().await;
    let pods = team.pod_uids();
    edit(&team, "memory: 128Mi", "memory: 120Mi");
    team.kapr("plan -n shop --from git --exit-code", 10);
    assert!(words(&team.kapr(ADOPT, 7)).contains("no run has validated app: requests.cpu 50m"));
    team.kapr(&rollout(), 0);

    // The reviewer changes one value and takes out the other.
    edit(&team, "cpu: 50m, memory: 120Mi", "cpu: 60m, memory: 128Mi");
    team.kapr(ADOPT, 7);
    team.kapr(&rollout(), 0);
    let mut adopt = team.home.command(&ADOPT.split(' ').collect::<Vec<_>>());
    let adopt = adopt.current_dir(&team.tree.root).spawn().unwrap();
    eventually("the merge", async || is_merged(&team).then_some(())).await;
    team.cluster.sandbox.apply_yaml(&team.tree.text("web.yaml")).await.unwrap();
    let output = adopt.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(team.pod_uids(), pods);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_pushed_commits_count() {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);
    team.tree.put("web.yaml", &team.tree.text("web.yaml").replace("cpu: 50m", "cpu: 100m"));
    assert!(team.kapr("plan -n shop --from git --exit-code", 0).contains("uncommitted changes"));
    team.tree.git(&["commit", "--quiet", "--all", "--message=Veto"]);
    let vetoed = words(&team.kapr(&rollout(), 0));
    assert!(vetoed.contains("nothing to roll out") && vetoed.contains("rollback deployment/web"), "{vetoed}");
    assert!(team.kapr(ADOPT, 7).contains("HEAD is not the tip of origin/resize"));
    assert!(!is_merged(&team));
    team.tree.git(&["push", "--quiet", "origin", "HEAD"]);
    team.kapr(ADOPT, 0);
    assert!(is_merged(&team));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hotfix_makes_the_branch_stale() {
    let team = with_branch().await;
    team.tree.git(&["switch", "--quiet", "main"]);
    edit(&team, "cpu: 100m", "cpu: 300m");
    team.tree.git(&["switch", "--quiet", "resize"]);
    for command in [&rollout(), ADOPT, "plan -n shop --from git --exit-code"] {
        let refusal = words(&team.kapr(command, 7));
        assert!(refusal.contains("from 100m to 50m, but the deployed branch has 300m"), "{refusal}");
    }
    team.cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_amount_with_a_fraction_of_a_byte_does_not_make_the_branch_stale() {
    let team = Team::start().await;
    edit(&team, "memory: 128Mi", "memory: 0.12Gi");
    team.cluster.sandbox.apply_yaml(&team.tree.text("web.yaml")).await.unwrap();
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    edit(&team, "memory: 0.12Gi", "memory: 120Mi");

    let plan = team.kapr("plan -n shop --from git", 0);

    assert!(plan.contains("120Mi") && !plan.contains("stale"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_were_rolled_back_by_hand_need_allow() {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);
    team.kapr("rollback deployment/web -n shop --yes", 0);
    for command in [&rollout(), ADOPT] {
        assert!(words(&team.kapr(command, 7)).contains("rolled back run 1"));
    }
    assert!(team.kapr("denied deployment/web -n shop", 0).contains("rolled back by"));
    let revision = team.kapr("denied deployment/web -n shop -o jsonpath={.withdrawn[0].revision}", 0);
    team.kapr(&format!("allow deployment/web {} -n shop", revision.trim()), 0);
    team.kapr("commit -n shop --yes", 0);
    assert!(team.has("web", "50m"));
    team.kapr(&rollout(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_read_never_succeeds() {
    let mut team = with_branch().await;
    let remote = format!("file://{}", team.home.dir.path().join("remote.git").display());
    team.tree.git(&["clone", "--quiet", "--depth=1", "--no-single-branch", "--branch=resize", &remote, "../shallow"]);
    edit(&team, "cpu: 50m", "cpu: [");
    for command in [&rollout(), ADOPT, "plan -n shop --from git"] {
        assert!(words(&team.kapr(command, 7)).contains("cannot read the values of deployment/web"));
    }
    team.tree.root.set_file_name("shallow");
    for command in [&rollout(), ADOPT] {
        assert!(team.kapr(command, 7).contains("git fetch --unshallow"));
    }
    assert!(!is_merged(&team));
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_replace_the_pods_are_named() {
    let team = Team::start().await;
    team.tree.git(&["switch", "--quiet", "--create", "release"]);
    edit(&team, "app:1", "app:2");
    edit(&team, ", memory: 128Mi", "");
    assert!(words(&team.kapr(&rollout(), 0)).contains("a resize cannot remove requests.memory"));
    let warnings = words(&team.kapr(ADOPT, 0));
    assert!(warnings.contains("with untested values") && warnings.contains("image"), "{warnings}");
    assert!(is_merged(&team));
}

#[tokio::test(flavor = "multi_thread")]
async fn adopt_with_a_file_refuses_a_newer_edit_of_the_pushed_branch() {
    let team = with_branch().await;
    team.recommend(&[("web", "50m")]);
    team.kapr(&format!("rollout -f ../shop.yaml --yes {PACE}"), 0);
    edit(&team, "cpu: 50m", "cpu: 60m");
    team.tree.git(&["reset", "--quiet", "--hard", "HEAD~"]);
    let refusal = words(&team.kapr("adopt -f ../shop.yaml --yes -- touch ../merged", 7));
    assert!(refusal.contains("at origin/resize") && refusal.contains("60m"), "{refusal}");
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

#[tokio::test(flavor = "multi_thread")]
async fn the_command_after_a_rollback_takes_merged_values_out_of_git() {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);
    team.kapr("adopt deployment/web -n shop --yes", 0);
    team.tree.git(&["switch", "--quiet", "main"]);
    team.tree.git(&["merge", "--quiet", "resize"]);
    team.tree.git(&["push", "--quiet", "origin", "main"]);

    let result = words(&team.kapr("rollback deployment/web -n shop --yes", 0));
    let commit = "commit deployment/web -n shop";
    assert!(result.contains(commit), "{result}");
    team.kapr(&format!("{commit} --yes"), 0);
    assert!(team.tree.text("web.yaml").contains("cpu: 100m"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hold_of_a_killed_adopt_fails_only_the_merges_that_it_concerns() {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);
    team.home.run(&["adopt", "deploy/web", "-n", "shop", "--yes", "--", "sh", "-c", "kill -KILL $PPID"]);
    let warning = "deployment/web is still held";

    team.tree.git(&["switch", "--quiet", "main"]);
    assert!(team.kapr(ADOPT, 8).contains(warning));

    team.tree.git(&["switch", "--quiet", "--create", "release"]);
    edit(&team, "apiVersion:", "# A comment\napiVersion:");
    assert!(team.kapr(ADOPT, 0).contains(warning));

    edit(&team, "image: ", "image: new-");
    assert!(team.kapr(ADOPT, 8).contains(warning));
}
