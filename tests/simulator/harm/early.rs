//! What a run shows and decides before its first full window, and what follows a run without an analysis.

use std::time::Duration;

use rstest::rstest;
use tokio::time::{Instant, sleep};

use super::{Cluster, HARMFUL};
use crate::command_line::text;
use crate::environment::NAMESPACE;

#[rstest]
#[case::clear(3, "", true)]
#[case::a_single_replica(1, "", true)]
#[case::the_last_step(3, "--steps 100%", true)]
#[case::a_named_evaluator(3, "--analyze cpu-throttling", false)]
#[tokio::test(start_paused = true)]
async fn only_clear_harm_is_stopped_early(#[case] replicas: usize, #[case] flags: &str, #[case] is_early: bool) {
    let cluster = Cluster::web(replicas).await;
    let start = Instant::now();
    let (exit_code, output) = cluster.run(&format!("{HARMFUL} {flags}")).await;

    assert_eq!((exit_code, start.elapsed() < Duration::from_secs(330)), (3, is_early), "{output:?}");
    assert_eq!(cluster.cpu_limits(), vec!["400m"; replicas]);
}

#[tokio::test(start_paused = true)]
async fn the_log_has_figures_before_the_verdict() {
    let (_, output) = Cluster::web(3).await.run(&format!("{HARMFUL} --progress=plain")).await;
    insta::assert_snapshot!(output.stderr + &output.stdout);
}

#[tokio::test(start_paused = true)]
async fn a_burst_in_the_first_figures_fails_no_step() {
    let cluster = Cluster::web(3).await;
    let burst = async {
        sleep(Duration::from_mins(1)).await;
        cluster.sandbox.behave(NAMESPACE, "", |pod| pod.cpu_demand = 200);
    };
    cluster.sandbox.behave(NAMESPACE, "", |pod| pod.cpu_demand = 390);

    let run = cluster.run("rollout deployment/web --set limits.cpu=250m --force --analyze auto --steps 1 --yes");
    let ((exit_code, output), ()) = tokio::join!(run, burst);
    assert_eq!(exit_code, 0, "{output:?}");
}

#[rstest]
#[case::harmful("120m", "rollback")]
#[case::harmless("300m", "adopt")]
#[tokio::test(start_paused = true)]
async fn a_cut_without_an_analysis_is_measured_before_it_is_kept(#[case] limit: &str, #[case] verb: &str) {
    let cluster = Cluster::web(3).await;
    let (_, output) =
        cluster.run(&format!("rollout deployment/web --set limits.cpu={limit} --force --yes -o json")).await;
    sleep(Duration::from_mins(3)).await;

    let result: serde_json::Value = serde_json::from_str(output.stdout.lines().last().unwrap()).unwrap();
    let check = text(&result["next"][0]).strip_prefix("kubectl kapr ").unwrap();
    assert_eq!(check, "status deployment/web -n shop --verify");
    let measured = cluster.run(&format!("{check} -o json")).await.1.document();
    assert_eq!(measured["next"][0], format!("kubectl kapr {verb} deployment/web -n shop"));
}

#[tokio::test(start_paused = true)]
async fn a_run_of_only_the_requests_keeps_the_limits_and_belongs_to_its_file() {
    let cluster = Cluster::web(1).await;
    for line in ["rollout -f - --requests-only --yes", "rollback -f - --yes"] {
        let launch = super::Launch { stdin: FILE.to_owned(), ..cluster.launch() };
        let (exit_code, output) = launch.start(line).finish().await;
        assert_eq!((exit_code, cluster.cpu_limits()), (0, vec!["400m".to_owned()]), "{output:?}");
    }
    assert_eq!(cluster.status().await["run"]["state"], "RolledBack");
}

#[tokio::test(start_paused = true)]
async fn a_check_that_comes_too_early_vouches_for_nothing() {
    let cluster = Cluster::web(1).await;
    cluster.run("rollout deployment/web --set limits.memory=512Mi --verify=false --yes").await;
    let checked = cluster.run("status deployment/web --verify -o json").await.1.document();
    assert_eq!(checked["next"][0], "kubectl kapr status deployment/web -n shop --verify");
}

const FILE: &str = r"
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: web, namespace: shop}
spec: {targetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, updatePolicy: {updateMode: 'Off'}}
status: {recommendation: {containerRecommendations: [{containerName: app, target: {cpu: 20m}}]}}
";
