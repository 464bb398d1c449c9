//! The text of a pull request, and `commit` and `rollback` with `--from git`.

use std::time::Duration;

use kapr::sandbox::DenyRule;
use rstest::rstest;

use super::commit::GIT_ENV;
use super::from_git::{edit, rollout, with_branch, words};
use super::gate::push_all;
use super::review::{PACE, Team};
use crate::support::eventually::eventually;

const PLAN: &str = "plan -n shop --from git -o markdown --cpu-price=20";
const TAKE_OUT: &str = "commit -n shop --from git --yes";
const ROLLBACK: &str = "rollback -n shop --from git --yes";

/// The flags that read the history, once Prometheus has scraped the pods.
async fn with_history(team: &Team) -> String {
    team.cluster.sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_secs(1));
    let flags = format!("--history=7d --prometheus-url=http://{}/prometheus", team.cluster.served.address());
    let has_values = async || team.kapr(&format!("recommend -n shop {flags}"), 0).contains("3 of 3").then_some(());
    eventually("the first scrape of the pods", has_values).await;
    flags
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reason_of_a_recommendation_reaches_the_plan() {
    let team = Team::start().await;
    let history = with_history(&team).await;
    let plan = &format!("{PLAN} {history} --require-canary");
    team.cluster.sandbox.deny(vec![DenyRule::new("patch", "", "pods", "resize")]);
    let row = "| requests.cpu | 100m | 25m | 20m | 20m | p95 usage 20m + ";
    assert_has(&team.kapr(&format!("recommend -n shop {history} -o markdown"), 0), &["**Total:** 3 workloads", row]);
    let values = team
        .home
        .command(&["recommend", "deployment/web", "-n", "shop", "-o", "yaml"])
        .args(history.split(' '))
        .output()
        .unwrap();
    team.home.put("shop.yaml", String::from_utf8(values.stdout).unwrap());
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.kapr("commit -f ../shop.yaml --yes", 0);
    assert_has(&team.kapr(plan, 0), &["`requests.cpu`: p95 usage 20m + ", "with read-only access", "Planned checks"]);
    assert_has(&team.kapr("plan -f ../shop.yaml -o markdown", 0), &["| 100m | 25m | - | - |"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_starved_request_is_the_first_risk_and_the_total_has_the_pods_of_its_hpa() {
    let team = with_branch().await;
    let hpa = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web, namespace: shop}, spec: {\
        maxReplicas: 10, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, \
        metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 100}}}]}}";
    let history = with_history(&team).await;
    team.cluster.sandbox.apply_yaml(hpa).await.unwrap();
    edit(&team, "cpu: 50m", "cpu: 10m");

    let risk = "its CPU usage is 20m (p95), above the new request of 10m";
    let first_risk = format!("### Risks\n\n- `deployment/web`: container app: {risk}");
    assert_has(&team.kapr(&format!("{PLAN} {history}"), 0), &["300m → 60m", "will add: about 3", &first_risk]);
    assert_has(&team.kapr(&format!("plan -n shop --from git {history}"), 0), &[risk]);
    assert_has(&team.kapr(PLAN, 0), &["An HPA may add pods", "not compared with the usage"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_patch_is_removed_and_nothing_else_is_committed() {
    let team = Team::start().await;
    team.tree.put("base/web.yaml", &team.tree.text("web.yaml"));
    team.tree.git(&["rm", "--quiet", "web.yaml"]);
    team.tree.put("base/kustomization.yaml", "resources: [web.yaml]\n");
    for namespace in ["shop", "staging"] {
        team.tree.put(
            &format!("{namespace}/kustomization.yaml"),
            &format!("namespace: {namespace}\nresources: [../base]\n"),
        );
    }
    push_all(&team);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.recommend(&[("web", "50m")]);
    team.kapr("commit -f ../shop.yaml --yes", 0);
    assert_eq!(team.tree.git(&["diff", "--name-only", "main"]).lines().count(), 2);
    team.kapr(&rollout(), 0);
    team.kapr("rollback deployment/web -n shop --yes", 0);
    team.kapr(&format!("rollout deployment/web -n shop --requests=memory=200Mi --yes {PACE}"), 0);
    team.kapr(TAKE_OUT, 0);
    assert_eq!(team.tree.git(&["diff", "main", "HEAD"]) + &team.tree.status(), "");
}

#[rstest]
#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_on_a_branch_without_values_names_the_cuts_that_stay(
    #[values("--create=undo", "--detach")] checkout: &str,
) {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);
    team.tree.git(&["switch", "--quiet", checkout, "main"]);
    team.kapr(ROLLBACK, 8);

    team.tree.git(&["commit", "--quiet", "--allow-empty", "--message=Unrelated"]);
    assert_has(&words(&team.kapr(ROLLBACK, 8)), &["the decrease of run 1 stays", "requests.cpu=100m"]);

    team.kapr(&format!("rollout deployment/web -n shop --set=requests.cpu=100m --yes {PACE}"), 0);
    team.kapr(ROLLBACK, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_owner_the_next_steps_read_the_branch_and_deploy_the_merge() {
    let team = Team::start().await;
    team.recommend(&[("web", "50m")]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    let values = std::fs::File::open(team.home.dir.path().join("shop.yaml")).unwrap();
    let mut commit = team.home.command(&["commit", "-f", "-", "--yes"]);
    let output = commit.current_dir(&team.tree.root).envs(GIT_ENV).stdin(values).output().unwrap();
    let steps = "git pull --ff-only kubectl kapr rollout -n shop --from git --verify --keep-going \
                 kubectl kapr adopt -n shop --from git --hold \
                 while that waits, merge the pull request and deploy in another terminal: \
                 git switch main && git pull --ff-only && kubectl apply -f ./web.yaml";
    assert_has(&words(&String::from_utf8(output.stderr).unwrap()), &[steps]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cron_job_has_a_sum_of_its_own() {
    let team = Team::start().await;
    let job = "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: mail, namespace: shop}\n\
        spec: {schedule: '0 0 1 1 *', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, \
        containers: [{name: app, image: mail, resources: {requests: {cpu: 700m}}}]}}}}}\n";
    team.cluster.sandbox.apply_yaml(job).await.unwrap();
    team.tree.put("mail.yaml", job);
    push_all(&team);

    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.tree.put("mail.yaml", &job.replace("700m", "400m"));
    edit(&team, "cpu: 100m", "cpu: 50m");
    assert_has(&team.kapr(PLAN, 0), &["300m → 150m", "3.00 less", "While each CronJob runs a pod", "700m → 400m"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decrease_stays_after_a_later_run_that_is_not_of_the_branch() {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);
    team.kapr(&format!("rollout deployment/web -n shop --requests=memory=200Mi --yes {PACE}"), 0);
    assert_has(&words(&team.kapr(ROLLBACK, 8)), &["of run 1 stays", "requests.cpu=100m"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_the_branch_has_added_returns_to_the_edit_before() {
    let team = with_branch().await;
    for (from, to) in [("128Mi}", "128Mi}, limits: {cpu: 900m}"), ("900m", "800m")] {
        edit(&team, from, to);
        team.kapr(&format!("{} --allow-one-way", rollout()), 0);
    }
    let output = team.home.run(&["rollback", "deployment/web", "-n", "shop", "--yes"]);

    let view = team.cluster.sandbox.view();
    let pod = view.list("pods", "shop").into_iter().find(|pod| pod["metadata"]["labels"]["app"] == "web").unwrap();
    let resources = &pod["spec"]["containers"][0]["resources"];
    assert_eq!([&resources["requests"]["cpu"], &resources["limits"]["cpu"]], ["100m", "900m"], "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn names_narrow_the_rollback_of_a_branch() {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);

    team.kapr("rollback shop/deployment/none --from git --yes", 7);
    team.kapr("rollback shop/deployment/api --from git --yes", 0);
    team.kapr("plan -n shop --from git --exit-code", 0);

    team.kapr("rollback shop/deployment/web -n default --from git --yes", 0);
    team.kapr("plan -n shop --from git --exit-code", 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_that_has_not_fetched_the_merge_gets_the_commands_that_undo_it() {
    let team = with_branch().await;
    team.kapr(&rollout(), 0);
    team.kapr("adopt deployment/web -n shop --yes", 0);

    assert_has(&team.kapr(ROLLBACK, 0), &["git fetch origin", "commit -n shop --revert"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_that_cannot_list_the_cron_jobs_is_partial() {
    let team = with_branch().await;
    let revert = "commit -n shop --revert HEAD --dry-run";
    team.kapr(revert, 0);

    team.cluster.sandbox.deny(vec![DenyRule::new("list", "batch", "cronjobs", "")]);
    assert_has(&team.kapr(revert, 8), &["not read", "cronjobs (forbidden)"]);
}
