//! Everyday events during a harmless run, on the sandbox's own metrics.

use std::time::Duration;

use rstest::rstest;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::command_line::{items, text};
use crate::environment::NAMESPACE;

const REQUEST_CUT: &str = "rollout deployment/web --set requests.cpu=5m --verify --yes";

impl Cluster {
    async fn denials(&self) -> usize {
        items(&self.status().await["denied"]).len()
    }

    /// The pods with this CPU limit.
    fn pods_with(&self, limit: &str) -> Vec<String> {
        let view = self.sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter();
        let pods = pods.filter(|pod| pod["spec"]["containers"][0]["resources"]["limits"]["cpu"] == limit);
        pods.map(|pod| text(&pod["metadata"]["name"]).to_owned()).collect()
    }
}

#[rstest]
#[case::a_request_cut(REQUEST_CUT, 2)]
#[case::explicit_steps("rollout deployment/web --set requests.cpu=5m --verify --yes --steps 1,2,3,100%", 4)]
#[case::a_limit_cut("rollout deployment/web --set limits.cpu=300m --verify --yes", 4)]
#[case::no_evaluator_tells_more("rollout deployment/web --set requests.memory=32Mi --verify --yes", 0)]
#[tokio::test(start_paused = true)]
#[ignore = "slow: runs with a full analysis"]
async fn a_run_waits_only_for_windows_that_can_show_something(#[case] line: &str, #[case] windows: usize) {
    let (exit_code, output) = Cluster::web(5).await.run(&format!("{line} -o json")).await;
    assert_eq!((exit_code, output.stdout.matches("\"AnalysisStarted\"").count()), (0, windows), "{output:?}");
    assert_eq!(output.stdout.contains("\"metrics\":\"passed\""), windows > 0, "{}", output.stdout);
}

#[tokio::test(start_paused = true)]
async fn the_substitute_of_a_canary_without_data_is_analyzed() {
    let cluster = Cluster::web(3).await;
    let fault = async {
        sleep(Duration::from_secs(30)).await;
        let view = cluster.sandbox.view();
        let is_cut = |pod: &&serde_json::Value| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "5m";
        let canary = text(&view.list("pods", NAMESPACE).into_iter().find(is_cut).unwrap()["metadata"]["name"]);
        cluster.sandbox.behave(NAMESPACE, canary, |pod| pod.unscraped = true);
        sleep(Duration::from_mins(7)).await;
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{canary}");
        cluster.sandbox.request("DELETE", &path, "application/json", "".into()).await.unwrap();
    };
    let line = format!("{REQUEST_CUT} -o json");
    let ((exit_code, output), ()) = tokio::join!(cluster.run(&line), fault);
    assert_eq!((exit_code, output.stdout.matches("\"AnalysisStarted\"").count()), (0, 3), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn a_step_that_has_become_the_last_is_analyzed() {
    let cluster = Cluster::web(5).await;
    let scale_down = async {
        sleep(Duration::from_secs(460)).await;
        cluster.sandbox.apply(super::deployment("web", 1)).await.unwrap();
    };
    let line = format!("{REQUEST_CUT} -o json");
    let ((exit_code, output), ()) = tokio::join!(cluster.run(&line), scale_down);
    assert_eq!((exit_code, output.stdout.matches("\"AnalysisStarted\"").count()), (0, 2), "{output:?}");
}

#[rstest]
#[case::only_the_canary(None, 1)]
#[case::every_pod(Some(0), 0)]
#[case::the_canary_first(Some(6), 0)]
#[tokio::test(start_paused = true)]
async fn unreadiness_denies_unless_the_control_pods_fail_too(#[case] delay: Option<u64>, #[case] denials: usize) {
    let cluster = Cluster::web(3).await;
    let fault = async {
        sleep(Duration::from_secs(30)).await;
        let canary = &cluster.pods_with("300m")[0];
        let control = cluster.pods_with("400m");
        // Two losses of readiness are flapping.
        for is_ready in [false, true, false] {
            sleep(Duration::from_secs(2)).await;
            cluster.sandbox.set_pod_ready(NAMESPACE, canary, is_ready);
        }
        let Some(delay) = delay else { return };
        sleep(Duration::from_secs(delay)).await;
        for pod in control {
            cluster.sandbox.set_pod_ready(NAMESPACE, &pod, false);
        }
    };
    let ((exit_code, output), ()) =
        tokio::join!(cluster.run("rollout deployment/web --set limits.cpu=300m --yes"), fault);
    assert_eq!((exit_code, cluster.denials().await), (3, denials), "{output:?}");
}

#[rstest]
#[case::returns(Some(7), 0, "300m")]
#[case::stays_away(None, 4, "400m")]
#[tokio::test(start_paused = true)]
async fn an_unready_node_denies_nothing_and_passes_nothing(
    #[case] minutes: Option<u64>,
    #[case] expected: u8,
    #[case] limit: &str,
) {
    let cluster = Cluster::web(2).await;
    let started = Instant::now();
    let fault = async {
        sleep(Duration::from_secs(30)).await;
        cluster.sandbox.stop_kubelet("node-1");
        let Some(minutes) = minutes else { return };
        sleep(Duration::from_mins(minutes)).await;
        cluster.sandbox.set_node_ready("node-1", true);
    };
    let line = "rollout deployment/web --set limits.cpu=300m --pause 2m --yes";
    let ((exit_code, output), ()) = tokio::join!(cluster.run(line), fault);
    assert_eq!((exit_code, cluster.cpu_limits()), (expected, vec![limit.to_owned(); 2]), "{output:?}");
    assert!(started.elapsed() > Duration::from_mins(8), "{:?}", started.elapsed());
    assert_eq!(cluster.denials().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_pod_on_a_deleted_node_denies_nothing() {
    let cluster = Cluster::web(2).await;
    let fault = async {
        sleep(Duration::from_secs(30)).await;
        cluster.sandbox.request("DELETE", "/api/v1/nodes/node-1", "application/json", "".into()).await.unwrap();
    };
    let ((_, output), ()) = tokio::join!(cluster.run("rollout deployment/web --set limits.cpu=300m --yes"), fault);
    assert_eq!(cluster.denials().await, 0, "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn an_idle_standby_does_not_hold_the_run() {
    for standby in 0..2 {
        let cluster = Cluster::web(2).await;
        cluster.sandbox.behave(NAMESPACE, &cluster.pods_with("400m")[standby], |pod| pod.cpu_demand = 0);
        sleep(Duration::from_mins(7)).await;
        let (exit_code, output) = cluster.run("rollout deployment/web --set limits.cpu=300m --verify --yes").await;
        assert_eq!(exit_code, 0, "{output:?}");
    }
}
