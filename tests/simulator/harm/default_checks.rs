//! What a run checks without a flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, PROMETHEUS_SERVICE, Phase, PrometheusMode};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::world::assertions::assert_contains;
use crate::world::{Ended, Shop, World};

const VALUES: &str = "requests.cpu=100m,requests.memory=32Mi,limits.cpu=2,limits.memory=256Mi";
const CAP: &str = "rollout deployment/web --limits cpu=150m --yes -o json";
const NAMED: &str = "--prometheus-service monitoring/prometheus:web";

/// Four pods that use this many millicores, with a full baseline.
async fn start(world: World, cpu: i64) -> Shop {
    let shop = world.behavior(|pod| pod.cpu_demand = cpu).deployment("web", 4, VALUES).start().await;
    sleep(Duration::from_mins(5)).await;
    shop
}

async fn monitored(cpu: i64) -> Shop {
    start(World::new().prometheus(), cpu).await
}

/// The load begins when the first pod has been resized.
async fn with_late_load(shop: &Shop, line: &str) -> Ended {
    let mut run = shop.spawn(line);
    run.run_for(Duration::from_secs(30)).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.cpu_demand = 600);
    run.end().await
}

fn has_entry(shop: &Shop, name: &str) -> bool {
    shop.record_entries().iter().any(|entry| entry["entry"] == name)
}

#[rstest]
#[case::a_lower_limit("--limits memory=200Mi", true, true)]
#[case::a_request_below_the_usage("--requests cpu=50m", true, false)]
#[case::a_request_above_the_usage("--requests cpu=90m", false, false)]
#[case::a_memory_request("--requests memory=2Mi", false, false)]
#[case::an_increase("--limits memory=300Mi", false, false)]
#[case::every_decrease("--requests cpu=90m --verify", true, false)]
#[case::turned_off("--limits memory=200Mi --verify=false", false, false)]
#[case::forced("--limits memory=200Mi --force", false, false)]
#[case::forced_and_verified("--limits memory=200Mi --force --verify", true, true)]
#[tokio::test(start_paused = true)]
async fn the_change_selects_the_checks(#[case] flags: &str, #[case] is_analyzed: bool, #[case] has_trial: bool) {
    let shop = monitored(80).await;

    shop.kapr(&format!("rollout deployment/web {flags} --steps 1 --yes")).await.succeeds();

    assert_eq!((has_entry(&shop, "analyzing"), has_entry(&shop, "trialPodRequested")), (is_analyzed, has_trial));
}

#[tokio::test(start_paused = true)]
async fn prometheus_has_the_usage_if_the_metrics_api_lacks_it() {
    let shop = monitored(80).await;
    shop.sandbox.deny(vec![DenyRule::new("list", "metrics.k8s.io", "pods", "")]);

    shop.kapr("rollout deployment/web --requests cpu=50m --steps 1 --yes").await.succeeds();

    assert!(has_entry(&shop, "analyzing"));
}

#[rstest]
#[case::a_wasteful_request("--requests cpu=50m", 100)]
#[case::a_raise("--limits memory=512Mi", 35)]
#[tokio::test(start_paused = true)]
async fn a_harmless_change_does_not_wait_for_a_stopped_prometheus(#[case] flags: &str, #[case] seconds: u64) {
    let shop = monitored(10).await;
    shop.sandbox.prometheus(|config| config.mode = PrometheusMode::Stopped);
    let began = Instant::now();

    shop.kapr(&format!("rollout deployment/web {flags} {NAMED} --yes")).await.succeeds();

    assert!(began.elapsed().as_secs() <= seconds, "{:?}", began.elapsed());
}

#[rstest]
#[case::prometheus(World::new().prometheus(), 80, "")]
#[case::idle_pods(World::new().prometheus(), 0, "")]
#[case::idle_pods_under_verify(World::new().prometheus(), 0, "--verify")]
#[case::two_servers(World::new().prometheus().manifest(&PROMETHEUS_SERVICE.replace("monitoring", "other")), 80, "")]
#[case::the_metrics_api(World::new(), 80, "")]
#[tokio::test(start_paused = true)]
async fn a_limit_that_throttles_a_later_load_is_rolled_back(
    #[case] world: World,
    #[case] cpu: i64,
    #[case] flag: &str,
) {
    let shop = start(world, cpu).await;
    let began = Instant::now();

    with_late_load(&shop, &format!("{CAP} {flag}")).await.exits_with(3);

    shop.assert_all_at("web", "limits.cpu=2");
    assert!(began.elapsed() < Duration::from_mins(4), "{:?}", began.elapsed());
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_cap_that_is_meant_to_throttle_stays(#[values("--force", "--verify=false")] flag: &str) {
    let shop = start(World::new(), 80).await;

    with_late_load(&shop, &format!("{CAP} --steps 100% {flag}")).await.succeeds();
}

#[tokio::test(start_paused = true)]
async fn idle_pods_pass_and_are_listed_as_not_checked() {
    let shop = monitored(0).await;

    let result = shop.kapr(CAP).await.succeeds().result();

    shop.assert_all_at("web", "limits.cpu=150m");
    let gaps = items(&result["checkScope"]["notChecked"]);
    assert!(gaps.iter().any(|gap| gap["subject"] == "cpu-throttling"), "{result}");
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_cannot_start_reaches_no_running_pod() {
    let shop = start(World::new(), 10).await;
    shop.sandbox.behave(NAMESPACE, "", |pod| pod.startup_memory = Some(100 << 20));

    shop.kapr("rollout deployment/web --limits memory=40Mi --yes").await.exits_with(3);

    assert!(!has_entry(&shop, "taken"));
}

#[tokio::test(start_paused = true)]
async fn a_user_who_may_not_create_a_pod_goes_on() {
    let shop = start(World::new(), 10).await;
    shop.sandbox.deny(vec![DenyRule::new("create", "", "pods", "")]);

    let result = shop.kapr(CAP).await.succeeds().result();

    assert_eq!(
        (&result["checks"]["startup"], &result["checks"]["metrics"]),
        (&json!("notChecked"), &json!("notChecked"))
    );
}

#[rstest]
#[case::discovered("", 0)]
#[case::named(NAMED, 7)]
#[tokio::test(start_paused = true)]
async fn only_a_named_server_must_answer_at_the_start(#[case] flags: &str, #[case] code: u8) {
    let shop = monitored(80).await;
    shop.sandbox.prometheus(|config| config.mode = PrometheusMode::Stopped);

    shop.kapr(&format!("{CAP} {flags}")).await.exits_with(code);
}

#[rstest]
#[case::by_default("", 3, 0)]
#[case::verify("--verify", 11, 1)]
#[tokio::test(start_paused = true)]
async fn data_that_ends_denies_nothing(#[case] flag: &str, #[case] code: u8, #[case] resized: usize) {
    let shop = monitored(80).await;
    let mut run = shop.spawn(&format!("{CAP} {flag}"));
    run.run_for(Duration::from_secs(30)).await;
    shop.sandbox.prometheus(|config| config.mode = PrometheusMode::Stopped);

    run.end().await.exits_with(code);

    assert_eq!((shop.pods_at("web", "limits.cpu=150m"), has_entry(&shop, "denied")), (resized, false));
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn an_interrupted_run_keeps_its_checks(#[values(CAP, "resume deployment/web --yes")] line: &str) {
    let shop = start(World::new(), 80).await;
    shop.kapr(&format!("{CAP} --timeout 25s")).await.exits_with(5);

    let output = with_late_load(&shop, line).await.exits_with(3);

    assert!(!output.stderr.contains("keeps the settings"), "{}", output.stderr);
}

#[tokio::test(start_paused = true)]
async fn a_silent_metrics_api_holds_no_run() {
    let shop = start(World::new(), 80).await;
    shop.sandbox.intercept(Some(Arc::new(|_, request| {
        if request.path.contains("metrics.k8s.io") { Fault::Delay(Duration::from_hours(1)) } else { Fault::None }
    })));

    shop.kapr(&format!("{CAP} --steps 100% --timeout 2m")).await.succeeds();
}

#[rstest]
#[case::in_sequence("", true)]
#[case::side_by_side("--parallel 2", false)]
#[tokio::test(start_paused = true)]
async fn a_plan_names_parallel_for_workloads_that_wait_in_turn(#[case] flags: &str, #[case] is_named: bool) {
    let shop = start(World::new().prometheus().deployment("api", 1, VALUES), 80).await;

    let plan = shop.kapr(&format!("plan deployment/web deployment/api --limits cpu=1 {flags}")).await.succeeds();

    assert_contains(&plan.stdout, &["The rollout takes at least"]);
    assert_eq!(plan.stdout.contains("--parallel"), is_named, "{}", plan.stdout);
}

#[rstest]
#[case::a_limit("--limits cpu=1", true, true, Value::Null)]
#[case::a_memory_request("--requests memory=16Mi", false, false, Value::Null)]
#[case::turned_off("--limits cpu=1 --verify=false", true, false, json!(false))]
#[case::an_address_of_this_machine("--limits cpu=1 --prometheus-url http://127.0.0.1:1", false, true, Value::Null)]
#[tokio::test(start_paused = true)]
async fn a_job_gets_what_its_checks_need(
    #[case] flags: &str,
    #[case] has_prometheus: bool,
    #[case] creates_pods: bool,
    #[case] verify: Value,
) {
    let shop = monitored(80).await;

    let yaml = shop.kapr(&format!("job deployment/web {flags}")).await.succeeds().stdout;

    let objects = serde_saphyr::from_multiple::<Value>(&yaml).unwrap();
    let grants = |verb: &str, resource: &str| {
        let mut rules = objects.iter().filter_map(|object| object["rules"].as_array()).flatten();
        rules.any(|rule| {
            items(&rule["verbs"]).contains(&json!(verb)) && items(&rule["resources"]).contains(&json!(resource))
        })
    };
    assert_eq!((grants("create", "services/proxy"), grants("create", "pods")), (has_prometheus, creates_pods));

    let file = objects.iter().find_map(|object| object["data"]["0.yaml"].as_str()).unwrap();
    assert_eq!(serde_saphyr::from_str::<Value>(file).unwrap()["spec"]["policy"]["verify"], verify);
    assert!(!file.contains("127.0.0.1"), "{file}");
}

#[rstest]
#[case::by_default("", 0)]
#[case::asked_for("--verify-startup", 11)]
#[tokio::test(start_paused = true)]
async fn a_trial_pod_that_finds_no_node_holds_only_a_run_that_has_asked_for_it(#[case] flag: &str, #[case] code: u8) {
    let shop = start(World::new(), 10).await;
    shop.sandbox.intercept(Some(Arc::new(|phase, request| {
        let creates_pod = phase == Phase::Before && request.is_write() && request.path.ends_with("/pods");
        if creates_pod { Fault::Delay(Duration::from_secs(5)) } else { Fault::None }
    })));
    let mut run = shop.spawn(&format!("rollout deployment/web --limits memory=200Mi --yes -o json {flag}"));
    run.run_for(Duration::from_secs(2)).await;
    for node in shop.sandbox.view().list("nodes", "") {
        let path = format!("/api/v1/nodes/{}", text(&node["metadata"]["name"]));
        let cordon = json!({"spec": {"unschedulable": true}}).to_string();
        shop.sandbox.request("PATCH", &path, "application/merge-patch+json", cordon.into()).await.unwrap();
    }

    let result = run.end().await.exits_with(code).result();

    assert_ne!(result["checks"]["startup"], "passed");
    assert_eq!(shop.list("pods").len(), 4);
}

#[tokio::test(start_paused = true)]
async fn one_failed_read_does_not_turn_off_the_guard_of_a_cpu_limit() {
    let shop = start(World::new(), 10).await;
    let mut run = shop.spawn(&format!("{CAP} --steps 100%"));
    run.run_for(Duration::from_secs(30)).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.cpu_demand = 600);
    run.run_for(Duration::from_secs(40)).await;

    let has_failed = AtomicBool::new(false);
    shop.sandbox.intercept(Some(Arc::new(move |phase, request| {
        let is_usage = phase == Phase::Before && request.path.contains("metrics.k8s.io");
        if is_usage && !has_failed.swap(true, Ordering::Relaxed) { Fault::Drop } else { Fault::None }
    })));

    run.end().await.exits_with(3);
}
