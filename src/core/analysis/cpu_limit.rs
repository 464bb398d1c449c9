//! Whether a CPU limit holds a container back. The findings of `status` and the end of a run's pause both ask this.
//!
//! It is no analysis: it has no control group, and it never passes anything.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::measurement::expected::ExpectedPods;
use super::measurement::window::{ContainerSeries, SeriesIndex};
use super::series::metric_names::{CFS_PERIODS, CPU, THROTTLED_CFS_PERIODS};
use super::series::selector::SeriesSelector;
use super::series::{QueryResult, Series};
use super::usage::HEAVY_THROTTLING;
use crate::core::model::pod::current_usage::{CurrentUsage, is_near_limit};
use crate::core::model::resources::quantity::Millicores;

/// No step waits longer for the samples.
pub(crate) const READ_TIME: Duration = Duration::from_secs(2);

/// How far the throttling from before a run is read.
pub(crate) const BASELINE_WINDOW: Duration = Duration::from_mins(5);

/// A rise of at most this many percentage points is noise.
const SAME_THROTTLING: u64 = 10;

/// A container that uses less of its limit than this was not held back by it.
const PINNED_PERCENT: u64 = 97;

/// One container of one pod.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct CpuSample {
    /// The share of its active periods.
    pub throttled_percent: Option<u64>,
    pub millicores: Option<u64>,
}

/// By pod name and container.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct CpuSamples(BTreeMap<Box<str>, BTreeMap<Box<str>, CpuSample>>);

/// The request for the samples of a run's pods.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CpuQuery {
    pub pods: ExpectedPods,
    /// When the last of them got its limit.
    pub resized_at: Timestamp,
    pub run_started_at: Timestamp,
}

/// Both are empty if nothing has answered.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CpuReadings {
    pub(crate) before_run: CpuSamples,
    pub(crate) since_resize: CpuSamples,
}

/// Pods that a run's CPU limit holds back.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Throttling {
    pub container: Box<str>,
    pub limit: Millicores,
    pub pods: usize,
    /// Their mean share of throttled periods. `None` if only their usage is known, which is at the limit.
    pub percent: Option<u64>,
    /// They had no limit before, and no resize can remove one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_added: bool,
}

impl CpuSample {
    pub(crate) fn heavy_throttling(self) -> Option<u64> {
        self.throttled_percent.filter(|percent| *percent >= HEAVY_THROTTLING)
    }

    pub(crate) fn is_at(self, limit: u64) -> bool {
        self.millicores.is_some_and(|used| is_near_limit(used, limit))
    }

    /// Whether the container is held back by `limit`, and was not already held back as much by `old_limit`.
    pub(crate) fn is_newly_held_back(self, limit: u64, before: Self, old_limit: Option<u64>) -> bool {
        let was_at_limit = old_limit.is_some_and(|old| match before.millicores {
            Some(used) => used * 100 >= old * PINNED_PERCENT,
            None => self.is_at(old),
        });
        match (self.heavy_throttling(), before.throttled_percent) {
            (Some(now), Some(before)) => now > before + SAME_THROTTLING,
            (Some(_), None) => !was_at_limit,
            (None, _) => self.is_at(limit) && !was_at_limit,
        }
    }

    /// A series counts only if it has two points.
    fn of(series: &ContainerSeries<'_>) -> Self {
        let is_usable = |one: &&Series| one.summary.span_ms() > 0;
        let periods = series.metric(CFS_PERIODS).filter(is_usable);
        let throttled = periods.and_then(|periods| series.paired_metric(THROTTLED_CFS_PERIODS, periods));
        let throttled_percent = periods.zip(throttled).map(|(periods, throttled)| {
            // As in `status`, the divisor has a minimum, so that a short burst of an idle container does not dominate.
            let active = periods.summary.rounded_increase().max(periods.summary.span_ms().div_ceil(1000));
            (throttled.summary.rounded_increase() * 100 / active).min(100)
        });

        let millicores = series.metric(CPU).filter(is_usable).and_then(|usage| usage.summary.thousandths_per_second());
        Self { throttled_percent, millicores }
    }
}

pub(crate) fn queries(selector: &SeriesSelector<'_>) -> Vec<String> {
    selector.range_queries(&[CFS_PERIODS, THROTTLED_CFS_PERIODS, CPU])
}

impl CpuSamples {
    /// `result` answers [`queries`].
    pub(crate) fn of_series(result: &QueryResult, pods: &ExpectedPods) -> Self {
        let index = SeriesIndex::of_containers(result);
        let mut samples = Self::default();
        for pod in &pods.pods {
            for container in pod.containers.keys() {
                samples.add(&pod.name, container, CpuSample::of(&index.of_container(pod, container)));
            }
        }
        samples
    }

    pub(crate) fn of_usage(usage: &CurrentUsage) -> Self {
        let mut samples = Self::default();
        for (container, pod, millicores) in usage.of_cpu() {
            samples.add(pod, container, CpuSample { throttled_percent: None, millicores: Some(millicores) });
        }
        samples
    }

    pub(crate) fn add(&mut self, pod: &str, container: &str, sample: CpuSample) {
        if sample != CpuSample::default() {
            self.0.entry(pod.into()).or_default().insert(container.into(), sample);
        }
    }

    pub(crate) fn get(&self, pod: &str, container: &str) -> CpuSample {
        self.0.get(pod).and_then(|containers| containers.get(container)).copied().unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Throttling {
    /// `None` without samples.
    pub(crate) fn of(container: &str, limit: u64, is_added: bool, held_back: &[CpuSample]) -> Option<Self> {
        let shares = held_back.iter().filter_map(|sample| sample.heavy_throttling()).collect::<Vec<_>>();
        let percent = shares.iter().sum::<u64>().checked_div(shares.len() as u64);
        let pods = if percent.is_some() { shares.len() } else { held_back.len() };
        (pods > 0).then(|| Self { container: container.into(), limit: Millicores::new(limit), pods, percent, is_added })
    }

    /// What follows "is" or "are".
    pub(crate) fn state(&self) -> String {
        self.percent
            .map_or_else(|| "at that CPU limit".to_owned(), |percent| format!("throttled {percent}% of the time"))
    }
}

impl std::fmt::Display for Throttling {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { container, limit, pods, .. } = self;
        let noun = if *pods == 1 { "pod" } else { "pods" };
        write!(f, "with a limit of {limit}, container {container} is {} in {pods} {noun}", self.state())
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    const UNKNOWN: CpuSample = CpuSample { throttled_percent: None, millicores: None };

    const fn throttled(percent: u64) -> CpuSample {
        CpuSample { throttled_percent: Some(percent), millicores: None }
    }

    const fn using(millicores: u64) -> CpuSample {
        CpuSample { throttled_percent: None, millicores: Some(millicores) }
    }

    /// The limit has gone from 500m to 100m.
    #[rstest]
    #[case::throttled(throttled(2), throttled(60), true)]
    #[case::slightly_throttled(throttled(2), throttled(24), false)]
    #[case::as_before(throttled(55), throttled(60), false)]
    #[case::far_more_than_before(throttled(30), throttled(60), true)]
    #[case::without_a_history(UNKNOWN, throttled(60), true)]
    #[case::at_the_limit(using(200), using(95), true)]
    #[case::below_the_limit(using(80), using(80), false)]
    #[case::at_both_limits(using(490), using(99), false)]
    #[case::only_near_the_old_limit(using(460), using(99), true)]
    #[case::no_answer(using(200), UNKNOWN, false)]
    fn only_new_trouble_counts(#[case] before: CpuSample, #[case] now: CpuSample, #[case] counts: bool) {
        assert_eq!(now.is_newly_held_back(100, before, Some(500)), counts);
    }

    /// A resumed run no longer has the usage from before its start.
    #[test]
    fn a_slight_cut_does_not_count_without_a_history() {
        assert!(!using(290).is_newly_held_back(290, UNKNOWN, Some(300)));
        assert!(using(25).is_newly_held_back(25, UNKNOWN, Some(300)));
    }
}
