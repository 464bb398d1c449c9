//! Runs with analysis: failures, passes, inconclusive results and resuming.

use std::time::Duration;

use jiff::Timestamp;
use kapr::sandbox::PrometheusMode;
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{INCONCLUSIVE, RESUME, ROLLED_BACK, VALIDATED, entries};
use crate::command_line::{items, text};
use crate::runs::{ROLLOUT, VALUES};
use crate::world::process::Process;
use crate::world::{Ended, Shop, World};

const LOOKBACK: Duration = Duration::from_mins(2);

/// Cuts the CPU limit below what the pods use.
const THROTTLING_LIMIT: &str = "--limits cpu=120m --force";
const RAISED_LIMIT: &str = "--limits cpu=500m";

fn analyzed(flags: &str) -> String {
    format!("{ROLLOUT} --analyze cpu-throttling --lookback 2m --analysis-timeout 2m {flags}")
}

/// Pods with this CPU demand, and a CPU limit of 400m.
fn world(pods: usize, demand: &str) -> World {
    World::new()
        .prometheus()
        .deployment("web", pods, &format!("{VALUES},limits.cpu=400m"))
        .with_template(&json!({"metadata": {"annotations": {"sandbox.kapr.dev/cpu-demand": demand}}}))
}

async fn with_history(world: World) -> Shop {
    let shop = world.start().await;
    sleep(LOOKBACK).await;
    shop
}

/// Those that the record has for a step.
fn measurements(shop: &Shop, step: usize) -> Vec<Value> {
    let of_step = entries(shop, "looked").into_iter().filter(|entry| entry["step"] == step);
    of_step.flat_map(|entry| items(&entry["looks"]).to_vec()).collect()
}

fn verdicts(shop: &Shop, step: usize) -> Vec<Value> {
    measurements(shop, step).iter().map(|measurement| measurement["outcome"]["verdict"].clone()).collect()
}

fn time(value: &Value) -> Timestamp {
    text(value).parse().unwrap()
}

/// Starts a rollout, and takes away its metrics after preflight has found them.
async fn roll_out_until_metrics_fail(shop: &Shop, flags: &str, fail: fn(&Shop)) -> Ended {
    let mut rollout = shop.spawn(&analyzed(&format!("{RAISED_LIMIT} {flags}")));
    run_until_event(&mut rollout, "Started").await;
    fail(shop);
    rollout.end().await
}

fn stop_scraping(shop: &Shop) {
    shop.sandbox.prometheus(|prometheus| prometheus.scraped_until = Some(shop.clock.now()));
}

fn stop_prometheus(shop: &Shop) {
    shop.sandbox.prometheus(|prometheus| prometheus.mode = PrometheusMode::Stopped);
}

async fn run_until_event(process: &mut Process, kind: &str) {
    while !process.handle.output().stdout.contains(&format!(r#""kind":"{kind}""#)) {
        process.run_for(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_throttling_limit_is_rolled_back_and_denied_after_two_failed_measurements() {
    let shop = with_history(world(11, "200m")).await;

    let result = shop.kapr(&analyzed(THROTTLING_LIMIT)).await.exits_with(ROLLED_BACK).result();
    let cause = &result["cause"];
    assert_eq!(result["outcome"], "RolledBack");
    assert_eq!(cause["evaluator"], "cpu-throttling");
    assert!(text(&cause["message"]).starts_with("2 of 2 pods failed: web-"), "{cause}");
    let query = text(&cause["query"]);
    assert!(query.contains("cfs_(throttled_)?periods_total") || query.contains("cfs_throttled"), "{query}");
    let [first, second] = items(&cause["seen"]) else { panic!("{cause}") };
    assert!(time(second) >= time(first) + LOOKBACK, "{cause}");

    assert_eq!(verdicts(&shop, 0), ["Fail", "Fail"]);
    assert_eq!(entries(&shop, "denied")[0]["cause"]["reason"], "Analysis");

    // A demand of 200m at a limit of 120m is throttled in 40 % of periods.
    let measurement = &measurements(&shop, 0)[0];
    assert_eq!(measurement["canary"]["mean"], 0.4);
    assert_eq!(measurement["canary"]["pods"], 2);
    assert_eq!(measurement["control"]["mean"], 0.0);
    assert_eq!(measurement["control"]["pods"], 9);
}

#[rstest]
#[case::with_a_control_group("1,100%", 4, "NotRequired")]
#[case::without_one("100%", 2, "NotRequired")]
#[case::a_single_replica_that_restarts("100%", 1, "RestartContainer")]
#[tokio::test(start_paused = true)]
async fn severe_harm_is_rolled_back_within_four_minutes(
    #[case] steps: &str,
    #[case] pods: usize,
    #[case] restart: &str,
) {
    let policy = json!({"resizePolicy": [{"resourceName": "cpu", "restartPolicy": restart}]});
    let shop = with_history(world(pods, "200m").with_container(&policy)).await;
    shop.sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_secs(30));
    shop.sandbox.prometheus(|prometheus| prometheus.has_kubelet_timestamps = true);
    sleep(Duration::from_mins(5)).await;

    let started = Instant::now();
    let line = "rollout deployment/web --yes --requests cpu=10m --limits cpu=20m --force --analyze cpu-throttling";
    shop.kapr(&format!("{line} --steps {steps}")).await.exits_with(ROLLED_BACK);
    assert!(started.elapsed() < Duration::from_mins(4), "{:?}", started.elapsed());

    let [only] = &measurements(&shop, 0)[..] else { panic!("not one measurement") };
    assert_eq!(only["severe"], true);
    assert!(text(&only["lookback"]).parse::<jiff::SignedDuration>().unwrap().as_mins() < 5, "{only}");
}

#[rstest]
#[case::raised("200m", RAISED_LIMIT)]
#[case::already_throttled("600m", "--limits memory=160Mi")]
#[tokio::test(start_paused = true)]
async fn a_harmless_change_passes(#[case] demand: &str, #[case] values: &str) {
    let shop = with_history(world(5, demand)).await;

    assert_eq!(shop.kapr(&analyzed(values)).await.succeeds().result()["outcome"], VALIDATED);
    for step in 0..3 {
        assert_eq!(verdicts(&shop, step), ["Pass"], "step {step}");
    }
}

#[tokio::test(start_paused = true)]
async fn pods_without_a_cpu_limit_are_skipped_with_a_warning() {
    let shop = with_history(world(1, "200m").with_container(&json!({"resources": {"limits": {"cpu": null}}}))).await;

    let output = shop.kapr(&analyzed("--requests cpu=150m")).await.succeeds();
    assert_eq!(output.result()["outcome"], VALIDATED);
    assert_eq!(verdicts(&shop, 0)[0], "Skipped");
    let notices = output.events_of("Notice");
    assert!(notices.iter().any(|notice| text(&notice["message"]).contains("does not apply to any pod")), "{notices:?}");
}

#[rstest]
#[case::a_data_gap(stop_scraping, "")]
#[case::an_outage(stop_prometheus, "query failed")]
#[tokio::test(start_paused = true)]
async fn missing_metrics_hold_the_run_until_it_is_resumed(#[case] fail: fn(&Shop), #[case] message: &str) {
    let shop = with_history(world(2, "200m")).await;

    let result = roll_out_until_metrics_fail(&shop, "", fail).await.exits_with(INCONCLUSIVE).result();
    assert_eq!(result["outcome"], "Inconclusive");
    assert!(text(&result["message"]).contains(message), "{result:#}");
    assert!(shop.leases_are_free());
    assert_eq!(entries(&shop, "denied"), [] as [Value; 0]);

    shop.sandbox.prometheus(|prometheus| prometheus.scraped_until = None);
    shop.sandbox.prometheus(|prometheus| prometheus.mode = PrometheusMode::Normal);
    assert_eq!(shop.kapr(RESUME).await.succeeds().result()["outcome"], VALIDATED);
}

#[rstest]
#[case::rollback("rollback", "RolledBack", "Inconclusive")]
#[case::continue_run("continue", VALIDATED, "")]
#[tokio::test(start_paused = true)]
async fn an_inconclusive_analysis_follows_the_policy(#[case] action: &str, #[case] outcome: &str, #[case] cause: &str) {
    let shop = with_history(world(2, "200m")).await;

    let ended = roll_out_until_metrics_fail(&shop, &format!("--on-inconclusive {action}"), stop_scraping).await;
    let result = ended.output.result();
    assert_eq!(result["outcome"], outcome);
    assert_eq!(text(&result["cause"]["reason"]), cause);
    assert_eq!(entries(&shop, "denied"), [] as [Value; 0]);
}

#[rstest]
#[case::in_the_pause("StepAtTarget")]
#[case::in_the_settle_gate("AnalysisStarted")]
#[case::between_measurements("Looked")]
#[tokio::test(start_paused = true)]
async fn elapsed_waits_and_measurements_survive_a_kill(#[case] event: &str) {
    let shop = with_history(world(4, "200m")).await;
    let started = Instant::now();
    run_until_event(&mut shop.spawn(&analyzed(THROTTLING_LIMIT)), event).await;
    let before_the_kill = measurements(&shop, 0);
    assert!(before_the_kill.len() <= 1);

    assert_eq!(shop.kapr(RESUME).await.exits_with(ROLLED_BACK).result()["cause"]["reason"], "Analysis");
    let recorded = measurements(&shop, 0);
    assert_eq!(recorded.len(), 2);
    assert!(recorded.starts_with(&before_the_kill));

    // The settle gate and both measurement windows count from when the pods reached target, so waiting for the killed
    // process's lease to expire adds no time.
    let [collection_lag, scrape_interval, margin] = [30, 15, 30].map(Duration::from_secs);
    let settle_time = LOOKBACK + collection_lag + scrape_interval;
    assert!(started.elapsed() <= settle_time + LOOKBACK + margin, "{:?}", started.elapsed());
}
