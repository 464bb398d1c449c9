//! Quantile estimates from the buckets and the sum of a classic histogram.
//!
//! `histogram_quantile` assumes that observations fill their bucket evenly. If every request goes from 99 to 101 ms,
//! its p95 then jumps from 98 to 243 ms. The sum shows where in their buckets the observations really lie.

/// One bucket with its own count, not the cumulative one.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    lower: f64,
    upper: f64,
    count: f64,
}

#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    /// Ascending. The last one is unbounded.
    buckets: Vec<Bucket>,
    sum: f64,
}

impl Histogram {
    /// Takes `(le, cumulative count)` in any order. Requires the `+Inf` bucket and at least one finite bucket.
    pub(crate) fn new(mut cumulative: Vec<(f64, f64)>, sum: f64) -> Option<Self> {
        cumulative.sort_by(|left, right| left.0.total_cmp(&right.0));
        if cumulative.len() < 2 || cumulative.last()?.0.is_finite() {
            return None;
        }
        let (mut lower, mut previous_total) = (0.0, 0.0_f64);
        let buckets = cumulative.into_iter().map(|(upper, total)| {
            // `increase` extrapolates each bucket separately, so the counts may not be monotonic.
            let bucket = Bucket { lower, upper, count: (total - previous_total).max(0.0) };
            (lower, previous_total) = (upper, previous_total.max(total));
            bucket
        });
        Some(Self { buckets: buckets.collect(), sum })
    }

    pub(crate) fn count(&self) -> f64 {
        self.buckets.iter().map(|bucket| bucket.count).sum()
    }

    /// The value below which this share of the observations lies; `None` if there are none.
    pub(crate) fn quantile(&self, share: f64) -> Option<f64> {
        let mut rank = share.clamp(0.0, 1.0) * self.count();
        let mut non_empty = self.buckets.iter().filter(|bucket| bucket.count > 0.0).peekable();
        let bucket = loop {
            let bucket = non_empty.next()?;
            if rank <= bucket.count || non_empty.peek().is_none() {
                break bucket;
            }
            rank -= bucket.count;
        };
        if bucket.upper.is_infinite() {
            // The mean of the observations beyond the last bound, with all others at the top of their buckets.
            let others = self.finite_sum(|bucket| bucket.upper);
            return Some(((self.sum - others) / bucket.count).max(bucket.lower));
        }
        // Assume a uniform distribution over the widest range that is centered on the mean position and fits in the
        // bucket.
        let middle = self.mean_position();
        let spread = middle.min(1.0 - middle);
        let position = middle + spread * (2.0 * (rank / bucket.count).min(1.0) - 1.0);
        Some(bucket.lower + position * (bucket.upper - bucket.lower))
    }

    /// Where observations lie within their buckets on average, from 0 to 1.
    fn mean_position(&self) -> f64 {
        let (min_sum, max_sum) = (self.finite_sum(|bucket| bucket.lower), self.finite_sum(|bucket| bucket.upper));
        let has_overflow = self.buckets.last().is_some_and(|bucket| bucket.count > 0.0);
        if has_overflow || max_sum <= min_sum {
            0.5
        } else {
            ((self.sum - min_sum) / (max_sum - min_sum)).clamp(0.0, 1.0)
        }
    }

    /// The sum of the observations in finite buckets, assuming that each equals `value` of its bucket.
    fn finite_sum(&self, value: fn(&Bucket) -> f64) -> f64 {
        let finite = self.buckets.iter().filter(|bucket| bucket.upper.is_finite());
        finite.map(|bucket| bucket.count * value(bucket)).sum()
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    const BOUNDS: [f64; 9] = [5.0, 10.0, 25.0, 50.0, 75.0, 100.0, 250.0, 500.0, f64::INFINITY];

    /// A histogram of `(value, count)` observations.
    fn observed(observations: &[(f64, f64)]) -> Histogram {
        let below = |bound: f64| observations.iter().filter(|(value, _)| *value <= bound).map(|(_, count)| count).sum();
        let sum = observations.iter().map(|(value, count)| value * count).sum();
        Histogram::new(BOUNDS.iter().rev().map(|bound| (*bound, below(*bound))).collect(), sum).unwrap()
    }

    #[rstest]
    #[case::below_a_bound(&[(99.0, 1000.0)], 98.0, 100.0)]
    #[case::above_a_bound(&[(101.0, 1000.0)], 100.0, 103.0)]
    #[case::slow_tail(&[(2.0, 900.0), (90.0, 100.0)], 75.0, 100.0)]
    #[case::tail_above_a_bound(&[(2.0, 900.0), (101.0, 100.0)], 100.0, 120.0)]
    #[case::outliers(&[(2.0, 990.0), (400.0, 10.0)], 2.0, 5.0)]
    #[case::beyond_the_last_bound(&[(2000.0, 100.0)], 1999.0, 2001.0)]
    fn the_p95_is_close_to_the_observations(#[case] observations: &[(f64, f64)], #[case] min: f64, #[case] max: f64) {
        let p95 = observed(observations).quantile(0.95).unwrap();
        assert!((min..=max).contains(&p95), "{p95}");
    }

    #[test]
    fn an_empty_or_incomplete_histogram_has_no_quantile() {
        assert_eq!(observed(&[]).quantile(0.95), None);
        assert!(Histogram::new(vec![(5.0, 10.0), (10.0, 20.0)], 100.0).is_none());
        assert!(Histogram::new(vec![(f64::INFINITY, 20.0)], 100.0).is_none());
    }
}
