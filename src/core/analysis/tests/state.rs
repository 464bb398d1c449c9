//! The analysis state machine.

use rstest::rstest;

use super::*;
use crate::core::analysis::evaluator::BaselineAt;
use crate::core::analysis::measurement::figure::Basis;
use crate::core::analysis::measurement::gate::{ServerTiming, SettleGate};
use crate::core::analysis::measurement::{GroupStats, Measurement, MeasurementOutcome};
use crate::core::analysis::policy::OnInconclusive;
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::state::{
    AnalysisAction, AnalysisDecision, AnalysisState, AnalysisWait, MAX_ERRORS, build_queries,
};
use crate::core::analysis::verdict::{InconclusiveReason, Verdict};

const GATE_OPENS: i64 = 400;
/// The default lookback, in seconds.
const WINDOW: i64 = 300;
/// The default `analysis_timeout`, in seconds.
const TIMEOUT: i64 = 600;
/// In seconds.
const SCRAPE_INTERVAL: i64 = 15;

struct AnalysisHarness {
    policy: AnalysisPolicy,
    evaluators: Vec<Box<dyn Evaluator>>,
    state: AnalysisState,
    gate: SettleGate,
}

impl AnalysisHarness {
    fn new(policy: AnalysisPolicy) -> Self {
        let gate = SettleGate { opens: Some(at(GATE_OPENS)), slowest_pod: Some(("web-0".into(), None)) };
        Self { evaluators: evaluators(&policy), policy, state: AnalysisState::new(at(0)), gate }
    }

    fn next(&self, second: i64) -> AnalysisAction {
        let interval = Duration::from_secs(SCRAPE_INTERVAL.unsigned_abs());
        let server = ServerTiming { interval, ..ServerTiming::default() };
        self.state.next(&self.policy, &self.evaluators, &server, &self.gate, at(second))
    }

    /// Runs one round at this second in which every queried evaluator has the same outcome.
    fn round(&mut self, second: i64, outcome: &MeasurementOutcome) {
        let AnalysisAction::Query(queried) = self.next(second) else { panic!("{:?}", self.next(second)) };
        let measurements =
            queried.iter().map(|index| measurement_at(&*self.evaluators[*index], second, outcome.clone()));
        self.state.apply_round(&self.policy, &self.evaluators, measurements.collect());
    }

    fn waits_until(&self, second: i64) -> (i64, AnalysisWait) {
        let AnalysisAction::Wait { until: Some(until), why } = self.next(second) else {
            panic!("{:?}", self.next(second))
        };
        (until.as_second(), why)
    }

    fn decides(&self, second: i64) -> AnalysisDecision {
        let AnalysisAction::Conclude(decision) = self.next(second) else { panic!("{:?}", self.next(second)) };
        decision
    }
}

fn measurement_at(evaluator: &dyn Evaluator, second: i64, outcome: MeasurementOutcome) -> Measurement {
    Measurement {
        evaluator: evaluator.name(),
        at: at(second),
        lookback: Duration::from_mins(5),
        outcome,
        query: String::new(),
        threshold: Decimal::percent(25),
        canary: GroupStats::default(),
        control: GroupStats::default(),
        pods: Vec::new(),
        remarks: Vec::new(),
        severe: false,
        basis: Basis::default(),
    }
}

fn judged(verdict: Verdict) -> MeasurementOutcome {
    MeasurementOutcome::Judged(verdict)
}

fn inconclusive() -> MeasurementOutcome {
    judged(Verdict::Inconclusive { why: InconclusiveReason::Unknown { unknown: 1, expected: 2 } })
}

fn error() -> MeasurementOutcome {
    MeasurementOutcome::Error { message: "cannot be reached".into(), permanent: false }
}

fn harness() -> AnalysisHarness {
    AnalysisHarness::new(policy(&["cpu-throttling"]))
}

#[test]
fn one_pass_after_the_gate_passes_the_step() {
    let mut harness = harness();
    let (until, why) = harness.waits_until(10);
    assert_eq!((until, why), (GATE_OPENS, AnalysisWait::Gate { pod: Some("web-0".into()) }));
    harness.round(GATE_OPENS, &judged(Verdict::Pass));
    assert_eq!(harness.decides(GATE_OPENS), AnalysisDecision::Pass { skipped: Vec::new() });
}

#[test]
fn a_failure_is_confirmed_one_window_later() {
    let mut harness = harness();
    harness.round(GATE_OPENS, &judged(Verdict::Fail));
    let (until, why) = harness.waits_until(GATE_OPENS + 10);
    assert_eq!((until, why), (GATE_OPENS + WINDOW, AnalysisWait::Confirmation { evaluator: "cpu-throttling".into() }));
    harness.round(GATE_OPENS + WINDOW, &judged(Verdict::Fail));
    assert_eq!(harness.decides(GATE_OPENS + WINDOW), AnalysisDecision::Fail { evaluator: "cpu-throttling".into() });
    assert_eq!(harness.state.measurements.len(), 2);
}

#[rstest]
#[case(Verdict::Pass, AnalysisDecision::Pass { skipped: Vec::new() })]
#[case(Verdict::Fail, AnalysisDecision::Fail { evaluator: "cpu-throttling".into() })]
fn after_a_failure_and_a_pass_a_third_window_decides(
    #[case] third: Verdict,
    #[case] decision: AnalysisDecision,
    #[values(0, TIMEOUT)] timeout: i64,
) {
    let analysis_timeout = Duration::from_secs(timeout.unsigned_abs());
    let mut harness = AnalysisHarness::new(AnalysisPolicy { analysis_timeout, ..policy(&["cpu-throttling"]) });
    harness.round(GATE_OPENS, &judged(Verdict::Fail));
    harness.round(GATE_OPENS + WINDOW, &judged(Verdict::Pass));
    assert_eq!(harness.waits_until(GATE_OPENS + WINDOW).0, GATE_OPENS + 2 * WINDOW);
    harness.round(GATE_OPENS + 2 * WINDOW, &judged(third));
    assert_eq!(harness.decides(GATE_OPENS + 2 * WINDOW), decision);
}

#[test]
fn no_wait_outlasts_the_deadline() {
    let mut harness = harness();
    let by_chance = judged(Verdict::Inconclusive { why: InconclusiveReason::NotSignificant { pods: 1 } });
    harness.round(GATE_OPENS, &by_chance);
    harness.round(GATE_OPENS + WINDOW, &by_chance);
    assert!(matches!(harness.decides(GATE_OPENS + WINDOW), AnalysisDecision::Inconclusive { .. }));
    let mut harness = self::harness();
    harness.gate.opens = Some(at(GATE_OPENS + TIMEOUT));
    assert!(matches!(harness.decides(GATE_OPENS), AnalysisDecision::Inconclusive { .. }));
}

#[test]
fn the_retries_of_one_evaluator_do_not_postpone_another() {
    let mut harness = AnalysisHarness::new(policy(&["cpu-throttling", "memory-headroom"]));
    let by_chance = judged(Verdict::Inconclusive { why: InconclusiveReason::NotSignificant { pods: 1 } });
    let first = vec![measurement_at(&*harness.evaluators[0], GATE_OPENS, by_chance)];
    harness.state.apply_round(&harness.policy, &harness.evaluators, first);
    for second in (GATE_OPENS..GATE_OPENS + WINDOW).step_by(15) {
        harness.round(second, &inconclusive());
    }
    assert_eq!(harness.next(GATE_OPENS + WINDOW), AnalysisAction::Query(vec![0, 1]));
}

#[test]
fn one_failure_is_enough_when_configured() {
    let mut harness = AnalysisHarness::new(AnalysisPolicy { looks: 1, ..policy(&["cpu-throttling"]) });
    harness.round(GATE_OPENS, &judged(Verdict::Fail));
    assert_eq!(harness.decides(GATE_OPENS), AnalysisDecision::Fail { evaluator: "cpu-throttling".into() });
}

#[test]
fn errors_are_retried_with_backoff_then_inconclusive() {
    let mut harness = harness();
    let mut second = GATE_OPENS;
    for wait in [5, 10, 20] {
        harness.round(second, &error());
        let (until, why) = harness.waits_until(second + 1);
        assert_eq!(until, second + wait);
        assert!(matches!(why, AnalysisWait::Retry { .. }));
        // A retry also waits for the scrape interval.
        second = (second + wait).max(second + SCRAPE_INTERVAL);
    }
    harness.round(second, &error());
    assert_eq!(harness.state.errors, MAX_ERRORS);
    let decision = harness.decides(second);
    let AnalysisDecision::Inconclusive { why, action, .. } = decision else { panic!("{decision:?}") };
    assert_eq!((why.as_str(), action), ("query failed 4 times in a row: cannot be reached", OnInconclusive::Hold));
    // Only the first error is recorded.
    assert_eq!(harness.state.measurements.len(), 1);
}

#[test]
fn a_permanent_error_is_inconclusive_at_once_and_retried_on_resume() {
    let mut harness = harness();
    harness.round(GATE_OPENS, &MeasurementOutcome::Error { message: "parse error".into(), permanent: true });
    let AnalysisDecision::Inconclusive { why, .. } = harness.decides(GATE_OPENS) else { panic!("not inconclusive") };
    assert_eq!(why, "query failed: parse error");
    harness.state.resumed(at(GATE_OPENS + 100));
    assert_eq!(harness.next(GATE_OPENS + 100), AnalysisAction::Query(vec![0]));
}

#[test]
fn a_successful_query_resets_the_error_count() {
    let mut harness = harness();
    harness.round(GATE_OPENS, &error());
    harness.round(GATE_OPENS + SCRAPE_INTERVAL, &error());
    harness.round(GATE_OPENS + 2 * SCRAPE_INTERVAL, &inconclusive());
    assert_eq!(harness.state.errors, 0);
}

#[rstest]
#[case(OnInconclusive::Hold)]
#[case(OnInconclusive::Rollback)]
#[case(OnInconclusive::Continue)]
fn inconclusive_results_are_retried_until_the_timeout(#[case] action: OnInconclusive) {
    let mut harness = AnalysisHarness::new(AnalysisPolicy { on_inconclusive: action, ..policy(&["cpu-throttling"]) });
    let mut second = GATE_OPENS;
    while let AnalysisAction::Query(_) = harness.next(second) {
        harness.round(second, &inconclusive());
        second += SCRAPE_INTERVAL;
    }
    assert_eq!(second, GATE_OPENS + TIMEOUT);
    let why = "1 of 2 resized pods have no data, which could change the result".to_owned();
    assert_eq!(
        harness.decides(second),
        AnalysisDecision::Inconclusive { evaluator: "cpu-throttling".into(), why, action }
    );
    assert_eq!(harness.state.measurements.len(), 1);
}

#[test]
fn a_result_that_arrives_after_the_timeout_does_not_cost_the_last_measurement() {
    let mut harness = harness();
    harness.round(GATE_OPENS, &inconclusive());
    let late = GATE_OPENS + 2 * TIMEOUT;
    harness.round(late, &inconclusive());
    assert!(matches!(harness.decides(late), AnalysisDecision::Inconclusive { .. }));
}

#[test]
fn a_gate_that_never_opens_is_inconclusive_at_the_timeout() {
    let mut harness = harness();
    harness.gate.opens = None;
    let collection_lag = 30;
    let settle_seconds = WINDOW + collection_lag + SCRAPE_INTERVAL;
    assert_eq!(harness.waits_until(10).0, settle_seconds + TIMEOUT);
    assert!(matches!(harness.decides(settle_seconds + TIMEOUT), AnalysisDecision::Inconclusive { .. }));
}

#[test]
fn the_timeout_restarts_for_a_confirming_measurement() {
    let mut harness = AnalysisHarness::new(AnalysisPolicy {
        analysis_timeout: Duration::from_mins(1),
        ..policy(&["cpu-throttling"])
    });
    harness.round(GATE_OPENS, &judged(Verdict::Fail));
    assert!(matches!(harness.next(GATE_OPENS + 100), AnalysisAction::Wait { .. }));
    harness.round(GATE_OPENS + WINDOW, &inconclusive());
    assert!(matches!(harness.next(GATE_OPENS + WINDOW + 20), AnalysisAction::Query(_)));
    harness.round(GATE_OPENS + WINDOW + 50, &inconclusive());
    assert!(matches!(harness.decides(GATE_OPENS + WINDOW + 60), AnalysisDecision::Inconclusive { .. }));
}

#[test]
fn evaluators_with_a_final_result_are_not_queried_again() {
    let mut harness = AnalysisHarness::new(policy(&["cpu-throttling", "memory-headroom", "restarts"]));
    let AnalysisAction::Query(queried) = harness.next(GATE_OPENS) else { panic!("no query is due") };
    assert_eq!(queried, [0, 1, 2]);
    let outcomes = [judged(Verdict::Fail), judged(Verdict::Skipped), judged(Verdict::Pass)];
    let measurements = harness
        .evaluators
        .iter()
        .zip(outcomes)
        .map(|(evaluator, outcome)| measurement_at(&**evaluator, GATE_OPENS, outcome));
    let measurements = measurements.collect();
    harness.state.apply_round(&harness.policy, &harness.evaluators, measurements);
    assert_eq!(harness.waits_until(GATE_OPENS + 1).0, GATE_OPENS + WINDOW);
    for second in [GATE_OPENS + WINDOW, GATE_OPENS + 2 * WINDOW] {
        assert_eq!(harness.next(second), AnalysisAction::Query(vec![0]));
        harness.round(second, &judged(Verdict::Pass));
    }
    assert_eq!(
        harness.decides(GATE_OPENS + 2 * WINDOW),
        AnalysisDecision::Pass { skipped: vec!["memory-headroom".into()] }
    );
}

#[test]
fn a_restart_fails_without_confirmation() {
    let mut harness = AnalysisHarness::new(policy(&["restarts"]));
    harness.round(GATE_OPENS, &judged(Verdict::Fail));
    assert_eq!(harness.decides(GATE_OPENS), AnalysisDecision::Fail { evaluator: "restarts".into() });
}

#[test]
fn resume_keeps_failures_and_resets_the_timeout() {
    let mut harness = harness();
    harness.round(GATE_OPENS, &judged(Verdict::Fail));
    harness.state.resumed(at(GATE_OPENS + 5000));
    // The first failure still counts, so the second measurement is overdue.
    assert_eq!(harness.next(GATE_OPENS + 5000), AnalysisAction::Query(vec![0]));
    harness.round(GATE_OPENS + 5000, &judged(Verdict::Fail));
    assert!(matches!(harness.decides(GATE_OPENS + 5000), AnalysisDecision::Fail { .. }));
}

#[test]
fn a_resumed_run_queries_again() {
    let mut harness = harness();
    let mut second = GATE_OPENS;
    while let AnalysisAction::Query(_) = harness.next(second) {
        harness.round(second, &inconclusive());
        second += SCRAPE_INTERVAL;
    }
    harness.state.resumed(at(second + 1000));
    assert!(matches!(harness.next(second + 1000), AnalysisAction::Query(_)));
    harness.round(second + 1000, &judged(Verdict::Pass));
    assert!(matches!(harness.decides(second + 1000), AnalysisDecision::Pass { .. }));
}

#[test]
fn the_state_round_trips_and_replays() {
    let mut harness = harness();
    harness.round(GATE_OPENS, &judged(Verdict::Fail));
    harness.round(GATE_OPENS + WINDOW, &inconclusive());
    let text = serde_json::to_string(&harness.state).unwrap();
    assert_eq!(serde_json::from_str::<AnalysisState>(&text).unwrap(), harness.state);
    let mut replayed = AnalysisState::new(at(0));
    for measurement in &harness.state.measurements {
        replayed.apply_round(&harness.policy, &harness.evaluators, vec![measurement.clone()]);
    }
    assert_eq!(replayed, harness.state);
}

#[test]
fn the_baseline_is_queried_only_for_evaluators_that_use_it() {
    let harness = AnalysisHarness::new(policy(&["cpu-throttling", "memory-headroom", "restarts"]));
    let workload = workload();
    let source = &harness.policy.prometheus;
    let selector =
        SeriesSelector { scope: SelectorScope::Workload(&workload), source, lookback: harness.policy.lookback };
    let (now, baseline_at) = (at(1000), at(100));
    let sets = build_queries(
        &harness.evaluators,
        &[0, 1, 2],
        &selector,
        now,
        BaselineAt { rates: Some(baseline_at), totals: Some(baseline_at) },
    );
    assert_eq!(
        sets.iter().map(|set| (set.evaluator.as_str(), set.is_baseline, set.queries.is_empty())).collect::<Vec<_>>(),
        [
            ("cpu-throttling", true, false),
            ("cpu-throttling", false, false),
            ("memory-headroom", true, false),
            ("memory-headroom", false, false),
            ("restarts", false, true)
        ]
    );
    assert_eq!(sets[0].at, baseline_at);
}

#[test]
fn no_control_group_waits_a_full_window_before_retrying() {
    let mut harness = harness();
    harness.round(GATE_OPENS, &judged(Verdict::Inconclusive { why: InconclusiveReason::NoControl { pods: 1 } }));
    let (until, why) = harness.waits_until(GATE_OPENS + 20);
    assert_eq!(until, GATE_OPENS + WINDOW, "the next window does not overlap");
    assert!(matches!(why, AnalysisWait::Confirmation { .. }), "{why:?}");
    // Missing data is retried sooner.
    let mut harness = self::harness();
    harness.round(GATE_OPENS, &inconclusive());
    assert_eq!(harness.waits_until(GATE_OPENS + 1).0, GATE_OPENS + SCRAPE_INTERVAL);
}
