//! Peak usage per time bucket, for charts.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::analysis::series::{Point, round_to_u64};
use crate::core::model::policy::duration_text;

/// One bucket per chart column, whatever the length of the period.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeakSeries {
    /// The bucket length.
    #[serde(with = "duration_text")]
    pub every: Duration,
    /// The end of the last bucket.
    pub until: Timestamp,
    /// Millicores or bytes; `None` where there is no data.
    pub highest: Vec<Option<u64>>,
}

impl PeakSeries {
    /// Each point is stamped with the end of its bucket.
    pub(super) fn new(until: Timestamp, every: Duration, span: Duration, points: &[Point], scale: f64) -> Self {
        let count = usize::try_from(span.as_secs() / every.as_secs().max(1)).unwrap_or(0);
        let mut highest = vec![None; count];
        for point in points.iter().filter(|point| point.value.is_finite()) {
            let before_end = until.duration_since(point.at).as_secs_f64() / every.as_secs_f64();
            let index = usize::try_from(round_to_u64(before_end)).ok().and_then(|back| count.checked_sub(back + 1));
            if let Some(index) = index {
                highest[index] = Some(round_to_u64(point.value * scale));
            }
        }
        Self { every, until, highest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_fill_their_buckets_and_gaps_stay_empty() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let points =
            [(600, 0.1), (1200, 0.25), (2400, f64::NAN)].map(|(second, value)| Point { at: at(second), value });
        let line = PeakSeries::new(at(2400), Duration::from_mins(10), Duration::from_mins(40), &points, 1000.0);
        assert_eq!(line.highest, [Some(100), Some(250), None, None]);
    }
}
