//! Runs with analysis: failures, passes, inconclusive results and resuming.

use std::time::Duration;

use jiff::Timestamp;
use kapr::core::analysis::measurement::Measurement;
use kapr::core::analysis::policy::{AnalysisPolicy, OnInconclusive};
use kapr::core::analysis::verdict::Verdict;
use kapr::core::record::journal::Run;
use kapr::core::record::run::cause::Cause;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::run_result::RunResult;
use kapr::sandbox::{PrometheusMode, SandboxConfig};
use rstest::rstest;
use serde_json::Value;

use super::harness::{RunHarness, TestCommand, TestProcess, WEB, policy};
use crate::support::eventually::eventually;

const LOOKBACK: Duration = Duration::from_mins(2);

/// The CPU limit before the run.
const CPU_LIMIT: Option<&str> = Some("400m");
/// Cuts the CPU limit below what the pods use.
const THROTTLING_LIMIT: &str = "app=limits.cpu=120m";
const RAISED_LIMIT: &str = "app=limits.cpu=500m";

fn analysis_policy() -> Policy {
    let evaluators = vec!["cpu-throttling".parse().unwrap()];
    let analysis =
        AnalysisPolicy { evaluators, lookback: LOOKBACK, analysis_timeout: LOOKBACK, ..AnalysisPolicy::default() };
    Policy { analysis, ..policy() }
}

/// 11 pods with this CPU demand and limit, and enough scrape history.
async fn setup(demand: &str, cpu_limit: Option<&str>) -> RunHarness {
    setup_from(WEB, 11, demand, cpu_limit).await
}

async fn setup_from(manifest: &str, pods: usize, demand: &str, cpu_limit: Option<&str>) -> RunHarness {
    let limits = cpu_limit.map_or_else(|| "limits: {".to_owned(), |cpu| format!("limits: {{cpu: {cpu}, "));
    let labels = "metadata: {labels: {app: web}}";
    let annotated =
        format!("metadata: {{labels: {{app: web}}, annotations: {{sandbox.kapr.dev/cpu-demand: {demand}}}}}");
    let manifest = manifest.replace("limits: {", &limits).replace(labels, &annotated);
    let harness = RunHarness::start(SandboxConfig::default(), &manifest, pods).await;
    tokio::time::sleep(LOOKBACK * 2).await;
    harness
}

async fn rollout(harness: &RunHarness, values: &'static str, policy: Policy) -> (TestProcess, RunResult) {
    let process = harness.process("ann");
    let result = process.execute(TestCommand::Rollout(values, policy)).await.unwrap();
    (process, result)
}

async fn resume(harness: &RunHarness) -> RunResult {
    harness.process("bob").execute(TestCommand::Resume).await.unwrap()
}

async fn last_run(harness: &RunHarness) -> Run {
    harness.record().await.run.unwrap()
}

fn measurements(run: &Run, step: usize) -> &[Measurement] {
    &run.steps.iter().find(|record| record.step == step).unwrap().measurements
}

fn events_of_kind(process: &TestProcess, kind: &str) -> Vec<Value> {
    process.events_json().into_iter().filter(|event| event["kind"] == kind).collect()
}

const VALIDATED: Conclusion = Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence);

#[tokio::test(start_paused = true)]
async fn a_throttling_limit_is_rolled_back_and_denied_after_two_failed_measurements() {
    let harness = setup("200m", CPU_LIMIT).await;
    let (_, result) = rollout(&harness, THROTTLING_LIMIT, analysis_policy()).await;
    let Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Analysis { evaluator, message, query, seen, .. } }) =
        &result.conclusion
    else {
        panic!("{:?}", result.conclusion);
    };
    assert_eq!((evaluator.as_str(), result.exit_code()), ("cpu-throttling", 3));
    assert!(message.starts_with("2 of 2 pods failed: web-"), "{message}");
    assert!(
        query.contains("container_cpu_cfs_(throttled_)?periods_total") || query.contains("cfs_throttled"),
        "{query}"
    );
    assert_eq!(seen.len(), 2);
    assert!(seen[1].duration_since(seen[0]).unsigned_abs() >= LOOKBACK, "{seen:?}");
    let run = last_run(&harness).await;
    let verdicts = measurements(&run, 0).iter().map(Measurement::verdict).collect::<Vec<_>>();
    assert_eq!(verdicts, [Some(&Verdict::Fail), Some(&Verdict::Fail)]);
    // A demand of 200m at a limit of 120m is throttled in 40 % of periods; the control group is not throttled.
    let measurement = &measurements(&run, 0)[0];
    assert_eq!(
        (measurement.canary.mean, measurement.control.mean),
        (Some("0.4".parse().unwrap()), Some("0".parse().unwrap()))
    );
    assert_eq!((measurement.canary.pods, measurement.control.pods), (2, 9));
    let denied = &harness.record().await.compacted.denied;
    assert!(matches!(denied.values().next().unwrap().cause, Cause::Analysis { .. }));
}

#[rstest]
#[case::with_a_control_group("1,100%", 11, "NotRequired")]
#[case::without_one("100%", 11, "NotRequired")]
#[case::a_single_replica_that_restarts("100%", 1, "RestartContainer")]
#[tokio::test(start_paused = true)]
async fn severe_harm_is_rolled_back_within_four_minutes(
    #[case] steps: &str,
    #[case] pods: usize,
    #[case] restart: &str,
) {
    let manifest = format!("{WEB}        resizePolicy: [{{resourceName: cpu, restartPolicy: {restart}}}]\n");
    let harness =
        setup_from(&manifest.replace("replicas: 11", &format!("replicas: {pods}")), pods, "200m", CPU_LIMIT).await;
    harness.sandbox.prometheus(|p| (p.interval, p.has_kubelet_timestamps) = (Duration::from_secs(30), true));
    tokio::time::sleep(Duration::from_mins(5)).await;
    let analysis = AnalysisPolicy { evaluators: analysis_policy().analysis.evaluators, ..AnalysisPolicy::default() };
    let (started, steps) = (harness.clock_now(), steps.parse().unwrap());
    let (_, result) =
        rollout(&harness, "app=requests.cpu=10m,limits.cpu=20m", Policy { analysis, steps, ..Policy::default() }).await;
    assert_eq!(result.exit_code(), 3, "{:?}", result.conclusion);
    let took = harness.clock_now().duration_since(started).unsigned_abs();
    assert!(took < Duration::from_mins(4), "{took:?}");
    let run = last_run(&harness).await;
    assert!(matches!(measurements(&run, 0), [only] if only.severe && only.lookback < Duration::from_mins(5)));
}

#[rstest]
#[case::raised("200m", RAISED_LIMIT)]
#[case::already_throttled("600m", "app=limits.memory=160Mi")]
#[tokio::test(start_paused = true)]
async fn a_harmless_change_passes(#[case] demand: &str, #[case] values: &'static str) {
    let harness = setup(demand, CPU_LIMIT).await;
    let (_, result) = rollout(&harness, values, analysis_policy()).await;
    assert_eq!(result.conclusion, VALIDATED);
    let run = last_run(&harness).await;
    for step in 0..3 {
        let verdicts = measurements(&run, step).iter().map(Measurement::verdict).collect::<Vec<_>>();
        assert_eq!(verdicts, [Some(&Verdict::Pass)], "step {step}");
    }
}

#[tokio::test(start_paused = true)]
async fn pods_without_a_cpu_limit_are_skipped_with_a_warning() {
    let harness = setup("200m", None).await;
    let (process, result) = rollout(&harness, "app=requests.cpu=150m", analysis_policy()).await;
    assert_eq!(result.conclusion, VALIDATED);
    assert_eq!(measurements(&last_run(&harness).await, 0)[0].verdict(), Some(&Verdict::Skipped));
    let notices = events_of_kind(&process, "Notice");
    assert!(
        notices.iter().any(|n| n["message"].as_str().unwrap().contains("does not apply to any pod")),
        "{notices:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_data_gap_holds_the_run_until_it_is_resumed() {
    let harness = setup("200m", CPU_LIMIT).await;
    harness.sandbox.prometheus(|p| p.scraped_until = Some(harness.clock_now()));
    let (_, result) = rollout(&harness, RAISED_LIMIT, analysis_policy()).await;
    assert!(
        matches!(result.conclusion, Conclusion::Stopped(StopReason::Inconclusive { .. })),
        "{:?}",
        result.conclusion
    );
    assert_eq!(result.exit_code(), 11);
    assert!(harness.lease_is_free());
    assert!(harness.record().await.compacted.denied.is_empty());
    harness.sandbox.prometheus(|p| p.scraped_until = None);
    assert_eq!(resume(&harness).await.conclusion, VALIDATED);
}

#[tokio::test(start_paused = true)]
async fn a_prometheus_outage_holds_the_run_without_a_verdict() {
    let harness = setup("200m", CPU_LIMIT).await;
    harness.sandbox.prometheus(|p| p.mode = PrometheusMode::Stopped);
    let (_, result) = rollout(&harness, RAISED_LIMIT, analysis_policy()).await;
    let Conclusion::Stopped(StopReason::Inconclusive { message, .. }) = &result.conclusion else {
        panic!("{:?}", result.conclusion);
    };
    assert!(message.contains("query failed"), "{message}");
    assert_eq!(harness.record().await.compacted.denied.len(), 0);
    harness.sandbox.prometheus(|p| p.mode = PrometheusMode::Normal);
    assert_eq!(resume(&harness).await.conclusion, VALIDATED);
}

#[rstest]
#[case::rollback(OnInconclusive::Rollback)]
#[case::continue_run(OnInconclusive::Continue)]
#[tokio::test(start_paused = true)]
async fn an_inconclusive_analysis_follows_the_policy(#[case] action: OnInconclusive) {
    let harness = setup("200m", CPU_LIMIT).await;
    harness.sandbox.prometheus(|p| p.scraped_until = Some(harness.clock_now()));
    let mut policy = analysis_policy();
    policy.analysis.on_inconclusive = action;
    let (_, result) = rollout(&harness, RAISED_LIMIT, policy).await;
    match action {
        OnInconclusive::Rollback => assert!(
            matches!(
                &result.conclusion,
                Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Inconclusive { .. } })
            ),
            "{:?}",
            result.conclusion
        ),
        OnInconclusive::Continue | OnInconclusive::Hold => assert_eq!(result.conclusion, VALIDATED),
    }
    assert!(harness.record().await.compacted.denied.is_empty(), "an inconclusive analysis denies nothing");
}

/// Starts a rollout, kills its process at the first event of this kind, and returns the time of the kill.
async fn kill_on_event(harness: &RunHarness, values: &'static str, kind: &str) -> Timestamp {
    let process = harness.process("ann");
    tokio::select! {
        result = process.execute(TestCommand::Rollout(values, analysis_policy())) => panic!("not killed: {result:?}"),
        () = async {
            eventually("the event", async || (!events_of_kind(&process, kind).is_empty()).then_some(())).await;
        } => harness.clock_now(),
    }
}

#[rstest]
#[case::in_the_pause("StepAtTarget")]
#[case::in_the_settle_gate("AnalysisStarted")]
#[case::between_measurements("Looked")]
#[tokio::test(start_paused = true)]
async fn elapsed_waits_and_measurements_survive_a_kill(#[case] kind: &str) {
    let harness = setup("200m", CPU_LIMIT).await;
    let started = harness.clock_now();
    let killed_at = kill_on_event(&harness, THROTTLING_LIMIT, kind).await;
    let count_at_kill = measurements(&last_run(&harness).await, 0).len();
    let result = resume(&harness).await;
    assert!(matches!(&result.conclusion, Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Analysis { .. } })));
    let run = last_run(&harness).await;
    let recorded = measurements(&run, 0);
    assert_eq!(recorded.len(), 2, "killed at {killed_at}: {recorded:?}");
    // A measurement from before the kill is kept, not repeated.
    assert!(count_at_kill <= 1 && (count_at_kill == 0 || recorded[0].at <= killed_at));
    // The settle gate and both measurement windows count from when the pods reached target, so waiting for the killed
    // process's lease to expire adds no time.
    let [collection_lag, scrape_interval, margin] = [30, 15, 30].map(Duration::from_secs);
    let settle_time = LOOKBACK + collection_lag + scrape_interval;
    let uninterrupted = settle_time + LOOKBACK + margin;
    let took = harness.clock_now().duration_since(started).unsigned_abs();
    assert!(took <= uninterrupted, "{took:?} against {uninterrupted:?}");
}
