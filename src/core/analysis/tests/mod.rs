//! Analysis tests by subject, and their shared builders.

mod counters;
mod interval;
mod looks;
mod preflight;
mod relative;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::decimal::Decimal;
use super::evaluator::{Evaluator, Rules, evaluators, read};
use super::expected::{CpuLimit, Expected, ExpectedContainer, ExpectedPod, Group};
use super::policy::{AnalysisPolicy, Chosen};
use super::sample::{Measured, PodSample, State};
use super::series::{Answer, Labels, Point, Series, Trace};
use super::window::Window;
use crate::core::pod::PodUid;
use crate::core::workload::{WorkloadKind, WorkloadRef};

/// The end of the window in most tests, in seconds.
const END: i64 = 10_000;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn workload() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() }
}

fn policy(names: &[&str]) -> AnalysisPolicy {
    let evaluators = names.iter().map(|name| name.parse::<Chosen>().unwrap()).collect();
    AnalysisPolicy { evaluators, ..AnalysisPolicy::default() }
}

fn throttling() -> Box<dyn Evaluator> {
    evaluators(&policy(&["cpu-throttling"])).remove(0)
}

/// W = 300 s, S = 15 s, H = 30 s.
fn window() -> Window {
    Window {
        end: at(END),
        lookback: Duration::from_mins(5),
        interval: Duration::from_secs(15),
        lag: Duration::from_secs(30),
    }
}

fn container() -> ExpectedContainer {
    ExpectedContainer {
        cpu_limit: CpuLimit::Millicores(100),
        memory_limit: Some(1 << 20),
        started: Some(at(0)),
        running: true,
        restarts: 0,
    }
}

fn pod(name: &str, group: Group) -> ExpectedPod {
    let containers = BTreeMap::from([("app".into(), container())]);
    ExpectedPod { uid: PodUid::new(&format!("uid-{name}")), name: name.into(), group, gone: false, containers }
}

fn expected(pods: Vec<ExpectedPod>) -> Expected {
    Expected { workload: workload(), pods }
}

#[expect(clippy::cast_precision_loss, reason = "the numbers of these tests have few digits")]
fn float(n: i64) -> f64 {
    n as f64
}

/// A series of `pod`/app every 15 s over the window, rising evenly by `increase`.
fn rising(metric: &str, pod: &str, increase: f64) -> Series {
    scraped(
        metric,
        pod,
        (END - 285..=END).step_by(15).map(|second| (second, float(second - END + 285) / 285.0 * increase)),
    )
}

fn scraped(metric: &str, pod: &str, points: impl Iterator<Item = (i64, f64)>) -> Series {
    let trace = Trace::of(points.map(|(second, value)| Point { at: at(second), value: value.round() }));
    let labels = Labels { metric: metric.into(), pod: pod.into(), container: "app".into(), ..Labels::default() };
    Series { labels, trace: trace.unwrap() }
}

const PERIODS: &str = "container_cpu_cfs_periods_total";
const THROTTLED: &str = "container_cpu_cfs_throttled_periods_total";

/// The two counters of a pod.
fn counted(pod: &str, throttled: f64, periods: f64) -> Vec<Series> {
    vec![rising(PERIODS, pod, periods), rising(THROTTLED, pod, throttled)]
}

fn answer(series: impl IntoIterator<Item = Vec<Series>>) -> Answer {
    Answer { series: series.into_iter().flatten().collect(), ..Answer::default() }
}

/// The state of the one pod `web-0`.
fn state_of(answer: &Answer, change: impl Fn(&mut ExpectedPod)) -> State {
    let mut pod = pod("web-0", Group::Canary);
    change(&mut pod);
    read(&*throttling(), &expected(vec![pod]), answer, &window()).remove(0).state
}

fn sample(name: &str, group: Group, state: State) -> PodSample {
    PodSample { uid: PodUid::new(name), name: name.into(), group, container: "app".into(), state, at_least: None }
}

fn value(hundredths: u32) -> State {
    State::Measured(Measured::plain(Decimal::percent(hundredths), 20))
}

/// A measured ratio with CPU usage and limit in millicores.
fn used(hundredths: u32, usage: u64, limit: u64) -> State {
    let plain = Measured::plain(Decimal::percent(hundredths), 20);
    State::Measured(Measured { usage: Some(usage), limit: Some(limit), ..plain })
}

fn canary(states: &[State]) -> Vec<PodSample> {
    group(Group::Canary, "canary", states)
}

fn control(states: &[State]) -> Vec<PodSample> {
    group(Group::Control, "control", states)
}

fn group(group: Group, prefix: &str, states: &[State]) -> Vec<PodSample> {
    states.iter().enumerate().map(|(i, state)| sample(&format!("{prefix}-{i}"), group, state.clone())).collect()
}

fn rules() -> Rules {
    throttling().rules()
}

/// Rules with only a threshold.
fn absolute() -> Rules {
    Rules { margin: None, saturates: false, ..rules() }
}
