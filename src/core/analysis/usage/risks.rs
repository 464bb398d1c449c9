//! The risks of a change, from its values and its usage, for recommended and explicit values alike.
//!
//! A container uses 200m, and 1800m each night:
//!
//! | new value | risk |
//! |---|---|
//! | a request of 1000m | none |
//! | a request of 230m | `RecurringPeak` |
//! | a request of 40m | `AboveRequest` and `RecurringPeak` |
//! | a limit of 1000m | `AboveLimit` |

use std::fmt;

use super::history::{UsageHistory, UsageRisk, short_duration};
use super::patterns::{Growth, Patterns};
use super::summary::UsageSummary;
use crate::core::model::pod::current_usage::{is_near_limit, near_new_limit};
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::percentiles::DEFAULT_PERCENTILE;

const MIB: u64 = 1 << 20;

/// How a container uses one resource, in millicores or bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UsageShape {
    /// The p95 of the last week, or the lower percentile that was chosen, without page cache where that is known.
    pub(crate) steady: Option<u64>,
    pub(crate) recurring_peak: Option<u64>,
    pub(crate) growth: Option<Growth>,
}

impl UsageShape {
    /// The choice of a percentile is no risk: neither the usage above a lower one, nor that below a higher one.
    pub(super) fn of(key: ResourceKey, summary: &UsageSummary, patterns: &Patterns) -> Self {
        let level = if key.is_cpu() {
            let p95 = summary.cpu_p95.map(|highest| summary.cpu_last_week.level(highest));
            summary.cpu_chosen.map(|chosen| chosen.last_week.level(chosen.highest)).or(p95)
        } else {
            summary.uncached_steady.or(summary.memory_steady.map(|highest| summary.memory_last_week.level(highest)))
        };
        let accepted_peak = summary.accepted_usage(key).map(|usage| usage.saturating_mul(2));
        Self {
            steady: level.map(|level| level.min(summary.p95_beside_chosen(key).unwrap_or(level))),
            recurring_peak: patterns.recurring_peak.filter(|peak| Some(*peak) > accepted_peak),
            growth: patterns.growth,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RiskKind {
    AboveLimit,
    /// `status` would report the usage as a finding.
    NearLimit,
    AboveRequest,
    RecurringPeak,
    Growth,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Risk {
    pub container: String,
    pub key: ResourceKey,
    pub kind: RiskKind,
    /// A sentence about the container.
    pub description: String,
}

/// Smaller differences in usage are not worth a mention.
pub(crate) const fn is_notably_above(key: ResourceKey, high: u64, low: u64) -> bool {
    high.saturating_sub(low) >= if key.is_cpu() { 20 } else { 32 * MIB }
}

pub(crate) fn display_usage(key: ResourceKey, usage: u64) -> String {
    key.display(if key.is_cpu() { usage } else { usage.next_multiple_of(MIB) })
}

impl UsageHistory {
    /// Those of the limits first.
    pub(crate) fn risks(&self) -> Vec<Risk> {
        let mut risks = Vec::new();
        let mut add =
            |key, kind, description| risks.push(Risk { container: self.container.clone(), key, kind, description });
        if self.risk() == UsageRisk::Memory {
            add(ResourceKey::LimitsMemory, RiskKind::AboveLimit, self.memory_finding().1);
        }
        if self.above_limit > Some(0)
            && let Some((_, description)) = self.cpu_finding(ResourceKey::LimitsCpu, self.above_limit)
        {
            add(ResourceKey::LimitsCpu, RiskKind::AboveLimit, description);
        }

        for key in [ResourceKey::LimitsMemory, ResourceKey::LimitsCpu] {
            if let Some(description) = self.near_limit(key) {
                add(key, RiskKind::NearLimit, description);
            }
        }

        for key in [ResourceKey::RequestsMemory, ResourceKey::RequestsCpu] {
            let UsageShape { steady, recurring_peak, growth } = self.shape(key);
            let show = |usage| display_usage(key, usage);
            let resource = if key.is_cpu() { "CPU" } else { "memory" };
            let harm = if key.is_cpu() { "slowed down" } else { "evicted" };

            if let Some(request) = self.new_value(key) {
                let effect = format!("the new request of {}: on a full node it may be {harm}", key.display(request));
                if let Some(usage) = steady.filter(|usage| *usage > request) {
                    let percentile = self.percentiles.of(key).min(DEFAULT_PERCENTILE);
                    let description =
                        format!("its {resource} usage is {} (p{percentile}), above {effect}", show(usage));
                    add(key, RiskKind::AboveRequest, description);
                }
                if let Some(peak) = recurring_peak
                    && peak > request.saturating_mul(2)
                    && is_notably_above(key, peak, request.max(steady.unwrap_or(0)))
                {
                    let description =
                        format!("it has a recurring {resource} peak of {}, over twice {effect}", show(peak));
                    add(key, RiskKind::RecurringPeak, description);
                }
            }
            if let Some(Growth { from, to, within }) = growth
                && is_notably_above(key, to, from)
            {
                let trend = format!("from {} to {} in {}", show(from), show(to), short_duration(within));
                let description =
                    format!("its {resource} usage grows steadily, {trend}: the values do not cover further growth");
                add(key, RiskKind::Growth, description);
            }
        }
        risks
    }

    /// `None` if the peak is above the limit, which is a risk of its own.
    fn near_limit(&self, key: ResourceKey) -> Option<String> {
        let limit = self.new_value(key)?;
        let peak = if key.is_cpu() { &self.cpu } else { &self.memory }.as_ref()?.value;
        let is_near = peak <= limit && is_near_limit(peak, limit);
        is_near.then(|| format!("it has used {}, {}", display_usage(key, peak), near_new_limit(key, limit)))
    }

    pub(crate) const fn shape(&self, key: ResourceKey) -> UsageShape {
        if key.is_cpu() { self.cpu_shape } else { self.memory_shape }
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let canary = match self.kind {
            RiskKind::AboveLimit | RiskKind::NearLimit => "the canary sees this only if that load recurs during it",
            RiskKind::AboveRequest => "the canary sees this only if its node is full",
            RiskKind::RecurringPeak => "the canary cannot see this outside the peak",
            RiskKind::Growth => "the canary cannot see this",
        };
        write!(f, "container {}: {}; {canary}", self.container, self.description)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::analysis::usage::history::tests::week;
    use crate::core::testing::parse_resources;

    #[rstest]
    #[case("requests.cpu=1000m", None, &[])]
    #[case("requests.cpu=230m", None, &[RiskKind::RecurringPeak])]
    #[case("requests.cpu=40m", None, &[RiskKind::AboveRequest, RiskKind::RecurringPeak])]
    #[case("limits.cpu=1000m", Some(9), &[RiskKind::AboveLimit])]
    #[case("requests.memory=1Gi", None, &[])]
    fn a_nightly_peak(#[case] values: &str, #[case] above_limit: Option<u64>, #[case] expected: &[RiskKind]) {
        let cpu_shape = UsageShape { steady: Some(200), recurring_peak: Some(1800), growth: None };
        let history =
            UsageHistory { cpu_shape, above_limit, above_request: Some(0), wanted: parse_resources(values), ..week() };
        assert_eq!(history.risks().iter().map(|risk| risk.kind).collect::<Vec<_>>(), expected);

        let warnings = history.findings().into_iter().filter(|(is_warning, _)| *is_warning);
        assert_eq!(warnings.count(), expected.len(), "a plan shows each risk once");
    }
}
