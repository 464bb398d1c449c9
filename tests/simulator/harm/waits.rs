//! A run waits only while something is being measured, and says for how long.

use std::time::Duration;

use rstest::rstest;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::command_line::text;
use crate::environment::NAMESPACE;

/// Four pods have a CPU limit of 400m, and the default steps resize 1, 2 and 4 of them.
#[rstest]
#[case::an_increase("limits.cpu=800m", 30)]
#[case::a_lower_limit("limits.cpu=350m --verify=false", 210)]
#[case::both("limits.cpu=800m,limits.memory=512Mi --verify=false", 210)]
#[case::the_same_pause_by_a_flag("limits.cpu=800m --pause 1m", 210)]
#[case::other_steps("limits.cpu=800m --steps 1,100%", 20)]
#[tokio::test(start_paused = true)]
async fn a_run_takes_as_long_as_its_plan_says(#[case] flags: &str, #[case] seconds: u64) {
    let cluster = Cluster::web(4).await;
    let planned = Duration::from_secs(seconds);
    let (_, plan) = cluster.run(&format!("plan deployment/web --set {flags}")).await;
    assert!(plan.stdout.contains(&format!("at least {}\n", humantime::format_duration(planned))), "{plan:?}");

    let start = Instant::now();
    let (exit_code, output) = cluster.run(&format!("rollout deployment/web --set {flags} --yes")).await;
    assert_eq!(exit_code, 0, "{output:?}");
    assert!((planned..planned + Duration::from_secs(15)).contains(&start.elapsed()), "{:?}", start.elapsed());
}

#[rstest]
#[case::the_default("", false)]
#[case::by_a_flag("--pause 1m", true)]
#[tokio::test(start_paused = true)]
async fn a_run_resumes_with_its_pauses(#[case] flags: &str, #[case] has_pauses: bool) {
    let cluster = Cluster::web(4).await;
    let rollout = format!("rollout deployment/web --set limits.cpu=800m --timeout 5s --yes {flags}");
    assert_ne!(cluster.run(&rollout).await.0, 0);

    let start = Instant::now();
    let (exit_code, output) = cluster.run("resume deployment/web --yes").await;
    assert_eq!((exit_code, start.elapsed() > Duration::from_mins(1)), (0, has_pauses), "{output:?}");
}

#[rstest]
#[case::an_increase("800m", 30)]
#[case::a_decrease("350m", 210)]
#[tokio::test(start_paused = true)]
async fn adopt_says_how_long_the_new_pods_take(#[case] limit: &str, #[case] seconds: u64) {
    let cluster = Cluster::web(4).await;
    cluster.run(&format!("rollout deployment/web --set limits.cpu={limit} --yes")).await;
    for pod in cluster.sandbox.view().list("pods", NAMESPACE) {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}", text(&pod["metadata"]["name"]));
        cluster.sandbox.request("DELETE", &path, "application/json", "".into()).await.unwrap();
    }
    sleep(Duration::from_mins(1)).await;

    let planned = Duration::from_secs(seconds);
    let start = Instant::now();
    let (exit_code, output) = cluster.run("adopt deployment/web --yes").await;
    let announcement = format!("at least {},", humantime::format_duration(planned));
    assert!(exit_code == 0 && output.stderr.contains(&announcement), "{output:?}");
    assert!((planned..planned + Duration::from_secs(15)).contains(&start.elapsed()), "{:?}", start.elapsed());
}
