//! `cpu-throttling`: the share of a container's active CFS periods in which it was throttled.
//!
//! Based on the kernel counters `nr_periods` and `nr_throttled`, which exist only with a CPU limit. Periods count
//! active time, not wall time, so an idle container has few.

use std::time::Duration;

use super::MAX_IDLE_MILLICORES;
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules, SevereRule};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{CpuLimit, ExpectedContainer, ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::window::{ContainerSeries, MIN_REFRESHES, SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, ControlMode, EvaluatorSpec};
use crate::core::analysis::series::SeriesSummary;
use crate::core::analysis::series::metric_names::{CFS_PERIODS, CPU, THROTTLED_CFS_PERIODS};
use crate::core::analysis::series::selector::SeriesSelector;

pub(crate) const NAME: &str = "cpu-throttling";

/// Ten seconds of work at 100 ms per period. With fewer active periods, a single burst dominates the ratio.
const MIN_PERIODS: u64 = 100;

struct CpuThrottling {
    rules: EvaluatorRules,
}

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let threshold = spec.threshold.unwrap_or(policy.threshold);
    let rules = EvaluatorRules {
        // The default margin suits the noise around a ratio of 0.2. Near zero there is less noise, and the full margin
        // would mask a low threshold.
        min_margin: (policy.margin.is_none() && threshold < policy.margin()).then_some(threshold),
        saturates: policy.control == ControlMode::Auto,
        requires_load: true,
        severe: Some(SevereRule { factor: 1, margin: Decimal::percent(60) }),
        ..EvaluatorRules::share(threshold, policy)
    };
    vec![Box::new(CpuThrottling { rules })]
}

impl Evaluator for CpuThrottling {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        selector.range_queries(&[CFS_PERIODS, THROTTLED_CFS_PERIODS, CPU])
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn required_metrics(&self) -> &'static [&'static str] {
        &[CFS_PERIODS, THROTTLED_CFS_PERIODS]
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        index.sample_containers(pod, |container, series| throttled_share(container, series, window))
    }

    fn lacks_load(&self, expected: &ExpectedPods, index: &SeriesIndex<'_>, lookback: Duration) -> bool {
        let rate = |series: &ContainerSeries<'_>, metric| series.metric(metric)?.summary.thousandths_per_second();
        let mut containers =
            expected.pods.iter().flat_map(|pod| pod.containers.keys().map(|name| index.of_container(pod, name)));
        containers.all(|series| {
            // With half as much again, so that the next window does not fall just short.
            let has_few_periods = |periods: u64| periods.saturating_mul(lookback.as_secs()) < MIN_PERIODS * 1500;
            // A lower limit spreads the same work over more periods, so their number alone says too little.
            rate(&series, CPU).is_some_and(|usage| usage <= MAX_IDLE_MILLICORES)
                && rate(&series, CFS_PERIODS).is_none_or(has_few_periods)
        })
    }

    /// A container that had no limit was never throttled, although no counter shows that.
    fn baseline_sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        index.sample_containers(pod, |container, series| {
            if container.is_cpu_limit_new { Err(SampleState::Idle) } else { throttled_share(container, series, window) }
        })
    }
}

fn throttled_share(
    container: &ExpectedContainer,
    series: &ContainerSeries<'_>,
    window: &Window,
) -> Result<SampleValue, SampleState> {
    let limit = match container.cpu_limit {
        CpuLimit::None => return Err(SampleState::NotApplicable),
        CpuLimit::Millicores(limit) => Some(limit),
        CpuLimit::PodLevel => None,
    };
    let periods = series.counter(CFS_PERIODS, container, window)?;
    let throttled = series.paired_metric(THROTTLED_CFS_PERIODS, periods).ok_or(SampleState::NoNumerator)?;
    let cpu_time = series.paired_metric(CPU, periods).map(|cpu_time| &cpu_time.summary);
    let millicores = cpu_time.and_then(SeriesSummary::thousandths_per_second);
    let (period_count, throttled_count) = (periods.summary.rounded_increase(), throttled.summary.rounded_increase());
    // The state for counters that did not advance for most of the window.
    let stale = SampleState::Stale { seconds: window.lookback.as_secs() };
    let min_periods = if window.is_preview { MIN_PERIODS / 10 } else { MIN_PERIODS };
    if period_count < min_periods {
        return Err(match (throttled_count, period_count, millicores) {
            (0, 0, Some(millicores)) if millicores > MAX_IDLE_MILLICORES => stale,
            (0, ..) => SampleState::Idle,
            _ => SampleState::TooFewPeriods { periods: period_count },
        });
    }
    if periods.summary.refreshes < MIN_REFRESHES && !window.is_preview {
        return Err(stale);
    }
    let value = SampleValue::ratio(throttled_count, period_count, periods.summary.samples)
        .ok_or(SampleState::TooFewPeriods { periods: period_count })?;
    Ok(SampleValue { usage: millicores, limit, ..value })
}
