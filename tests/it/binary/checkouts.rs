//! The repository as git and the owner see it: unusual work trees, and pinned revisions.

use rstest::rstest;

use super::from_git::edit;
use super::gate::push_all;
use super::review::{PACE, Team};

/// `web` is linked into `prod/`, which its Application syncs at this revision.
async fn with_application(revision: &str) -> Team {
    let team = Team::start().await;
    let tracked = "namespace: shop, annotations: {argocd.argoproj.io/tracking-id: 'web:apps/Deployment:shop/web'}";
    let web = team.tree.text("web.yaml").replace("namespace: shop", tracked);
    team.cluster.sandbox.apply_yaml(&web).await.unwrap();
    team.tree.git(&["rm", "--quiet", "web.yaml"]);
    team.tree.put("base/web.yaml", &web);
    team.tree.put("prod/README.md", "Production\n");
    std::os::unix::fs::symlink("../base/web.yaml", team.tree.root.join("prod/web.yaml")).unwrap();
    let header = "apiVersion: argoproj.io/v1alpha1\nkind: Application\nmetadata: {name: web}\n";
    team.tree.put("owner.yaml", &format!("{header}spec: {{source: {{path: prod, targetRevision: {revision}}}}}\n"));
    push_all(&team);
    team
}

#[rstest]
#[case("--sparse")]
#[case("--config=core.symlinks=false")]
#[case("--config=core.autocrlf=true")]
#[tokio::test(flavor = "multi_thread")]
async fn the_kind_of_checkout_changes_no_result(#[case] option: &str) {
    let mut team = with_application("main").await;
    team.tree.git(&["clone", "--quiet", option, ".", "../second"]);
    team.tree.root.set_file_name("second");
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.recommend(&[("web", "50m")]);
    assert!(!team.kapr("commit -f ../shop.yaml --strict --yes", 0).contains("hook"));
    assert_eq!(team.tree.git(&["diff", "--numstat", "main", "HEAD"]), "1\t1\tbase/web.yaml\n");
    assert_eq!(team.tree.status(), "");
    team.kapr("plan -n shop --from git --exit-code", 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn line_ends_that_git_converts_are_no_change_by_a_hook() {
    let team = with_application("main").await;
    team.tree.git(&["config", "core.autocrlf", "true"]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.recommend(&[("web", "50m")]);
    assert!(!team.kapr("commit -f ../shop.yaml --yes", 0).contains("hook"));
}

/// Without GitOps, a cut of `web` is adopted and rolled back. Another clone has pushed this edit meanwhile.
async fn behind_a_push(from: &str, to: &str) -> Team {
    let mut team = Team::start().await;
    team.tree.git(&["clone", "--quiet", "--branch=main", "../remote.git", "../second"]);
    team.recommend(&[("web", "50m")]);
    team.kapr(&format!("rollout -f ../shop.yaml --persist=adopt --yes {PACE}"), 0);
    edit(&team, from, to);

    team.tree.root.set_file_name("second");
    team.kapr("rollback deployment/web -n shop --yes", 0);
    team
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_needs_neither_unrelated_commits_nor_a_reachable_remote() {
    let team = behind_a_push("app:1", "app:2").await;
    team.kapr("commit -n shop --yes", 0);

    team.tree.git(&["remote", "set-url", "origin", "../missing.git"]);
    team.kapr("commit -n shop --yes", 0);
}

/// `web` has 50m on the deployed branch, and 100m in its template.
async fn merged_before_the_deploy(rollout_flags: &str, code: i32) -> Team {
    let team = Team::start().await;
    team.kapr(&format!("rollout deployment/web -n shop --requests=cpu=50m --yes {rollout_flags}"), code);
    edit(&team, "cpu: 100m", "cpu: 50m");
    team
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_run_does_not_hide_a_merged_cut_that_was_rolled_back() {
    let team = merged_before_the_deploy(PACE, 0).await;
    team.kapr("rollback deployment/web -n shop --yes", 0);
    team.kapr(&format!("rollout deployment/web -n shop --requests=cpu=200m --yes {PACE}"), 0);
    team.kapr("adopt -n shop --from git --yes -- true", 7);
}
