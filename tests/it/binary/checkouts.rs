//! The repository as git and the owner see it: unusual work trees, and pinned revisions.

use rstest::rstest;

use super::from_git::{ADOPT, edit, words};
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

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_is_read_at_its_tag() {
    let team = with_application("v1.0").await;
    team.tree.git(&["tag", "v1.0"]);
    team.tree.put("base/web.yaml", &team.tree.text("base/web.yaml").replace("100m", "50m"));
    push_all(&team);
    team.tree.git(&["switch", "--quiet", "--create", "promote"]);
    team.tree.put("owner.yaml", &team.tree.text("owner.yaml").replace("v1.0", "v2.0"));
    team.tree.put("notes.md", "Promoted\n");
    push_all(&team);
    assert!(words(&team.kapr(ADOPT, 0)).contains("revision v2.0 is not checked"));
    team.kapr("plan -n shop --from git --require-canary", 7);
    team.tree.git(&["tag", "v2.0", "main"]);
    let plan = team.kapr("plan -n shop --from git --exit-code", 10);
    assert!(plan.contains("not checked: the branch changes notes.md\n"), "{plan}");
    assert!(words(&team.kapr(ADOPT, 7)).contains("no run has validated app: requests.cpu 50m"));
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
async fn an_undo_has_to_pull_a_cut_that_only_the_remote_still_has() {
    let team = behind_a_push("cpu: 100m", "cpu: 50m").await;
    let refs = team.tree.git(&["for-each-ref"]);
    for selection in ["-n shop", "deployment/web -n shop", "-f ../shop.yaml"] {
        assert!(words(&team.kapr(&format!("commit {selection} --yes"), 7)).contains("git pull origin main"));
    }
    assert_eq!(team.tree.git(&["for-each-ref"]), refs);

    team.tree.git(&["fetch", "--quiet"]);
    team.kapr("commit -n shop --offline --yes", 7);

    team.tree.git(&["pull", "--quiet", "origin", "main"]);
    team.kapr("commit -n shop --yes", 0);
    assert!(team.has("web", "100m"));
    team.kapr("commit -n shop --yes", 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_needs_neither_unrelated_commits_nor_a_reachable_remote() {
    let team = behind_a_push("app:1", "app:2").await;
    team.kapr("commit -n shop --yes", 0);

    team.tree.git(&["remote", "set-url", "origin", "../missing.git"]);
    assert!(words(&team.kapr("commit -n shop --yes", 0)).contains("only as of the last fetch"));
}

/// `web` has 50m on the deployed branch, and 100m in its template.
async fn merged_before_the_deploy(rollout_flags: &str, code: i32) -> Team {
    let team = Team::start().await;
    team.kapr(&format!("rollout deployment/web -n shop --requests=cpu=50m --yes {rollout_flags}"), code);
    edit(&team, "cpu: 100m", "cpu: 50m");
    team
}

#[tokio::test(flavor = "multi_thread")]
async fn validated_values_that_are_merged_and_not_deployed_get_a_hold() {
    let team = merged_before_the_deploy(PACE, 0).await;
    // Only a hold waits for the manifest.
    team.kapr("adopt -n shop --from git --hold-timeout=1s --yes -- true", 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_values_of_a_run_that_has_not_passed_are_no_success() {
    let team = merged_before_the_deploy("--steps=1,100% --pause=manual --min-ready=0s", 9).await;
    team.kapr("adopt -n shop --from git --yes -- true", 7);

    team.kapr("abort deployment/web -n shop --yes", 0);
    team.recommend(&[("web", "50m")]);
    let output = team.kapr("adopt -f ../shop.yaml --yes -- true", 7);
    assert!(words(&output).contains("whose run 1 has not passed"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_run_does_not_hide_a_merged_cut_that_was_rolled_back() {
    let team = merged_before_the_deploy(PACE, 0).await;
    team.kapr("rollback deployment/web -n shop --yes", 0);
    team.kapr(&format!("rollout deployment/web -n shop --requests=cpu=200m --yes {PACE}"), 0);
    team.kapr("adopt -n shop --from git --yes -- true", 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_adoption_does_not_hide_a_merged_cut_that_was_rolled_back() {
    let team = Team::start().await;
    team.kapr(&format!("rollout deployment/web -n shop --requests=cpu=80m --persist=adopt --yes {PACE}"), 0);
    team.kapr(
        "rollout deployment/web -n shop --requests=cpu=50m --steps=1,100% --pause=manual --min-ready=0s --yes",
        9,
    );
    edit(&team, "cpu: 100m", "cpu: 50m");
    team.kapr("rollback deployment/web -n shop --yes", 0);

    let output = team.kapr("adopt deployment/web -n shop --yes -- true", 7);
    assert!(words(&output).contains("whose run 2 was rolled back"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rescue_that_a_merged_manifest_would_overwrite_stops_the_deploy() {
    let team = merged_before_the_deploy(PACE, 0).await;
    team.kapr(&format!("rollout deployment/web -n shop --requests=cpu=200m --yes {PACE}"), 0);

    let output = words(&team.kapr("adopt -n shop --from git --yes -- true", 7));
    assert!(output.contains("lowers requests.cpu of app from 200m to 50m"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_merged_value_is_announced_beside_the_validated_ones() {
    let team = merged_before_the_deploy(PACE, 0).await;
    edit(&team, "memory: 128Mi", "memory: 110Mi");

    let plan = words(&team.kapr("plan -n shop --from git", 0));
    assert!(plan.contains("requests.memory of container app") && !plan.contains("the right branch"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hint_for_a_merged_cut_that_was_rolled_back_reverts_it() {
    let team = merged_before_the_deploy(PACE, 0).await;
    team.kapr("rollback deployment/web -n shop --yes", 0);
    let refusal = team.kapr("adopt -n shop --from git --yes -- true", 7);
    assert!(refusal.contains("kapr commit deployment/web -n shop"), "{refusal}");

    team.kapr("commit deployment/web -n shop --yes", 0);
    assert!(team.has("web", "100m"));
}
