//! The busiest pod's peak in each interval of the period.

use std::time::Duration;

use super::period::STEP;
use super::{Peak, PeakSeries, Period};

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct IntervalPeaks {
    /// By interval. Empty if there is no data.
    pub values: Vec<Option<u64>>,
    /// The overall peak and its step.
    pub overall: Option<(Peak, i64)>,
    first_step: Option<i64>,
}

impl IntervalPeaks {
    pub(super) fn add(&mut self, period: &Period, step: i64, value: u64, pod: &str) {
        let Some(index) = period.interval_of(step) else { return };
        self.values.resize(period.intervals, None);
        self.values[index] = self.values[index].max(Some(value));
        self.first_step = Some(self.first_step.map_or(step, |first| first.min(step)));
        if self.peak().is_none_or(|peak| value > peak.value) {
            self.overall = Some((Peak { value, pod: pod.into(), at: None }, step));
        }
    }

    pub(super) fn peak(&self) -> Option<&Peak> {
        self.overall.as_ref().map(|(peak, _)| peak)
    }

    /// How much of the period has data. The first interval after a gap may have a single sample, so it does not count.
    pub(super) fn covered(&self, period: &Period) -> Duration {
        let has_data = |index: usize| self.values[index].is_some();
        let full = (0..self.values.len()).filter(|index| has_data(*index) && has_data(index.saturating_sub(1)));
        period.length(full.count() + usize::from(self.starts_with_full_interval(period))).min(period.span)
    }

    /// The first step of an interval begins in the one before. So that is where a history of exactly a day may start.
    fn starts_with_full_interval(&self, period: &Period) -> bool {
        let Some(step) = self.first_step else { return false };
        let Some(index) = period.interval_of(step).filter(|index| *index > 0) else { return false };

        let begins_earlier = (step - 1) * STEP <= period.range_of(&(index..index + 1)).start;
        let has_more_steps = period.interval_of(step + 1) == Some(index);
        begins_earlier && has_more_steps && self.values.get(index + 1).is_some_and(Option::is_some)
    }

    pub(super) fn intervals_with_data(&self) -> usize {
        self.values.iter().flatten().count()
    }

    /// The time from the first interval with data to the last.
    pub(super) fn extent(&self, period: &Period) -> Duration {
        let (first, last) =
            (self.values.iter().position(Option::is_some), self.values.iter().rposition(Option::is_some));
        period.length(last.unwrap_or(0) - first.unwrap_or(0))
    }

    pub(super) fn chart(&self, period: &Period) -> PeakSeries {
        let columns = self.values.chunks(period.intervals_per_column);
        let mut highest = columns.map(|column| column.iter().copied().max().flatten()).collect::<Vec<_>>();
        highest.resize(period.intervals / period.intervals_per_column, None);
        PeakSeries { every: period.length(period.intervals_per_column), until: period.end, highest }
    }
}
