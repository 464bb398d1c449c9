//! The values of one series at regular steps, and the statistics over them.
//!
//! A step's number is its Unix time divided by the length of a step. Query frontends move a range query to such
//! multiples anyway, and the parts of a split query fit together.

use std::ops::Range;

#[derive(Clone, Debug, Default)]
pub(super) struct Track {
    first_step: i64,
    /// NaN where a step has no value, which takes half the memory of an `Option`.
    values: Vec<f64>,
}

impl Track {
    /// The steps from its first value to its last.
    pub(super) fn steps(&self) -> Range<i64> {
        self.first_step..self.first_step + i64::try_from(self.values.len()).unwrap_or(0)
    }

    pub(super) fn get(&self, step: i64) -> Option<f64> {
        let index = usize::try_from(step - self.first_step).ok()?;
        self.values.get(index).copied().filter(|value| !value.is_nan())
    }

    pub(super) fn has(&self, step: i64) -> bool {
        self.get(step).is_some()
    }

    /// Each step that has a value, oldest first.
    pub(super) fn points(&self) -> impl Iterator<Item = (i64, f64)> + '_ {
        self.within(self.steps())
    }

    pub(super) fn within(&self, steps: Range<i64>) -> impl Iterator<Item = (i64, f64)> + '_ {
        let own = self.steps();
        (steps.start.max(own.start)..steps.end.min(own.end)).filter_map(|step| Some((step, self.get(step)?)))
    }

    pub(super) fn values(&self, steps: Range<i64>) -> impl Iterator<Item = f64> + '_ {
        self.within(steps).map(|(_, value)| value)
    }

    pub(super) fn highest(&self) -> Option<f64> {
        self.values(self.steps()).reduce(f64::max)
    }

    /// Takes the higher value of each step, so that duplicates count once.
    pub(super) fn merge(&mut self, other: &Self) {
        self.combine(other, f64::max);
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.combine(other, |own, other| own + other);
    }

    fn combine(&mut self, other: &Self, both: fn(f64, f64) -> f64) {
        if other.values.is_empty() {
            return;
        }

        self.cover(&other.steps());
        let offset = distance(self.first_step, other.first_step);
        for (own, other) in self.values[offset..].iter_mut().zip(&other.values) {
            if own.is_nan() {
                *own = *other;
            } else if !other.is_nan() {
                *own = both(*own, *other);
            }
        }
    }

    fn cover(&mut self, steps: &Range<i64>) {
        if self.values.is_empty() {
            self.first_step = steps.start;
        }

        let before = distance(steps.start, self.first_step);
        let after = distance(self.steps().end, steps.end);
        self.values.reserve_exact(before + after);
        self.values.resize(self.values.len() + before + after, f64::NAN);
        self.values.rotate_right(before);
        self.first_step = self.first_step.min(steps.start);
    }

    /// A track with longer steps. `longer_step` must not decrease, and `both` combines the values that it puts together.
    pub(super) fn grouped(&self, longer_step: impl Fn(i64) -> i64, both: fn(f64, f64) -> f64) -> Self {
        let mut grouped = Self::default();
        for (step, value) in self.points() {
            grouped.push(longer_step(step), value, both);
        }
        grouped
    }

    /// Ignores a step before the first.
    fn push(&mut self, step: i64, value: f64, both: fn(f64, f64) -> f64) {
        if self.values.is_empty() {
            self.first_step = step;
        }

        let Ok(index) = usize::try_from(step - self.first_step) else { return };
        if let Some(own) = self.values.get_mut(index) {
            *own = if own.is_nan() { value } else { both(*own, value) };
            return;
        }
        if index > self.values.len() {
            self.values.resize(index, f64::NAN);
        }
        self.values.push(value);
    }
}

/// From steps and their values, oldest first. The highest value of a step counts.
impl FromIterator<(i64, f64)> for Track {
    fn from_iter<I: IntoIterator<Item = (i64, f64)>>(points: I) -> Self {
        let mut track = Self::default();
        for (step, value) in points {
            track.push(step, value, f64::max);
        }
        track
    }
}

/// The number of steps from one to a later one, or 0.
fn distance(from: i64, to: i64) -> usize {
    usize::try_from(to - from).unwrap_or(0)
}

/// The first step of this length that is not before `time`.
pub(super) const fn step_at_or_after(time: i64, length: i64) -> i64 {
    (time + length - 1).div_euclid(length)
}

/// The mean of several tracks at each step.
#[derive(Default)]
pub(super) struct Mean {
    sum: Track,
    count: Track,
}

impl Mean {
    pub(super) fn add(&mut self, track: &Track) {
        self.sum.add(track);
        self.count.add(&track.points().map(|(step, _)| (step, 1.0)).collect());
    }

    /// The number of tracks with a value.
    pub(super) const fn count(&self) -> &Track {
        &self.count
    }

    pub(super) fn track(&self) -> Track {
        self.sum.points().filter_map(|(step, sum)| Some((step, sum / self.count.get(step)?))).collect()
    }
}

/// The value below which `percent` of them lie. It interpolates, as `quantile_over_time` does, and reorders the values.
pub(super) fn quantile(values: &mut [f64], percent: usize) -> Option<f64> {
    let position = values.len().checked_sub(1)? * percent;
    let (_, lower, higher) = values.select_nth_unstable_by(position / 100, f64::total_cmp);
    let upper = higher.iter().copied().reduce(f64::min).unwrap_or(*lower);
    let weight = f64::from(u8::try_from(position % 100).ok()?) / 100.0;
    Some(*lower * (1.0 - weight) + upper * weight)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::later_part(&[(13, 5.0)], &[(10, 1.0), (11, 2.0), (13, 5.0)])]
    #[case::earlier_part(&[(7, 5.0)], &[(7, 5.0), (10, 1.0), (11, 2.0)])]
    #[case::duplicate(&[(10, 3.0), (11, 1.0)], &[(10, 3.0), (11, 2.0)])]
    #[case::around_with_a_gap(&[(9, 3.0), (12, 4.0)], &[(9, 3.0), (10, 1.0), (11, 2.0), (12, 4.0)])]
    #[case::nothing(&[], &[(10, 1.0), (11, 2.0)])]
    fn parts_and_duplicates_are_merged(#[case] other: &[(i64, f64)], #[case] want: &[(i64, f64)]) {
        let mut track = Track::from_iter([(10, 1.0), (11, 2.0)]);
        track.merge(&other.iter().copied().collect());
        assert_eq!(track.points().collect::<Vec<_>>(), want);
    }

    #[rstest]
    #[case(vec![], 95, None)]
    #[case(vec![7.0], 95, Some(7.0))]
    #[case(vec![100.0, 0.0], 95, Some(95.0))]
    #[case(vec![9.0, 1.0, 3.0], 50, Some(3.0))]
    #[case(vec![8.0, 0.0, 4.0, 12.0], 25, Some(3.0))]
    fn a_quantile_interpolates(#[case] mut values: Vec<f64>, #[case] percent: usize, #[case] want: Option<f64>) {
        assert_eq!(quantile(&mut values, percent), want);
    }
}
