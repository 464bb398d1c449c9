//! The shapes of usage that a percentile hides: a recurring peak, steady growth, and one pod that is much busier.

use std::time::Duration;

use super::Period;
use super::levels::{Level, is_busier, percentile};

/// Peaks that are closer than this are one event.
const MIN_PEAK_DISTANCE: Duration = Duration::from_hours(12);

/// Over a shorter time, a daily cycle looks like growth.
const MIN_GROWTH_TIME: Duration = Duration::from_hours(20);

/// Growth is steady if each quarter of the time is this many percent above the one before.
const MIN_GROWTH_PER_QUARTER: u64 = 5;

/// The patterns of one resource, in millicores or bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Patterns {
    /// The highest usage that was reached on two occasions.
    pub recurring_peak: Option<u64>,
    pub growth: Option<Growth>,
    pub hot_pod: Option<HotPod>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Growth {
    pub from: u64,
    pub to: u64,
    pub within: Duration,
}

/// A pod that uses over a quarter more than the typical one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HotPod {
    pub name: String,
    pub usage: u64,
    pub typical: u64,
}

impl Patterns {
    /// `peaks` are those of the busiest pod by interval, and `pods` those of each pod, if they are known.
    pub(super) fn of(
        period: &Period,
        peaks: &[Option<u64>],
        pods: impl Iterator<Item = Vec<u64>>,
        level: Option<Level>,
    ) -> Self {
        let all = peaks.iter().flatten().copied().collect::<Vec<_>>();
        // A leak that each deploy resets shows only within the pods.
        let lasting = pods.filter(|peaks| period.length(peaks.len()) >= MIN_GROWTH_TIME).collect::<Vec<_>>();
        let leaks = lasting.iter().filter_map(|peaks| growth(period, peaks)).collect::<Vec<_>>();
        let leak = leaks.iter().copied().max_by_key(|leak| leak.to).filter(|_| leaks.len() * 2 >= lasting.len());
        let hot_pod = level
            .filter(|level| is_busier(level.value, level.typical))
            .and_then(|level| Some(HotPod { name: level.busier_pod?, usage: level.value, typical: level.typical }));
        Self { recurring_peak: recurring_peak(period, peaks), growth: growth(period, &all).or(leak), hot_pod }
    }
}

fn recurring_peak(period: &Period, peaks: &[Option<u64>]) -> Option<u64> {
    let (highest, _) = peaks.iter().enumerate().max_by_key(|(_, peak)| **peak)?;
    let is_apart = |(index, _): &(usize, _)| period.length(index.abs_diff(highest)) >= MIN_PEAK_DISTANCE;
    peaks.iter().enumerate().filter(is_apart).filter_map(|(_, peak)| *peak).max()
}

fn growth(period: &Period, peaks: &[u64]) -> Option<Growth> {
    let quarter = |index: usize| percentile(peaks[peaks.len() * index / 4..peaks.len() * (index + 1) / 4].to_vec(), 50);
    let quarters = [quarter(0)?, quarter(1)?, quarter(2)?, quarter(3)?];
    let rises = quarters.windows(2).all(|pair| pair[1] * 100 > pair[0] * (100 + MIN_GROWTH_PER_QUARTER));
    // From the middle of the first quarter to the middle of the last.
    let growth = Growth { from: quarters[0], to: quarters[3], within: period.length(peaks.len() * 3 / 4) };
    (rises && period.length(peaks.len()) >= MIN_GROWTH_TIME).then_some(growth)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// Two weeks of hourly peaks, in pods that last for two days.
    fn patterns(usage: fn(u64) -> u64) -> Patterns {
        let (period, peaks) =
            (Period::new(jiff::Timestamp::UNIX_EPOCH, Duration::from_hours(336)), (0..336).map(usage));
        let peaks = peaks.collect::<Vec<_>>();
        Patterns::of(
            &period,
            &peaks.iter().copied().map(Some).collect::<Vec<_>>(),
            peaks.chunks(48).map(Vec::from),
            None,
        )
    }

    #[rstest]
    #[case::nightly(|hour: u64| if hour % 24 == 3 { 900 } else { 100 }, 900)]
    #[case::weekly(|hour: u64| if hour % 168 == 3 { 900 } else { 100 }, 900)]
    #[case::once_across_two_intervals(|hour: u64| if (3..5).contains(&hour) { 900 } else { 100 }, 100)]
    fn a_peak_recurs_only_on_another_occasion(#[case] usage: fn(u64) -> u64, #[case] want: u64) {
        assert_eq!(patterns(usage).recurring_peak, Some(want));
    }

    #[rstest]
    #[case::across_deploys(|hour: u64| 300 + hour, true)]
    #[case::reset_by_each_deploy(|hour: u64| 300 + hour % 48 * 5, true)]
    #[case::a_daily_cycle(|hour: u64| 300 + hour % 24 * 10, false)]
    #[case::a_warm_up(|hour: u64| 300 + (hour % 48).min(6) * 50, false)]
    #[case::one_step(|hour: u64| if hour < 200 { 300 } else { 600 }, false)]
    fn growth_is_steady(#[case] usage: fn(u64) -> u64, #[case] want: bool) {
        assert_eq!(patterns(usage).growth.is_some(), want);
    }
}
