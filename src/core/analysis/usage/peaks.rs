//! The busiest pod's peak in each interval of the period.

use std::time::Duration;

use super::{Batch, Peak, PeakSeries, Period};
use crate::core::analysis::series::{Point, round_to_u64};

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct IntervalPeaks {
    /// By interval. Empty if there is no data.
    pub values: Vec<Option<u64>>,
    /// The overall peak and its interval.
    pub overall: Option<(Peak, usize)>,
}

impl IntervalPeaks {
    pub(super) fn add(&mut self, period: &Period, index: usize, value: u64, pod: &str) {
        self.values.resize(period.intervals, None);
        self.values[index] = self.values[index].max(Some(value));
        if self.peak().is_none_or(|peak| value > peak.value) {
            self.overall = Some((Peak { value, pod: pod.into(), at: None }, index));
        }
    }

    pub(super) fn peak(&self) -> Option<&Peak> {
        self.overall.as_ref().map(|(peak, _)| peak)
    }

    /// How much of the period has data. The first interval after a gap may have a single sample, so it does not count.
    pub(super) fn covered(&self, period: &Period) -> Duration {
        let has_data = |index: usize| self.values[index].is_some();
        let full = (0..self.values.len()).filter(|index| has_data(*index) && has_data(index.saturating_sub(1)));
        period.length(full.count()).min(period.span)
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

/// The interval and the bytes of each point of a memory query.
pub(super) fn memory_points<'a>(
    period: &'a Period,
    batch: &'a Batch,
    points: &'a [Point],
) -> impl Iterator<Item = (usize, u64)> {
    // A running container always uses memory, so zero means that the exporter is broken.
    points.iter().filter(|point| point.value.is_finite() && point.value > 0.0).filter_map(|point| {
        let index = if batch.is_aligned() {
            period.index_of(point.at.checked_sub(period.alignment()).ok()?)?
        } else {
            batch.intervals.start
        };
        Some((index, round_to_u64(point.value)))
    })
}
