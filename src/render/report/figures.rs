//! Formats a report's amounts (cores, GiB, percent, money and evaluator values) and their labels. CPU is exact to the
//! millicore; memory is rounded.

use crate::core::analysis::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, http_requests, memory_headroom, memory_pressure, restarts,
};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::unit::Unit;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::status::report::{Prices, RequestsChange};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// `2.75 cores`.
pub(crate) fn cores(millicores: u64) -> String {
    let number = trim_decimal_zeros(&format!("{}.{:03}", millicores / 1000, millicores % 1000));
    format!("{number} {}", if millicores == 1000 { "core" } else { "cores" })
}

/// `1.5 GiB`, `192 MiB`.
pub(crate) fn memory(bytes: u64) -> String {
    let (unit, name) = if bytes >= GIB { (GIB, "GiB") } else { (MIB, "MiB") };
    let hundredths = (u128::from(bytes) * 100 + u128::from(unit / 2)) / u128::from(unit);
    format!("{} {name}", trim_decimal_zeros(&format!("{}.{:02}", hundredths / 100, hundredths % 100)))
}

fn trim_decimal_zeros(number: &str) -> String {
    number.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// The total requests of one resource before and after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Figure {
    pub name: &'static str,
    pub before: String,
    pub after: String,
    /// `4.4 cores freed`, `192 MiB added`, `unchanged`.
    pub difference: String,
    /// The relative change, such as `−69 %`; empty where nothing changed.
    pub percent_change: String,
    /// The change in millicores or bytes, used as the sort key.
    pub sort_key: i64,
}

impl Figure {
    pub(crate) fn cpu(change: &RequestsChange) -> Self {
        let raw = |amount: Option<Millicores>| amount.map(Millicores::get);
        Self::new("CPU", [raw(change.before.cpu), raw(change.after.cpu)], change.cpu(), cores)
    }

    pub(crate) fn memory(change: &RequestsChange) -> Self {
        let raw = |amount: Option<Bytes>| amount.map(Bytes::get);
        Self::new("Memory", [raw(change.before.memory), raw(change.after.memory)], change.memory(), memory)
    }

    fn new(name: &'static str, totals: [Option<u64>; 2], delta: Option<i64>, show: fn(u64) -> String) -> Self {
        let [before, after] = totals;
        let display = |amount: Option<u64>| amount.map_or_else(|| "none requested".to_owned(), show);
        let difference = match delta {
            None => "no requests".to_owned(),
            Some(0) => "unchanged".to_owned(),
            Some(delta) => {
                format!("{} {}", show(delta.unsigned_abs()), if delta < 0 { "freed" } else { "added" })
            }
        };
        let percent_change = match (before, delta) {
            (Some(before), Some(delta)) if before > 0 && delta != 0 => percent_change(delta, before),
            _ => String::new(),
        };
        Self {
            name,
            before: display(before),
            after: display(after),
            difference,
            percent_change,
            sort_key: delta.unwrap_or(0),
        }
    }

    pub(crate) const fn is_changed(&self) -> bool {
        self.sort_key != 0
    }
}

fn percent_change(delta: i64, before: u64) -> String {
    let (delta, before, sign) =
        (u128::from(delta.unsigned_abs()), u128::from(before), if delta < 0 { '−' } else { '+' });
    match (delta * 100 + before / 2) / before {
        0 => format!("{sign}<1 %"),
        percent => format!("{sign}{percent} %"),
    }
}

/// The change in monthly cost, such as `41.25 EUR less`; `None` without prices, or if no priced resource is requested.
pub(crate) fn cost_change(prices: Option<&Prices>, change: &RequestsChange) -> Option<String> {
    let prices = prices?;
    let saved = prices.saved(change)?;
    let amount = if saved < Decimal::ZERO { Decimal::ZERO.minus(saved) } else { saved };
    Some(match saved.cmp(&Decimal::ZERO) {
        std::cmp::Ordering::Equal => "the same".to_owned(),
        std::cmp::Ordering::Greater => format!("{amount:.2}{} less", prices.unit()),
        std::cmp::Ordering::Less => format!("{amount:.2}{} more", prices.unit()),
    })
}

/// A display name such as `CPU request`.
pub(crate) const fn key_label(key: ResourceKey) -> &'static str {
    match key {
        ResourceKey::RequestsCpu => "CPU request",
        ResourceKey::RequestsMemory => "memory request",
        ResourceKey::LimitsCpu => "CPU limit",
        ResourceKey::LimitsMemory => "memory limit",
    }
}

/// An evaluator's title and description.
pub(crate) fn evaluator_description(evaluator: &str) -> Option<(&'static str, &'static str)> {
    Some(match evaluator {
        cpu_throttling::NAME => ("CPU throttling", "The share of time in which the CPU limit throttled the pods."),
        cpu_pressure::NAME => ("CPU pressure", "The share of time in which tasks in the pods waited for CPU."),
        cpu_starvation::NAME => ("CPU starvation", "The share of their usual CPU that the pods did not get."),
        memory_pressure::NAME => ("Memory pressure", "The share of time in which the pods stalled on memory."),
        memory_headroom::NAME => ("Memory in use", "Peak memory usage as a share of the limit."),
        http_requests::LATENCY => ("Latency", "The time within which the pods answered 95 % of their requests."),
        http_requests::ERRORS => ("Errors", "The share of requests that failed with a server error."),
        restarts::NAME => ("Restarts", "The number of container restarts that the resize did not cause."),
        _ => return None,
    })
}

pub(crate) fn format_value(evaluator: &str, value: Decimal) -> String {
    Unit::of(evaluator).format(value).replace('%', " %")
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(2750, "2.75 cores")]
    #[case(1000, "1 core")]
    #[case(10_000, "10 cores")]
    #[case(5, "0.005 cores")]
    #[case(0, "0 cores")]
    fn cpu_in_cores(#[case] millicores: u64, #[case] expected: &str) {
        assert_eq!(cores(millicores), expected);
    }

    #[rstest]
    #[case(192 << 20, "192 MiB")]
    #[case(1536 << 20, "1.5 GiB")]
    #[case(100 << 30, "100 GiB")]
    #[case(0, "0 MiB")]
    fn memory_in_mib_or_gib(#[case] bytes: u64, #[case] expected: &str) {
        assert_eq!(memory(bytes), expected);
    }

    #[test]
    fn a_percent_change_is_never_rounded_to_zero() {
        assert_eq!(percent_change(-1, 1000), "−<1 %");
        assert_eq!(percent_change(250, 1000), "+25 %");
    }
}
