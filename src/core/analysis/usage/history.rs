//! A container's usage history, and the risks it shows for the new values.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::risks::UsageShape;
use crate::core::model::recommendation::duration_text;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::model::team_settings::percentiles::Percentiles;

/// Gaps up to this share of the period are normal for scraping.
const GAP_TOLERANCE: f64 = 0.02;

/// With data for less than this share of the period, usage counts as unknown.
const MIN_COVERAGE: f64 = 0.75;

/// The data of a usage chart: the peak of each column.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeakSeries {
    /// The length of a column.
    #[serde(with = "duration_text")]
    pub every: Duration,
    /// The end of the last column.
    pub until: Timestamp,
    /// Millicores or bytes; `None` where there is no data.
    pub highest: Vec<Option<u64>>,
}

/// Peak usage and the pod that reached it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Peak {
    /// Millicores, or bytes.
    pub value: u64,
    pub pod: Box<str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
}

/// The risk that the history shows for the change, lowest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum UsageRisk {
    None,
    /// The container would have been throttled.
    Cpu,
    /// There is not enough data.
    Unknown,
    /// The container would have been OOM-killed.
    Memory,
}

/// A container's usage history. Unmeasured values are `None`, never zero.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageHistory {
    pub container: String,
    /// The length of the period.
    #[serde(with = "duration_text")]
    pub span: Duration,
    /// How much of `span` has data.
    #[serde(with = "duration_text")]
    pub covered: Duration,
    /// Why data may be missing, such as a server's warning about a partial result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
    /// A doubt about the data that does not rule out its use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Number of CPU usage samples. Each is the usage of the busiest pod at that time.
    pub samples: Option<u64>,
    /// Number of those samples above the new CPU request.
    pub above_request: Option<u64>,
    /// Number of those samples above the new CPU limit.
    pub above_limit: Option<u64>,
    /// These five are not read for a run.
    #[serde(skip)]
    pub percentiles: Percentiles,
    #[serde(skip)]
    pub cpu_p95: Option<u64>,
    #[serde(skip)]
    pub memory_p95: Option<u64>,
    #[serde(skip)]
    pub cpu_shape: UsageShape,
    #[serde(skip)]
    pub memory_shape: UsageShape,
    pub cpu: Option<Peak>,
    /// The CPU chart.
    pub cpu_line: PeakSeries,
    pub memory: Option<Peak>,
    /// The memory chart.
    pub memory_line: PeakSeries,
    pub restarts: Option<u64>,
    /// Number of pods that were OOM-killed.
    pub oom_kills: Option<u64>,
    /// The new values.
    pub wanted: Resources,
}

impl UsageHistory {
    pub fn risk(&self) -> UsageRisk {
        let limit = self.new_value(ResourceKey::LimitsMemory);
        match (&self.memory, limit) {
            (Some(peak), Some(limit)) if peak.value > limit => UsageRisk::Memory,
            _ if self.incomplete.is_some() || self.has_low_coverage() => UsageRisk::Unknown,
            (None, Some(_)) => UsageRisk::Unknown,
            _ if self.above_limit.is_some_and(|above| above > 0) => UsageRisk::Cpu,
            _ => UsageRisk::None,
        }
    }

    /// Whether this longer history has data for the `required` period, and nothing else against the values.
    pub(crate) fn suffices_for(&self, required: Duration) -> bool {
        required < self.span && Self { span: required, ..self.clone() }.risk() < UsageRisk::Unknown
    }

    fn has_low_coverage(&self) -> bool {
        self.covered < self.span.mul_f64(MIN_COVERAGE)
    }

    /// The new value. A limit of 0 means no limit.
    pub(crate) fn new_value(&self, key: ResourceKey) -> Option<u64> {
        self.wanted.get(key).filter(|value| *value > 0 || !key.is_limit())
    }

    /// Findings for the user, worst first. `true` marks a warning.
    pub fn findings(&self) -> Vec<(bool, String)> {
        let risks = self.risks().into_iter().map(|risk| (true, risk.description)).collect();
        let others = self.other_findings();
        let mut findings = if self.risk() == UsageRisk::Unknown { [others, risks] } else { [risks, others] }.concat();
        findings.sort_by_key(|(is_warning, _)| !is_warning);
        findings
    }

    /// The findings that are no [risks](Self::risks) of the values: doubts about the data, and what it has shown.
    pub(crate) fn other_findings(&self) -> Vec<(bool, String)> {
        let span = short_duration(self.span);
        let mut data_warnings = self.incomplete.iter().map(|reason| (true, reason.clone())).collect::<Vec<_>>();
        if self.covered.is_zero() && self.memory.is_none() {
            data_warnings.push((true, format!("no data for the last {span}: usage is unknown")));
            return data_warnings;
        }
        if self.has_low_coverage() {
            let covered = if self.covered.is_zero() {
                "almost none".to_owned()
            } else {
                format!("only {}", short_duration(self.covered))
            };
            data_warnings.push((true, format!("the data covers {covered} of the last {span}")));
        }
        let mut out = data_warnings;
        if self.risk() != UsageRisk::Memory {
            out.push(self.memory_finding());
        }
        if self.above_limit <= Some(0) {
            out.extend(self.cpu_finding(ResourceKey::LimitsCpu, self.above_limit));
        }
        out.extend(self.cpu_finding(ResourceKey::RequestsCpu, self.above_request));
        out.push(self.restarts_finding());
        out.extend(self.warning.clone().map(|warning| (true, warning)));
        let missing = self.span.saturating_sub(self.covered);
        if !is_fully_covered(self.covered, self.span) && !self.has_low_coverage() {
            out.push((true, format!("no data for {} of {span}", short_duration(missing))));
        }
        out
    }

    fn restarts_finding(&self) -> (bool, String) {
        let describe = |count: Option<u64>, one: &str, many: &str| match count {
            None => format!("{many} were not measured"),
            Some(0) => format!("no {many}"),
            Some(1) => format!("1 {one}"),
            Some(count) => format!("{count} {many}"),
        };
        let restarts = describe(self.restarts, "restart", "restarts");
        let kills = describe(self.oom_kills, "OOM-killed pod", "OOM-killed pods");
        (self.oom_kills.is_some_and(|kills| kills > 0), format!("{restarts}, {kills}"))
    }

    pub(super) fn memory_finding(&self) -> (bool, String) {
        let Some(peak) = &self.memory else { return (true, "its memory was not measured".to_owned()) };
        let when = peak.at.map_or(String::new(), |at| format!(" at {at:.0}"));
        let reached =
            format!("its memory reached {} in pod {}{when}", ResourceKey::LimitsMemory.display(peak.value), peak.pod);
        match self.new_value(ResourceKey::LimitsMemory).map(|limit| ResourceKey::LimitsMemory.display(limit)) {
            Some(limit) if self.risk() == UsageRisk::Memory => {
                (true, format!("{reached}, above the new limit of {limit}: it would have been OOM-killed"))
            }
            Some(limit) => (false, format!("{reached}, the new limit is {limit}")),
            None => (false, reached),
        }
    }

    pub(super) fn cpu_finding(&self, key: ResourceKey, above: Option<u64>) -> Option<(bool, String)> {
        let wanted = key.display(self.new_value(key)?);
        let kind = if key.is_limit() { "limit" } else { "request" };
        let (Some(samples), Some(above)) = (self.samples, above) else {
            // The finding for the limit has the same text.
            let is_already_reported = !key.is_limit() && self.new_value(ResourceKey::LimitsCpu).is_some();
            return (!is_already_reported).then(|| (true, "its CPU was not measured".to_owned()));
        };
        let peak_text =
            self.cpu.as_ref().map_or(String::new(), |peak| format!(", at most {}", key.display(peak.value)));
        let message =
            format!("its CPU was above the new {kind} of {wanted} in {above} of {samples} samples{peak_text}");
        Some((key.is_limit() && above > 0, message))
    }
}

/// Whether the data has no gaps worth reporting.
pub(crate) fn is_fully_covered(covered: Duration, span: Duration) -> bool {
    span.saturating_sub(covered) <= span.mul_f64(GAP_TOLERANCE)
}

/// Formats a duration with at most two units: `7d`, `1d 4h`, `50m`.
pub(crate) fn short_duration(span: Duration) -> String {
    let (days, hours, minutes) = (span.as_secs() / 86_400, span.as_secs() / 3600 % 24, span.as_secs() / 60 % 60);
    let parts = if days > 0 { [(days, 'd'), (hours, 'h')] } else { [(hours, 'h'), (minutes, 'm')] };
    let parts = parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}"));
    let text = parts.collect::<Vec<_>>().join(" ");
    if text.is_empty() { format!("{}s", span.as_secs()) } else { text }
}

#[cfg(test)]
pub(super) mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::parse_resources;

    /// A quiet week for a container whose new limits are 128Mi and 250m.
    pub(crate) fn week() -> UsageHistory {
        UsageHistory {
            percentiles: Percentiles::default(),
            cpu_p95: None,
            memory_p95: None,
            cpu_shape: UsageShape::default(),
            memory_shape: UsageShape::default(),
            container: "app".to_owned(),
            span: Duration::from_hours(168),
            covered: Duration::from_hours(168),
            incomplete: None,
            warning: None,
            samples: Some(2016),
            above_request: None,
            above_limit: Some(0),
            cpu: Some(Peak { value: 90, pod: "web-1".into(), at: None }),
            cpu_line: PeakSeries::default(),
            memory: Some(Peak { value: 100 << 20, pod: "web-1".into(), at: None }),
            memory_line: PeakSeries::default(),
            restarts: Some(0),
            oom_kills: Some(0),
            wanted: parse_resources("limits.cpu=250m,limits.memory=128Mi"),
        }
    }

    #[rstest]
    #[case::quiet(week(), false, "its memory reached 100Mi in pod web-1, the new limit is 128Mi")]
    #[case::memory(UsageHistory { memory: Some(Peak { value: 200 << 20, pod: "web-1".into(), at: None }), ..week() }, true,
        "its memory reached 200Mi in pod web-1, above the new limit of 128Mi: it would have been OOM-killed")]
    #[case::cpu(UsageHistory { above_limit: Some(13), cpu: Some(Peak { value: 400, pod: "web-1".into(), at: None }), ..week() }, true,
        "its CPU was above the new limit of 250m in 13 of 2016 samples, at most 400m")]
    #[case::killed(UsageHistory { restarts: Some(3), oom_kills: Some(1), ..week() }, true, "3 restarts, 1 OOM-killed pod")]
    #[case::gap(UsageHistory { covered: Duration::from_hours(140), ..week() }, true, "no data for 1d 4h of 7d")]
    #[case::unmeasured(UsageHistory { memory: None, ..week() }, true, "its memory was not measured")]
    #[case::nothing(UsageHistory { covered: Duration::ZERO, memory: None, ..week() }, true,
        "no data for the last 7d: usage is unknown")]
    fn the_worst_finding_comes_first(#[case] history: UsageHistory, #[case] is_warning: bool, #[case] message: &str) {
        assert_eq!(history.findings()[0], (is_warning, message.to_owned()));
    }

    #[rstest]
    #[case::short(UsageHistory { covered: Duration::from_hours(48), ..week() }, "the data covers only 2d of the last 7d")]
    #[case::minutes(UsageHistory { covered: Duration::ZERO, ..week() }, "the data covers almost none of the last 7d")]
    #[case::partial(UsageHistory { incomplete: Some("a store is down".into()), ..week() }, "a store is down")]
    fn partial_or_short_data_leaves_the_risk_unknown(#[case] history: UsageHistory, #[case] message: &str) {
        assert_eq!((history.risk(), &history.findings()[0].1[..]), (UsageRisk::Unknown, message));
    }
}
