//! The states of a checkout in a real repository, and the decisions that `plan --from git` shows.

use serde_json::Value;

use super::from_git::{ADOPT, edit, rollout, with_branch, words};
use super::review::Team;

pub(super) fn push_all(team: &Team) {
    team.tree.git(&["add", "--all"]);
    team.tree.git(&["commit", "--quiet", "--message=Change"]);
    team.tree.git(&["push", "--quiet", "origin", "HEAD"]);
}

/// The state of the checkout, and then `NAME DECISION REASON` for each object.
fn decisions(team: &Team) -> Vec<String> {
    let mut plan = team.home.command(&["plan", "-n", "shop", "--from", "git", "-o", "json"]);
    let stdout = plan.current_dir(&team.tree.root).output().unwrap().stdout;
    let first = serde_json::Deserializer::from_slice(&stdout).into_iter::<Value>().next().unwrap().unwrap();
    let describe = |one: &Value| format!("{} {} {}", one["object"]["name"], one["decision"], one["reason"]);
    let objects = first["review"]["decisions"].as_array().unwrap().iter().map(describe);
    [first["review"]["checkout"].to_string()].into_iter().chain(objects).map(|line| line.replace('"', "")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_the_upstream_has_replaced_get_no_canary() {
    let team = with_branch().await;
    edit(&team, "cpu: 50m", "cpu: 60m");
    team.tree.git(&["reset", "--quiet", "--hard", "HEAD~"]);
    team.tree.git(&["remote", "rename", "origin", "forge"]);
    assert_eq!(decisions(&team), ["BehindUpstream", "web Refused ReplacedUpstream"]);
    assert!(words(&team.kapr(&rollout(), 7)).contains("git pull --rebase forge resize"));
    team.tree.git(&["switch", "--quiet", "--detach"]);
    assert_eq!(decisions(&team), ["BehindUpstream", "web Refused ReplacedUpstream"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deployed_branch_is_found_whatever_the_names() {
    let team = Team::start().await;
    team.tree.git(&["remote", "rename", "origin", "forge"]);
    team.tree.git(&["switch", "--quiet", "--create", "production"]);
    team.tree.git(&["push", "--quiet", "forge", "production"]);
    team.tree.git(&["remote", "set-head", "forge", "production"]);
    team.recommend(&[("web", "50m")]);
    assert!(words(&team.kapr("commit -f ../shop.yaml --yes", 7)).contains("branch production is deployed"));
    assert_eq!(decisions(&team), ["OnDeployedBranch"]);
    team.tree.git(&["switch", "--quiet", "--detach"]);
    assert_eq!(decisions(&team), ["OnDeployedBranch"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_object_of_a_file_has_its_decision() {
    let team = with_branch().await;
    let web = team.tree.text("web.yaml");
    team.tree.put("web.yaml", &format!("{web}---\n{}", web.replace("shop", "billing")));
    team.tree.git(&["rm", "--quiet", "api.yaml"]);
    push_all(&team);
    let want = [
        "Ahead",
        "web NeedsCanary NewValues",
        "api CannotBeTested RemovedWorkload",
        "web OutsideSelection NotSelected",
    ];
    assert_eq!(decisions(&team), want);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_provable_removal_may_be_merged() {
    let team = with_branch().await;
    let web = team.tree.text("web.yaml");
    let chart =
        "{apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: shop}, spec: {source: {chart: web}}}";
    let without_separator = web.clone() + &team.tree.text("api.yaml").replace("name: api", "name: new");
    for text in
        ["kind: [Deployment", chart, &web.replace("kind:", "knd:"), &web.replace("shop", "'${NS}'"), &without_separator]
    {
        team.tree.put("web.yaml", text);
        push_all(&team);
        team.kapr(ADOPT, 7);
    }
    team.tree.git(&["rm", "--quiet", "web.yaml"]);
    push_all(&team);
    assert!(words(&team.kapr(&ADOPT.replace("--yes", "--yes --require-canary"), 0)).contains("the branch removes it"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for three syncs in real time"]
async fn require_canary_refuses_cuts_that_no_resize_reaches() {
    let team = Team::start().await;
    let web = team.tree.text("web.yaml");
    let job = web.replace("Deployment", "Job");
    team.tree.put("job.yaml", &job);
    push_all(&team);
    let edits = [
        ("pod", "web.yaml", web.replace("containers:", "resources: {limits: {memory: 256Mi}}\n      containers:")),
        ("renamed", "web.yaml", web.replace("name: app", "name: main").replace("100m", "5m")),
        ("job", "job.yaml", job.replace("100m", "5m")),
    ];
    for (branch, file, text) in edits {
        team.tree.git(&["switch", "--quiet", "--create", branch, "main"]);
        team.tree.put(file, &text);
        push_all(&team);
        assert!(
            words(&team.kapr("plan -n shop --from git --require-canary", 7)).contains("a decrease cannot be tested")
        );
        // The merge is not refused. No sync follows it, so the values of the new container never arrive.
        let code = if branch == "renamed" { 8 } else { 0 };
        team.kapr(&ADOPT.replace("--from git", "--from git --hold-timeout=1s"), code);
    }
}
