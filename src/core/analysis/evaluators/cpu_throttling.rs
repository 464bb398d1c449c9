//! `cpu-throttling`: the share of a container's active CFS periods in which it was throttled.
//!
//! Based on the kernel counters `nr_periods` and `nr_throttled`, which exist only with a CPU limit. Periods count
//! active time, not wall time, so an idle container has few.

use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::evaluator::{Evaluator, Rules};
use crate::core::analysis::expected::{CpuLimit, ExpectedContainer};
use crate::core::analysis::policy::{AnalysisPolicy, Chosen, ControlChoice};
use crate::core::analysis::sample::{Measured, State};
use crate::core::analysis::selector::Selector;
use crate::core::analysis::window::{MIN_REFRESHES, Readings, Window};

pub const NAME: &str = "cpu-throttling";

const PERIODS: &str = "container_cpu_cfs_periods_total";
const THROTTLED: &str = "container_cpu_cfs_throttled_periods_total";
const USAGE: &str = "container_cpu_usage_seconds_total";

/// Ten seconds of work at 100 ms per period. With fewer, a single burst dominates the ratio.
const MIN_PERIODS: u64 = 100;

/// Millicores. If usage is above this and the period counters do not advance, they are frozen rather than idle.
const IDLE_USAGE: u64 = 5;

struct CpuThrottling {
    rules: Rules,
}

pub fn make(policy: &AnalysisPolicy, chosen: &Chosen) -> Vec<Box<dyn Evaluator>> {
    let threshold = chosen.threshold.unwrap_or(policy.threshold);
    let rules = Rules {
        margin: (policy.control == ControlChoice::Auto).then(|| policy.margin()),
        least: Some(Decimal::ZERO),
        greatest: Some(Decimal::ONE),
        saturates: policy.control == ControlChoice::Auto,
        needs_work: true,
        ..Rules::absolute(threshold, policy)
    };
    vec![Box::new(CpuThrottling { rules })]
}

impl Evaluator for CpuThrottling {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &Selector<'_>) -> Vec<String> {
        selector.range(&[PERIODS, THROTTLED, USAGE])
    }

    fn rules(&self) -> Rules {
        self.rules.clone()
    }

    fn metrics(&self) -> &'static [&'static str] {
        &[PERIODS, THROTTLED]
    }

    fn sample(&self, container: &ExpectedContainer, readings: &Readings<'_>, window: &Window) -> State {
        let limit = match container.cpu_limit {
            CpuLimit::None => return State::NotApplicable,
            CpuLimit::Millicores(limit) => Some(limit),
            CpuLimit::OfThePod => None,
        };
        let periods = match readings.base(PERIODS, container, window, true) {
            Ok(periods) => periods,
            Err(state) => return state,
        };
        let Some(throttled) = readings.metric(THROTTLED, Some(&periods)) else { return State::NoNumerator };
        let usage = readings.metric(USAGE, Some(&periods));
        let usage = usage.and_then(|usage| (usage.trace.thousandths() * 1000).checked_div(usage.trace.span_ms()));
        let (whole, part) = (periods.trace.count(), throttled.trace.count());
        if whole < MIN_PERIODS {
            return match (part, whole, usage) {
                (0, 0, Some(usage)) if usage > IDLE_USAGE => frozen(window),
                (0, ..) => State::Idle,
                _ => State::TooFewPeriods { periods: whole },
            };
        }
        if periods.trace.refreshes < MIN_REFRESHES {
            return frozen(window);
        }
        // The counters are not read atomically and can differ by one period.
        let value = Decimal::ratio(part, whole).unwrap_or_default().min(Decimal::ONE);
        State::Measured(Measured { value, part, whole, usage, limit, samples: periods.trace.samples })
    }
}

/// The state for counters that did not advance for most of the window.
fn frozen(window: &Window) -> State {
    State::Stale { seconds: window.lookback.as_secs() }
}
