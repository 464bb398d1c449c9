//! One plan for several workloads, and the checks that `--verify` chooses.

use kapr::sandbox::{NodeConfig, PROMETHEUS_SERVICE, SandboxConfig};

use super::{QUICK, fleet, fleet_on, last_json_line, rollout};
use crate::binary::process::TestDir;

fn recommendation(name: &str, values: &str) -> String {
    format!(
        "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: {name}}}\n  \
         containers: [{{name: app, {values}}}]\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_of_the_last_workload_changes_nothing() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 2, &[]).await;
    // The second change adds a limit, which cannot be undone in place.
    workdir
        .put("all.yaml", recommendation("w0", "requests: {cpu: 50m}") + &recommendation("w1", "limits: {cpu: 200m}"));
    let refused = rollout(&workdir, &[]);
    assert_eq!((refused.code, refused.stdout.lines().count()), (Some(7), 1), "only the error: {refused:?}");

    let plan = workdir.run(&["plan", "-n=shop", "-f=all.yaml"]);
    assert!(plan.stdout.contains("cpu 100m→50m"), "{plan:?}");
    assert!(plan.stdout.contains("1 refused, 1 to change (2 pods), requests -100m CPU"), "{plan:?}");
    assert_eq!(rollout(&workdir, &["deployment/w0"]).code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn several_names_select_from_the_file() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 3, &[]).await;
    let plan = |names: &[&str]| workdir.run(&[&["plan", "-n=shop", "-f=all.yaml"], names].concat());
    let selected = plan(&["deployment/w0", "deployment/w2"]);
    assert!(selected.stdout.contains("2 to change") && !selected.stdout.contains("w1"), "{selected:?}");
    plan(&["deployment/w0", "deployment/web"]).assert_error(2, &["no recommendation was found for deployment/web"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_runs_the_possible_checks_and_names_the_others() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 1, &[]).await;
    workdir.put(
        "all.yaml",
        recommendation("w0", "requests: {cpu: 50m}") + &recommendation("web", "limits: {memory: 100Mi}"),
    );
    let output = workdir.run(&[&["rollout", "-n=shop", "-f=all.yaml", "--verify"], &QUICK[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.stderr.contains("not checked: metrics (no Prometheus)"), "{output:?}");
    for expected in ["not checked: metrics (no Prometheus)", "startup         validated", "readiness-only  validated"] {
        assert!(output.stdout.contains(expected), "{output:?}");
    }
    let status = workdir.run(&["status", "deployment/w0", "-n=shop", "-o=wide"]);
    assert!(status.stdout.contains("metrics: not checked (no Prometheus"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_refuses_a_named_prometheus_that_does_not_answer() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 2, &[]).await;
    cluster.sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
    let refused = rollout(&workdir, &["--verify", "--prometheus-service=monitoring/absent:web"]);
    assert_eq!(refused.code, Some(7), "{refused:?}");
    assert_eq!(last_json_line(&rollout(&workdir, &["--parallel=2"]))["asks"]["millicores"], -200);
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_cannot_be_added_to_a_run_in_progress() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 1, &[]).await;
    let start = ["rollout", "-n=shop", "-f=all.yaml", "--pause=manual", "--min-ready=0s", "--yes"];
    assert_eq!(workdir.run(&start).code, Some(9));
    workdir.run(&[&start[..], &["--verify"]].concat()).assert_error(7, &["was started without --verify,"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_starts_a_trial_pod_for_a_limit_below_the_template() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 0, &[]).await;
    let run = |flags: &[&str]| workdir.run(&[&["rollout", "-n=shop", "deployment/web"], &QUICK[..], flags].concat());
    assert_eq!(run(&["--limits=memory=90Mi"]).code, Some(0));
    let raised = run(&["--limits=memory=100Mi", "--verify"]);
    assert!(raised.stdout.contains("startup: passed"), "{raised:?}");
    let again = run(&["--limits=memory=100Mi", "--verify"]);
    assert!(again.code == Some(0) && !again.stderr.contains("not tested"), "{again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_resizes_on_a_full_node_without_a_trial_pod() {
    let workdir = TestDir::new();
    let config = SandboxConfig { nodes: vec![NodeConfig::new("node-1", "320m", "64Gi")], ..SandboxConfig::default() };
    let _cluster = fleet_on(config, &workdir, 0, &[]).await;
    let start = ["rollout", "-n=shop", "deployment/web", "--set=requests.cpu=50m,limits.memory=100Mi", "--verify"];
    let forced = workdir.run(&[&start[..4], &QUICK[..], &["--verify-startup", "--resize-timeout=2s"]].concat());
    assert!(forced.code == Some(11) && forced.stdout.contains("--verify-startup=replace"), "{forced:?}");
    let output = workdir.run(&[&start[..], &QUICK[..]].concat());
    assert!(
        output.code == Some(0) && output.stdout.contains("startup (no room; see --verify-startup=replace)"),
        "{output:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_trial_pod_of_adopt_is_recorded() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 0, &[]).await;
    let leader = cluster.sandbox.view().list("pods", "shop")[0]["metadata"]["name"].clone();
    let lease = format!(
        "apiVersion: coordination.k8s.io/v1\nkind: Lease\nmetadata: {{name: lock, namespace: shop}}\nspec: {{holderIdentity: {leader}}}\n"
    );
    cluster.sandbox.apply_yaml(&lease).await.unwrap();
    let start = ["rollout", "-n=shop", "deployment/web", "--limits=memory=100Mi"];
    assert_eq!(workdir.run(&[&start[..], &QUICK[..]].concat()).code, Some(0));
    assert_eq!(workdir.run(&["adopt", "-n=shop", "deployment/web", "--verify-startup", "--yes"]).code, Some(0));
    let status = workdir.run(&["status", "deployment/web", "-n=shop", "-o=wide"]);
    assert!(status.stdout.contains("startup: passed; cannot check the leader's"), "{status:?}");
}
