//! The rates of the counters of throttling and pressure.
//!
//! A counter's value at each step costs the server one sample, where its rate costs all. The differences of these values
//! lack the end of a container's run, and span a step only to within a scrape interval. So they serve for containers
//! that run for many steps: for the ratio of two counters, and to show that there is no pressure. Otherwise the server's
//! rates are fetched.

use std::borrow::Cow;

use super::lives::Lives;
use crate::core::analysis::metric_names::{CFS_PERIODS, THROTTLED_CFS_PERIODS};
use crate::core::analysis::usage::query_kind::PodSeries;
use crate::core::analysis::usage::reading::{ByPod, Reading, map_pods};
use crate::core::analysis::usage::track::Track;

const MIN_STEPS_PER_RUN: i64 = 8;

/// At steps of these seconds.
pub(super) fn estimated_rates<'a>(
    reading: &Reading<'a>,
    lives: &Lives<'_>,
    metric: &'static str,
    step: i64,
) -> ByPod<'a> {
    if lives.has_run_shorter_than(MIN_STEPS_PER_RUN * step) {
        return reading.pods(PodSeries::Rate { metric, step });
    }

    let pods = reading.instances(PodSeries::Value { metric, step }).map(|(pod, instances)| {
        let mut rates = Track::default();
        for counter in instances.values() {
            rates.merge(&differences(counter, step));
        }
        // The first count of a container that started earlier is no increase.
        (pod, Cow::Owned(rates.within(reading.period.range().steps(step)).collect()))
    });
    pods.collect()
}

/// A counter starts at zero. Its increase during a gap is spread over that gap.
#[expect(clippy::cast_precision_loss, reason = "a period has few seconds")]
fn differences(counter: &Track, step_length: i64) -> Track {
    let mut rates = Vec::new();
    let mut last_step = counter.steps().start - 1;
    let mut last_count = 0.0;
    for (step, count) in counter.points() {
        let increase = if count < last_count { count } else { count - last_count };
        let rate = increase / ((step - last_step) * step_length) as f64;
        // In a longer gap, nothing was measured.
        rates.extend(((last_step + 1).max(step - 1)..=step).map(|step| (step, rate)));
        last_step = step;
        last_count = count;
    }
    rates.into_iter().collect()
}

/// At steps of these seconds. CFS counts only active periods. The divisor is at least one per second, so that a single
/// burst of an idle container does not dominate the ratio.
pub(super) fn throttled_share<'a>(reading: &Reading<'a>, lives: &Lives<'_>, step: i64) -> ByPod<'a> {
    let active = estimated_rates(reading, lives, CFS_PERIODS, step);
    map_pods(&estimated_rates(reading, lives, THROTTLED_CFS_PERIODS, step), |pod, throttled| {
        let active = active.get(pod);
        throttled.points().filter_map(|(step, rate)| Some((step, rate / active?.get(step)?.max(1.0)))).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[rstest::rstest]
    #[case::from_zero(&[(1, 30.0), (2, 40.0)], &[(1, 3.0), (2, 1.0)])]
    #[case::a_reset(&[(1, 30.0), (2, 20.0)], &[(1, 3.0), (2, 2.0)])]
    #[case::a_missed_step(&[(1, 0.0), (3, 40.0)], &[(1, 0.0), (2, 2.0), (3, 2.0)])]
    #[case::an_outage(&[(1, 0.0), (5, 40.0)], &[(1, 0.0), (4, 1.0), (5, 1.0)])]
    fn counts_give_rates(#[case] counts: &[(i64, f64)], #[case] want: &[(i64, f64)]) {
        assert_eq!(differences(&counts.iter().copied().collect(), 10).points().collect::<Vec<_>>(), want);
    }
}
