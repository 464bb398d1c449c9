//! The unit of an evaluator's values, for display.

use crate::core::analysis::evaluators::http_requests;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::sample::SampleState;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    Number,
    Milliseconds,
    /// A small ratio, shown in percent.
    Percent,
}

impl Unit {
    pub fn of(evaluator: &str) -> Self {
        match evaluator {
            http_requests::LATENCY => Self::Milliseconds,
            http_requests::ERRORS => Self::Percent,
            _ => Self::Number,
        }
    }

    /// `0.25`, `120ms` or `1.5%`.
    pub fn format(self, value: Decimal) -> String {
        match self {
            Self::Number => format!("{value:.2}"),
            Self::Milliseconds if value < Decimal::from_integer(10) && value != Decimal::ZERO => {
                format!("{value:.1}ms")
            }
            Self::Milliseconds => format!("{value:.0}ms"),
            Self::Percent => format!("{:.1}%", value.times(Decimal::from_integer(100))),
        }
    }

    /// The value, or the reason why there is none.
    pub(crate) fn format_state(self, state: &SampleState) -> String {
        state.measured().map_or_else(|| state.to_string(), |measured| self.format(measured.value))
    }
}
