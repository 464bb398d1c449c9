//! Analysis tests by subject, and their shared builders.

mod auto;
mod counters;
mod http_requests;
mod memory;
mod preflight;
mod pressure;
mod relative;
mod severe;
mod state;
mod verdicts;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::evaluator::{Evaluator, EvaluatorRules, QuerySet, evaluators, read_samples};
use super::measurement::{EvaluatorResults, Measurement};
use super::policy::{AnalysisPolicy, EvaluatorSpec};
use super::series::{Labels, Point, QueryResult, Series, SeriesSummary};
use super::verdict::{AggregationRule, Verdict, judge};
use crate::core::analysis::evaluator::WindowKind;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{
    AnalysisGroup, CpuLimit, ExpectedContainer, ExpectedPod, ExpectedPods,
};
use crate::core::analysis::measurement::gate::ServerTiming;
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::window::Window;
use crate::core::analysis::verdict::compare::{Comparison, ComparisonSamples};
use crate::core::model::pod::PodUid;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// The end of the window in most tests, in seconds.
const END: i64 = 10_000;

/// The first of the window's 20 scrapes, which are 15 s apart and end at `END`.
const FIRST_SCRAPE: i64 = END - 285;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn workload() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() }
}

fn policy(names: &[&str]) -> AnalysisPolicy {
    let evaluators = names.iter().map(|name| name.parse::<EvaluatorSpec>().unwrap()).collect();
    AnalysisPolicy { evaluators, ..AnalysisPolicy::default() }
}

fn throttling() -> Box<dyn Evaluator> {
    evaluators(&policy(&["cpu-throttling"])).remove(0)
}

/// A 300 s window with a 15 s scrape interval and a 30 s collection lag.
fn window() -> Window {
    Window {
        is_preview: false,
        end: at(END),
        lookback: Duration::from_mins(5),
        interval: Duration::from_secs(15),
        lag: Duration::from_secs(30),
    }
}

fn container() -> ExpectedContainer {
    ExpectedContainer {
        cpu_limit: CpuLimit::Millicores(100),
        is_cpu_limit_new: false,
        cpu_request: Some(10),
        memory_limit: Some(1 << 20),
        started: Some(at(0)),
        running: true,
        restarts: 0,
    }
}

fn pod(name: &str, group: AnalysisGroup) -> ExpectedPod {
    let containers = BTreeMap::from([("app".into(), container())]);
    ExpectedPod { uid: PodUid::new(&format!("uid-{name}")), name: name.into(), group, gone: false, containers }
}

fn expected(pods: Vec<ExpectedPod>) -> ExpectedPods {
    ExpectedPods { workload: workload(), pods, target: [].into() }
}

#[expect(clippy::cast_precision_loss, reason = "the numbers of these tests have few digits")]
fn float(n: i64) -> f64 {
    n as f64
}

/// A series of `pod`/app every 15 s over the window, rising evenly by `increase`.
fn rising(metric: &str, pod: &str, increase: f64) -> Series {
    let value_at = |second: i64| float(second - FIRST_SCRAPE) / float(END - FIRST_SCRAPE) * increase;
    scraped(metric, pod, (FIRST_SCRAPE..=END).step_by(15).map(|second| (second, value_at(second))))
}

/// A series of `pod`/app from `(second, value)` points. Values are rounded to integers.
fn scraped(metric: &str, pod: &str, points: impl Iterator<Item = (i64, f64)>) -> Series {
    let summary = SeriesSummary::of(points.map(|(second, value)| Point { at: at(second), value: value.round() }));
    let labels = Labels { metric: metric.into(), pod: pod.into(), container: "app".into(), ..Labels::default() };
    Series { labels, summary: summary.unwrap() }
}

const PERIODS: &str = "container_cpu_cfs_periods_total";
const THROTTLED: &str = "container_cpu_cfs_throttled_periods_total";

/// A pod's counters of total and throttled CFS periods.
fn cfs_counters(pod: &str, throttled: f64, periods: f64) -> Vec<Series> {
    vec![rising(PERIODS, pod, periods), rising(THROTTLED, pod, throttled)]
}

fn query_result(series: impl IntoIterator<Item = Vec<Series>>) -> QueryResult {
    QueryResult { series: series.into_iter().flatten().collect(), ..QueryResult::default() }
}

/// The `cpu-throttling` sample state of the canary pod `web-0`, after applying `change` to the pod.
fn state_of(result: &QueryResult, change: impl Fn(&mut ExpectedPod)) -> SampleState {
    let mut pod = pod("web-0", AnalysisGroup::Canary);
    change(&mut pod);
    read_samples(&*throttling(), &expected(vec![pod]), result, &window()).remove(0).state
}

/// One measurement of the policy's first evaluator. The baseline has the same times as the current result.
fn measure(
    policy: &AnalysisPolicy,
    expected: &ExpectedPods,
    current: &QueryResult,
    baseline: Option<&QueryResult>,
) -> Measurement {
    let evaluator = evaluators(policy).remove(0);
    let query_set = QuerySet {
        evaluator: evaluator.name(),
        at: at(END),
        queries: Vec::new(),
        is_baseline: false,
        window: WindowKind::Full,
    };
    let results = EvaluatorResults { current, baseline: baseline.map(|baseline| (at(END), baseline)) };
    let server = ServerTiming { interval: window().interval, ..ServerTiming::default() };
    Measurement::new(policy, &*evaluator, &query_set, expected, results, &server)
}

fn verdict(rule: AggregationRule, rules: &EvaluatorRules, samples: ComparisonSamples<'_>) -> Verdict {
    let is_partial = false;
    judge(rule, &Comparison::new(rules, samples), samples, is_partial)
}

/// The pods `canary` and `control`.
fn pair() -> ExpectedPods {
    expected(vec![pod("canary", AnalysisGroup::Canary), pod("control", AnalysisGroup::Control)])
}

fn sample(name: &str, group: AnalysisGroup, state: SampleState) -> PodSample {
    PodSample { uid: PodUid::new(name), name: name.into(), group, container: "app".into(), state, at_least: None }
}

/// A measured ratio: `value(25)` is 0.25.
fn value(hundredths: u32) -> SampleState {
    SampleState::Measured(SampleValue::plain(Decimal::percent(hundredths), 20))
}

/// A measured ratio with CPU usage and limit in millicores.
fn used(hundredths: u32, usage: u64, limit: u64) -> SampleState {
    let plain = SampleValue::plain(Decimal::percent(hundredths), 20);
    SampleState::Measured(SampleValue { usage: Some(usage), limit: Some(limit), ..plain })
}

fn canary(states: &[SampleState]) -> Vec<PodSample> {
    group(AnalysisGroup::Canary, "canary", states)
}

fn control(states: &[SampleState]) -> Vec<PodSample> {
    group(AnalysisGroup::Control, "control", states)
}

fn group(group: AnalysisGroup, prefix: &str, states: &[SampleState]) -> Vec<PodSample> {
    states.iter().enumerate().map(|(i, state)| sample(&format!("{prefix}-{i}"), group, state.clone())).collect()
}

/// The default rules of `cpu-throttling`: a threshold of 0.25 and a margin of 0.15.
fn rules() -> EvaluatorRules {
    throttling().rules()
}

/// Rules with only a threshold.
fn absolute() -> EvaluatorRules {
    EvaluatorRules { margin: None, saturates: false, ..rules() }
}
