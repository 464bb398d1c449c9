//! The CPU usage between the raw samples of one counter.
//!
//! The kubelet refreshes a counter every 10 to 20 seconds. If the scraper stamps each sample with its own time, two
//! samples that are 30 seconds apart can hold 50 seconds of usage, and a steady 850m appears as 1400m. Such a series has
//! evenly spaced timestamps and uneven increases. Its rates are taken over at least two minutes.

use crate::core::analysis::series::Sample;

/// Samples that are further apart have a gap between them.
const GAP_MILLIS: i64 = super::period::STEP * 1000;

/// The greatest age of a counter's value when it is scraped.
const REFRESH_MILLIS: i64 = 20_000;

/// Over this time, the age of the values changes a rate by at most a sixth.
const SMOOTHING_MILLIS: i64 = 120_000;

/// The intervals of a scraper differ by less.
const SCRAPE_JITTER_MILLIS: i64 = 1000;

/// Two increases are uneven if they differ by more than this share.
const UNEVEN_SHARE: f64 = 0.05;

/// The usage between two samples. Times are in milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Rate {
    pub from: i64,
    pub to: i64,
    pub cores: f64,
    /// When the container started, or a gap ended.
    pub started: i64,
}

/// What the rates are used for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    /// A level can raise a request, so it must not be too high.
    Level,
    /// A peak stops a decrease, so it must not be too low. A rate that no age of the values can explain is kept.
    Peak,
}

pub(super) fn rates(samples: &[Sample], purpose: Use) -> Vec<Rate> {
    let raw = between_neighbors(samples);
    if !has_stale_values(&raw) {
        return raw;
    }

    let mut smoothed = Vec::with_capacity(raw.len());
    for run in raw.chunk_by(|one, next| one.started == next.started) {
        let means = (0..run.len()).map(|index| mean(window_until(run, index))).collect::<Vec<_>>();
        for (index, rate) in run.iter().enumerate() {
            let is_kept = purpose == Use::Peak && is_burst(run, &means, index);
            let cores = if is_kept { rate.cores } else { means[index] };
            smoothed.push(Rate { cores, ..*rate });
        }
    }
    smoothed
}

fn between_neighbors(samples: &[Sample]) -> Vec<Rate> {
    let mut started = samples.first().map_or(0, |sample| sample.millis);
    let rates = samples.windows(2).filter_map(move |pair| {
        let [before, last] = [pair[0], pair[1]];
        let elapsed = last.millis - before.millis;
        let follows_gap = !(1..GAP_MILLIS).contains(&elapsed);
        let was_reset = last.value < before.value;
        if follows_gap || was_reset {
            started = last.millis;
        }

        let increase = if was_reset { last.value } else { last.value - before.value };
        let cores = increase * 1e3 / float(elapsed);
        (!follows_gap && cores >= 0.0).then_some(Rate { from: before.millis, to: last.millis, cores, started })
    });
    rates.collect()
}

/// Whether most neighbors have the same length and different rates. Those without any usage show nothing.
fn has_stale_values(rates: &[Rate]) -> bool {
    let mut busy = 0;
    let mut suspect = 0;
    for pair in rates.windows(2) {
        let highest = pair[0].cores.max(pair[1].cores);
        let is_evenly_spaced = (pair[0].millis() - pair[1].millis()).abs() <= SCRAPE_JITTER_MILLIS;
        let is_uneven = (pair[0].cores - pair[1].cores).abs() > highest * UNEVEN_SHARE;
        busy += usize::from(highest > 0.0);
        suspect += usize::from(is_evenly_spaced && is_uneven);
    }
    suspect * 2 > busy
}

/// The rates of two minutes that end with the one at `index`, or else the first two minutes of the run.
fn window_until(run: &[Rate], index: usize) -> &[Rate] {
    let earliest_start = run[index].to - SMOOTHING_MILLIS + SCRAPE_JITTER_MILLIS;
    if let Some(first) = run[..=index].iter().rposition(|rate| rate.from <= earliest_start) {
        return &run[first..=index];
    }

    let earliest_end = run[0].from + SMOOTHING_MILLIS - SCRAPE_JITTER_MILLIS;
    let last = run.iter().position(|rate| rate.to >= earliest_end).unwrap_or(run.len() - 1);
    &run[..=last]
}

fn mean(rates: &[Rate]) -> f64 {
    let usage = rates.iter().map(|rate| rate.cores * float(rate.millis())).sum::<f64>();
    usage / float(rates.iter().map(Rate::millis).sum())
}

/// Whether the rate at `index` is higher than the usage before it could make it appear. That usage ends two minutes
/// earlier, so that it does not include the beginning of the same burst.
fn is_burst(run: &[Rate], means: &[f64], index: usize) -> bool {
    let rate = run[index];
    let earlier = run[..index].iter().rposition(|before| before.to <= rate.to - SMOOTHING_MILLIS);
    let reference =
        earlier.or_else(|| (index + 1..run.len()).find(|after| run[*after].to >= rate.to + 2 * SMOOTHING_MILLIS));
    let Some(reference) = reference else { return true };

    let highest_reference = means[reference] * float(SMOOTHING_MILLIS) / float(SMOOTHING_MILLIS - REFRESH_MILLIS);
    let lowest_rate = rate.cores * float(rate.millis()) / float(rate.millis() + REFRESH_MILLIS);
    lowest_rate > highest_reference
}

impl Rate {
    const fn millis(&self) -> i64 {
        self.to - self.from
    }
}

#[expect(clippy::cast_precision_loss, reason = "a period has few milliseconds")]
const fn float(millis: i64) -> f64 {
    millis as f64
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// An hour of a counter that is refreshed every 10 to 20 seconds. `cores` gets the second.
    fn scraped(interval: i64, has_kubelet_time: bool, cores: fn(i64) -> f64) -> Vec<Sample> {
        let refreshes = (0..400).scan(0, |second, count: i64| {
            *second += 10 + count * count * 7 % 11;
            Some(*second)
        });
        let refreshes = refreshes.collect::<Vec<_>>();
        let samples = (1..3600 / interval).map(|scrape| {
            let read = refreshes.iter().copied().rfind(|second| *second <= scrape * interval).unwrap_or(0);
            let stamp = if has_kubelet_time { read } else { scrape * interval };
            Sample { millis: stamp * 1000, value: (0..read).map(cores).sum() }
        });
        samples.collect()
    }

    fn highest(samples: &[Sample], purpose: Use) -> f64 {
        rates(samples, purpose).iter().map(|rate| rate.cores).fold(0.0, f64::max)
    }

    #[rstest]
    fn a_steady_load_is_at_most_a_sixth_too_high(
        #[values(15, 20, 30, 60)] interval: i64,
        #[values(Use::Level, Use::Peak)] purpose: Use,
    ) {
        let highest = highest(&scraped(interval, false, |_| 1.0), purpose);
        assert!((1.0..1.17).contains(&highest), "{highest}");
    }

    #[rstest]
    fn a_burst_of_a_minute_keeps_its_height(#[values(true, false)] has_kubelet_time: bool) {
        let samples = scraped(30, has_kubelet_time, |second| if (1800..1860).contains(&second) { 5.0 } else { 1.0 });
        assert!(highest(&samples, Use::Peak) >= 4.5, "{}", highest(&samples, Use::Peak));
    }

    #[test]
    fn the_timestamps_of_the_kubelet_give_exact_rates() {
        assert!((highest(&scraped(30, true, |_| 1.0), Use::Level) - 1.0).abs() < 1e-9);
    }
}
