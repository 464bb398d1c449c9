//! The unit of an evaluator's values, for display.

use crate::core::analysis::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, http_requests, memory_headroom, memory_pressure, restarts,
};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::sample::SampleState;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// Of a custom query.
    Number,
    Count,
    Milliseconds,
    /// A ratio, shown in whole percent unless it is small.
    Share,
    /// A small ratio, shown in percent.
    Percent,
}

impl Unit {
    pub fn of(evaluator: &str) -> Self {
        match evaluator {
            http_requests::LATENCY => Self::Milliseconds,
            http_requests::ERRORS => Self::Percent,
            cpu_throttling::NAME
            | cpu_pressure::NAME
            | cpu_starvation::NAME
            | memory_headroom::NAME
            | memory_pressure::NAME => Self::Share,
            restarts::NAME => Self::Count,
            _ => Self::Number,
        }
    }

    /// `0.25`, `120ms` or `1.5%`.
    pub fn format(self, value: Decimal) -> String {
        match self {
            // An error ratio of 0.004 must not look like its threshold of 0.001.
            Self::Number if value > Decimal::ZERO && value < Decimal::percent(2) => {
                let precise = format!("{value:.4}");
                precise.strip_suffix("00").or_else(|| precise.strip_suffix('0')).unwrap_or(&precise).to_owned()
            }
            Self::Number => format!("{value:.2}"),
            Self::Milliseconds if value < Decimal::from_integer(10) && value != Decimal::ZERO => {
                format!("{value:.1}ms")
            }
            Self::Milliseconds => format!("{value:.0}ms"),
            Self::Count => format!("{value:.1}").trim_end_matches(".0").to_owned(),
            Self::Share if value >= Decimal::percent(10) => format!("{:.0}%", value.times(Decimal::from_integer(100))),
            Self::Share => Self::Percent.format(value).replace(".0%", "%"),
            Self::Percent => format!("{:.1}%", value.times(Decimal::from_integer(100))),
        }
    }

    /// The value, or the reason why there is none.
    pub(crate) fn format_state(self, state: &SampleState) -> String {
        state.measured().map_or_else(|| state.to_string(), |measured| self.format(measured.value))
    }
}
