//! `cpu-pressure`: the share of the time in which some task of the container waited for CPU (PSI "some").
//!
//! Works without a CPU limit and detects contention caused by a low request. A noisy neighbor raises it too, so it is
//! compared with the control group. There are no series if the kernel or kubelet lacks PSI, or the metric is dropped.

use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::evaluator::{Evaluator, Rules};
use crate::core::analysis::expected::ExpectedContainer;
use crate::core::analysis::policy::{AnalysisPolicy, Chosen, ControlChoice};
use crate::core::analysis::sample::{Measured, State};
use crate::core::analysis::selector::Selector;
use crate::core::analysis::window::{Readings, Window};

pub const NAME: &str = "cpu-pressure";

const WAITING: &str = "container_pressure_cpu_waiting_seconds_total";

struct CpuPressure {
    rules: Rules,
}

pub fn make(policy: &AnalysisPolicy, chosen: &Chosen) -> Vec<Box<dyn Evaluator>> {
    let rules = Rules {
        margin: (policy.control == ControlChoice::Auto).then(|| policy.margin()),
        least: Some(Decimal::ZERO),
        greatest: Some(Decimal::ONE),
        ..Rules::absolute(chosen.threshold.unwrap_or(Decimal::percent(25)), policy)
    };
    vec![Box::new(CpuPressure { rules })]
}

impl Evaluator for CpuPressure {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &Selector<'_>) -> Vec<String> {
        selector.range(&[WAITING])
    }

    fn rules(&self) -> Rules {
        self.rules.clone()
    }

    fn metrics(&self) -> &'static [&'static str] {
        &[WAITING]
    }

    fn sample(&self, container: &ExpectedContainer, readings: &Readings<'_>, window: &Window) -> State {
        let waiting = match readings.base(WAITING, container, window, true) {
            Ok(waiting) => waiting,
            Err(state) => return state,
        };
        let (part, whole) = (waiting.trace.thousandths(), waiting.trace.span_ms());
        let Some(value) = Decimal::ratio(part, whole) else {
            return State::TooFewSamples { samples: waiting.trace.samples };
        };
        let value = value.min(Decimal::ONE);
        State::Measured(Measured { part, whole, ..Measured::plain(value, waiting.trace.samples) })
    }
}
