//! Usage history compared with the new values: builds the Prometheus queries and interprets their results.
//!
//! Each query returns one number or a few points, whatever the length of the period.

mod history;
mod peaks;

use std::time::Duration;

use jiff::Timestamp;

pub use self::history::{Peak, UsageHistory, UsageRisk, short_duration};
pub use self::peaks::PeakSeries;
use super::analysis::selector::SeriesSelector;
use super::analysis::series::{QueryResult, round_to_u64};
use super::model::resources::{ResourceKey, Resources};

/// CPU usage is averaged over this window, so shorter bursts are not visible.
pub const CPU_RATE_WINDOW: Duration = Duration::from_mins(5);

/// Maximum number of chart columns.
const MAX_BUCKETS: u32 = 28;

/// The history queries for one container, over a period that ends now.
#[derive(Clone, Copy, Debug)]
pub struct UsageQueries<'a> {
    /// Its `lookback` is the period.
    pub selector: SeriesSelector<'a>,
    pub container: &'a str,
    /// The new values.
    pub target: &'a Resources,
}

/// One history query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UsageQuery {
    /// The number of CPU usage samples.
    Samples,
    /// The number of samples above the new value of this key.
    Above(ResourceKey),
    /// The pod with the highest CPU usage.
    Cpu,
    /// The pod with the highest memory usage.
    Memory,
    /// The peak across pods in each time bucket.
    CpuSeries,
    MemorySeries,
    /// When there was any data.
    Coverage,
    Restarts,
    /// The number of OOM-killed pods.
    OomKills,
}

impl UsageQueries<'_> {
    /// The queries that these values need.
    pub fn required_queries(&self) -> Vec<UsageQuery> {
        let cpu = [ResourceKey::RequestsCpu, ResourceKey::LimitsCpu]
            .into_iter()
            .filter(|key| self.target.get(*key).is_some());
        let above = cpu.map(UsageQuery::Above);
        let always = [
            UsageQuery::Coverage,
            UsageQuery::Samples,
            UsageQuery::Cpu,
            UsageQuery::CpuSeries,
            UsageQuery::Memory,
            UsageQuery::MemorySeries,
            UsageQuery::Restarts,
            UsageQuery::OomKills,
        ];
        always.into_iter().chain(above).collect()
    }

    /// The length of a chart bucket.
    fn bucket_length(&self) -> Duration {
        Duration::from_secs((self.selector.lookback / MAX_BUCKETS).as_secs().max(CPU_RATE_WINDOW.as_secs()))
    }

    /// The evaluation time. Subqueries align to multiples of their step, so chart queries are evaluated at the end of
    /// the current bucket.
    pub fn evaluation_time(&self, ask: UsageQuery, now: Timestamp) -> Timestamp {
        if !matches!(ask, UsageQuery::CpuSeries | UsageQuery::MemorySeries) {
            return now;
        }
        let (part, now) = (self.bucket_length().as_secs().cast_signed(), now.as_second());
        Timestamp::from_second(now + (-now).rem_euclid(part)).unwrap_or(Timestamp::MAX)
    }

    pub fn query(&self, ask: UsageQuery) -> String {
        let (matchers, pod, span) = (self.matchers(), &self.selector.source.label_names.pod, self.selector.window());
        let part = format!("{}s", self.bucket_length().as_secs());
        let (mean, by) = (CPU_RATE_WINDOW.as_secs(), format!("max by ({pod})"));
        // Replicated servers or scrape jobs duplicate series; count each pod once.
        let cpu = format!("{by} (rate(container_cpu_usage_seconds_total{{{matchers}}}[{mean}s]))");
        let grown = |metric: &str| {
            let series = format!("{metric}{{{matchers}}}[{span}]");
            format!("sum({by} (max_over_time({series}) - min_over_time({series})))")
        };
        match ask {
            UsageQuery::Samples => format!("sum(count_over_time(({cpu})[{span}:{mean}s]))"),
            UsageQuery::Above(key) => {
                let line = self.target.get(key).unwrap_or_default();
                format!("sum(sum_over_time(({cpu} > bool {}.{:03})[{span}:{mean}s]))", line / 1000, line % 1000)
            }
            UsageQuery::Cpu => format!("topk(1, max_over_time(({cpu})[{span}:{mean}s]))"),
            UsageQuery::Memory => {
                format!("topk(1, {by} (max_over_time(container_memory_working_set_bytes{{{matchers}}}[{span}])))")
            }
            UsageQuery::CpuSeries => format!("max(max_over_time(({cpu})[{part}:{mean}s]))[{span}:{part}]"),
            UsageQuery::MemorySeries => {
                format!("max(max_over_time(container_memory_working_set_bytes{{{matchers}}}[{part}]))[{span}:{part}]")
            }
            UsageQuery::Coverage => format!("count(container_memory_working_set_bytes{{{matchers}}})[{span}:{mean}s]"),
            UsageQuery::Restarts => grown("kube_pod_container_status_restarts_total"),
            // cAdvisor's OOM counter disappears with the killed container.
            UsageQuery::OomKills => format!(
                "sum({by} (max_over_time(kube_pod_container_status_last_terminated_reason{{{matchers},reason=\"OOMKilled\"}}[{span}])))"
            ),
        }
    }

    /// The query for this pod's raw memory samples in the bucket that ends at the evaluation time.
    pub fn memory_in_bucket(&self, pod: &str) -> String {
        let name = &self.selector.source.label_names.pod;
        let part = self.bucket_length().as_secs();
        format!("container_memory_working_set_bytes{{{},{name}=\"{pod}\"}}[{part}s]", self.matchers())
    }

    fn matchers(&self) -> String {
        let name = &self.selector.source.label_names.container;
        format!("{},{name}=\"{}\"", self.selector.matchers(), self.container)
    }

    /// Builds the history from the query results.
    pub fn to_history(&self, results: &[(UsageQuery, QueryResult)], now: Timestamp) -> UsageHistory {
        let line = |ask: UsageQuery, scale: f64| {
            let points =
                results.iter().find(|(asked, _)| *asked == ask).map_or(&[][..], |(_, result_of)| &result_of.raw_points);
            PeakSeries::new(self.evaluation_time(ask, now), self.bucket_length(), self.selector.lookback, points, scale)
        };
        let result_of = |ask: UsageQuery| results.iter().find(|(asked, _)| *asked == ask)?.1.series.first();
        let number = |ask| Some(round_to_u64(result_of(ask)?.trace.last.value));
        let peak = |ask: UsageQuery, scale: f64| {
            let series = result_of(ask)?;
            Some(Peak {
                value: round_to_u64(series.trace.last.value * scale),
                pod: series.labels.pod.clone(),
                at: None,
            })
        };
        let points = result_of(UsageQuery::Coverage).map_or(0, |series| series.trace.samples);
        UsageHistory {
            container: self.container.to_owned(),
            span: self.selector.lookback,
            covered: CPU_RATE_WINDOW.saturating_mul(points).min(self.selector.lookback),
            samples: number(UsageQuery::Samples),
            above_request: number(UsageQuery::Above(ResourceKey::RequestsCpu)),
            above_limit: number(UsageQuery::Above(ResourceKey::LimitsCpu)),
            cpu: peak(UsageQuery::Cpu, 1000.0),
            cpu_line: line(UsageQuery::CpuSeries, 1000.0),
            memory: peak(UsageQuery::Memory, 1.0),
            memory_line: line(UsageQuery::MemorySeries, 1.0),
            restarts: number(UsageQuery::Restarts),
            // kube-state-metrics only has this series after a termination, so its absence means zero if restarts are
            // reported.
            oom_kills: number(UsageQuery::OomKills).or_else(|| number(UsageQuery::Restarts).map(|_| 0)),
            wanted: *self.target,
        }
    }
}
