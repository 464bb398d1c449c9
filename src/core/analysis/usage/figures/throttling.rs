//! The figures of CPU throttling.

use super::counters::{estimated_rates, throttled_share};
use super::lives::{Lives, StartPattern, Starts};
use super::timelines;
use super::weeks::{Presence, Units};
use crate::core::analysis::series::metric_names::THROTTLED_CFS_PERIODS;
use crate::core::analysis::usage::period::{STEP, seconds};
use crate::core::analysis::usage::query_kind::UsageQuery;
use crate::core::analysis::usage::reading::Reading;
use crate::core::analysis::usage::{
    DailyThrottling, Figure, HOUR, MILLICORES_PER_CORE, STARTUP, Signal, UsageSummary, WEEK,
};

/// In periods per second: a quarter of the periods, for ten minutes of an hour, of a container that is active in half of
/// them. Less than that is no daily throttling.
const MIN_THROTTLED_RATE: f64 = 0.2;

const PERCENT: f64 = 100.0;

/// In percent. A shorter period counts as a whole.
pub(super) fn in_last_hour(reading: &Reading<'_>) -> Option<u64> {
    reading.highest(UsageQuery::ThrottledShare, reading.last(HOUR.min(reading.period.span)), PERCENT)
}

pub(super) fn measure(reading: &Reading<'_>, presence: &Presence<'_>, starts: &Starts<'_>, summary: &mut UsageSummary) {
    if !reading.wants(Figure::Throttling) {
        return;
    }

    let period = reading.period;
    let whole = 0..period.intervals;
    let interval = seconds(period.interval);
    let shares = throttled_share(reading, starts.lives, interval);
    let level = presence.level(&shares, Units { step: interval, scale: PERCENT, ..Units::CPU }, &whole);
    summary.throttled_percent = level.map(|level| level.value);

    if summary.is_heavily_throttled() {
        let limits = UsageQuery::ThrottledLimit { interval };
        summary.throttled_limit = reading.highest(limits, period.range(), MILLICORES_PER_CORE);
        summary.throttled_percent_now = in_last_hour(reading);
    }
    if summary.is_heavily_throttled() && starts.pattern == StartPattern::Frequent {
        let shares = starts.lives.at_age(&throttled_share(reading, starts.lives, STEP), STARTUP);
        // Its shorter windows may make the steady figure the higher one.
        if let Some(steady) = presence.level(&shares, Units { step: STEP, scale: PERCENT, ..Units::CPU }, &whole) {
            summary.throttled_percent = summary.throttled_percent.min(Some(steady.value));
        }
    }

    if !reading.wants(Figure::ShortRuns) && has_throttled_hour(reading, starts.lives) {
        let hourly = timelines::hourly(reading, starts.lives, Signal::Throttling);
        summary.daily_throttling = DailyThrottling::of(&hourly, period.end);
    }
}

fn has_throttled_hour(reading: &Reading<'_>, lives: &Lives<'_>) -> bool {
    let hours = reading.last(WEEK).steps(seconds(HOUR));
    let hourly = estimated_rates(reading, lives, THROTTLED_CFS_PERIODS, seconds(HOUR));
    hourly.values().any(|rates| rates.values(hours.clone()).any(|rate| rate >= MIN_THROTTLED_RATE))
}
