//! The rates of the counters of throttling and pressure.
//!
//! A counter's value at each step costs the server one sample, where its rate costs all. The differences of these values
//! lack the end of a container's run, and span a step only to within a scrape interval. So they serve for containers
//! that run for many steps: for the ratio of two counters, and to show that there is no pressure. Otherwise the server's
//! rates are fetched.

use std::borrow::Cow;

use super::lives::Lives;
use crate::core::analysis::series::metric_names::{CFS_PERIODS, THROTTLED_CFS_PERIODS};
use crate::core::analysis::usage::query_kind::PodSeries;
use crate::core::analysis::usage::reading::{ByPod, Reading, map_pods};
use crate::core::analysis::usage::track::Track;

const MIN_STEPS_PER_RUN: i64 = 8;

/// The CFS periods that a share needs. One in each second of a step is enough too.
const ENOUGH_PERIODS: i64 = 1000;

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

/// At steps of these seconds.
pub(super) fn throttled_share<'a>(reading: &Reading<'a>, lives: &Lives<'_>, step: i64) -> ByPod<'a> {
    let active = estimated_rates(reading, lives, CFS_PERIODS, step);
    map_pods(&estimated_rates(reading, lives, THROTTLED_CFS_PERIODS, step), |pod, throttled| {
        active.get(pod).map_or_default(|active| shares(throttled, active, step))
    })
}

/// CFS counts only active periods, and a step of a quiet container has too few for a share. The steps before it, for up
/// to a day, then supply the rest. So a single burst of an idle container gives no high share, and a habit does.
#[expect(clippy::cast_precision_loss, reason = "a step has few seconds")]
fn shares(throttled: &Track, active: &Track, step_length: i64) -> Track {
    // As a sum of rates.
    let enough = ENOUGH_PERIODS.min(step_length) as f64 / step_length as f64;
    let steps_per_day = (86_400 / step_length).max(1);

    let shares = throttled.points().filter_map(|(step, rate)| {
        let periods = active.get(step)?;
        if periods >= enough || rate <= 0.0 {
            return Some((step, rate / periods.max(enough)));
        }

        let mut all_throttled = 0.0;
        let mut all_periods = 0.0;
        for earlier in (step - steps_per_day + 1..=step).rev() {
            all_throttled += throttled.get(earlier).unwrap_or(0.0);
            all_periods += active.get(earlier).unwrap_or(0.0);
            if all_periods >= enough {
                break;
            }
        }
        let own_share = rate / periods.max(rate);
        Some((step, own_share.min(all_throttled / all_periods.max(enough))))
    });
    shares.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case has the throttled and the active periods of an hour, by the hour of the day.
    #[rstest::rstest]
    #[case::a_quiet_container(|_| (120, 240), 50)]
    #[case::a_busy_container(|_| (3600, 36_000), 10)]
    #[case::a_single_burst(|hour| if hour == 23 { (50, 50) } else { (0, 0) }, 5)]
    #[case::a_burst_long_ago(|hour| if hour == 20 { (900, 900) } else { (0, 10) }, 0)]
    fn a_share_is_taken_over_enough_periods(#[case] counts: fn(i64) -> (u32, u32), #[case] percent: u32) {
        let throttled = (0..24).map(|hour| (hour, f64::from(counts(hour).0) / 3600.0)).collect();
        let active = (0..24).map(|hour| (hour, f64::from(counts(hour).1) / 3600.0)).collect();
        let last = shares(&throttled, &active, 3600).get(23).unwrap();
        assert!((last * 100.0 - f64::from(percent)).abs() < 0.01, "{last}");
    }

    #[rstest::rstest]
    #[case::from_zero(&[(1, 30.0), (2, 40.0)], &[(1, 3.0), (2, 1.0)])]
    #[case::a_reset(&[(1, 30.0), (2, 20.0)], &[(1, 3.0), (2, 2.0)])]
    #[case::a_missed_step(&[(1, 0.0), (3, 40.0)], &[(1, 0.0), (2, 2.0), (3, 2.0)])]
    #[case::an_outage(&[(1, 0.0), (5, 40.0)], &[(1, 0.0), (4, 1.0), (5, 1.0)])]
    fn counts_give_rates(#[case] counts: &[(i64, f64)], #[case] want: &[(i64, f64)]) {
        assert_eq!(differences(&counts.iter().copied().collect(), 10).points().collect::<Vec<_>>(), want);
    }
}
