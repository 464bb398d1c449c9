//! Usage history compared with the new values: builds the Prometheus queries and interprets their results.
//!
//! Each query returns one number or a few points, whatever the length of the period.

mod found;
mod line;

use std::time::Duration;

use jiff::Timestamp;

pub use self::found::{Found, Peak, Risk, short};
pub use self::line::Line;
use super::analysis::selector::Selector;
use super::analysis::series::{Answer, whole};
use super::resources::{Key, Resources};

/// CPU usage is averaged over this window, so shorter bursts are not visible.
pub const MEAN: Duration = Duration::from_mins(5);

/// Maximum number of chart columns.
const PARTS: u32 = 28;

/// The history queries for one container, over a period that ends now.
#[derive(Clone, Copy, Debug)]
pub struct Past<'a> {
    /// Its `lookback` is the period.
    pub selector: Selector<'a>,
    pub container: &'a str,
    /// The new values.
    pub wanted: &'a Resources,
}

/// One history query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ask {
    /// The number of CPU usage samples.
    Samples,
    /// The number of samples above the new value of this key.
    Above(Key),
    /// The pod with the highest CPU usage.
    Cpu,
    /// The pod with the highest memory usage.
    Memory,
    /// The peak across pods in each time bucket.
    CpuLine,
    MemoryLine,
    /// When there was any data.
    Data,
    Restarts,
    /// The number of OOM-killed pods.
    OomKills,
}

impl Past<'_> {
    /// The queries that these values need.
    pub fn asks(&self) -> Vec<Ask> {
        let cpu = [Key::RequestsCpu, Key::LimitsCpu].into_iter().filter(|key| self.wanted.get(*key).is_some());
        let above = cpu.map(Ask::Above);
        let always = [
            Ask::Data,
            Ask::Samples,
            Ask::Cpu,
            Ask::CpuLine,
            Ask::Memory,
            Ask::MemoryLine,
            Ask::Restarts,
            Ask::OomKills,
        ];
        always.into_iter().chain(above).collect()
    }

    /// The length of a chart bucket.
    fn part(&self) -> Duration {
        Duration::from_secs((self.selector.lookback / PARTS).as_secs().max(MEAN.as_secs()))
    }

    /// The evaluation time. Subqueries align to multiples of their step, so chart queries are evaluated at the end of
    /// the current bucket.
    pub fn moment(&self, ask: Ask, now: Timestamp) -> Timestamp {
        if !matches!(ask, Ask::CpuLine | Ask::MemoryLine) {
            return now;
        }
        let (part, now) = (self.part().as_secs().cast_signed(), now.as_second());
        Timestamp::from_second(now + (-now).rem_euclid(part)).unwrap_or(Timestamp::MAX)
    }

    pub fn query(&self, ask: Ask) -> String {
        let (matchers, pod, span) = (self.matchers(), &self.selector.source.label_names.pod, self.selector.window());
        let part = format!("{}s", self.part().as_secs());
        let (mean, by) = (MEAN.as_secs(), format!("max by ({pod})"));
        // Replicated servers or scrape jobs duplicate series; count each pod once.
        let cpu = format!("{by} (rate(container_cpu_usage_seconds_total{{{matchers}}}[{mean}s]))");
        let grown = |metric: &str| {
            let series = format!("{metric}{{{matchers}}}[{span}]");
            format!("sum({by} (max_over_time({series}) - min_over_time({series})))")
        };
        match ask {
            Ask::Samples => format!("sum(count_over_time(({cpu})[{span}:{mean}s]))"),
            Ask::Above(key) => {
                let line = self.wanted.get(key).unwrap_or_default();
                format!("sum(sum_over_time(({cpu} > bool {}.{:03})[{span}:{mean}s]))", line / 1000, line % 1000)
            }
            Ask::Cpu => format!("topk(1, max_over_time(({cpu})[{span}:{mean}s]))"),
            Ask::Memory => {
                format!("topk(1, {by} (max_over_time(container_memory_working_set_bytes{{{matchers}}}[{span}])))")
            }
            Ask::CpuLine => format!("max(max_over_time(({cpu})[{part}:{mean}s]))[{span}:{part}]"),
            Ask::MemoryLine => {
                format!("max(max_over_time(container_memory_working_set_bytes{{{matchers}}}[{part}]))[{span}:{part}]")
            }
            Ask::Data => format!("count(container_memory_working_set_bytes{{{matchers}}})[{span}:{mean}s]"),
            Ask::Restarts => grown("kube_pod_container_status_restarts_total"),
            // cAdvisor's OOM counter disappears with the killed container.
            Ask::OomKills => format!(
                "sum({by} (max_over_time(kube_pod_container_status_last_terminated_reason{{{matchers},reason=\"OOMKilled\"}}[{span}])))"
            ),
        }
    }

    /// The query for this pod's raw memory samples in the bucket that ends at the evaluation time.
    pub fn memory_in_part(&self, pod: &str) -> String {
        let name = &self.selector.source.label_names.pod;
        let part = self.part().as_secs();
        format!("container_memory_working_set_bytes{{{},{name}=\"{pod}\"}}[{part}s]", self.matchers())
    }

    fn matchers(&self) -> String {
        let name = &self.selector.source.label_names.container;
        format!("{},{name}=\"{}\"", self.selector.matchers(), self.container)
    }

    /// Builds the history from the query results.
    pub fn found(&self, answers: &[(Ask, Answer)], now: Timestamp) -> Found {
        let line = |ask: Ask, scale: f64| {
            let points = answers.iter().find(|(asked, _)| *asked == ask).map_or(&[][..], |(_, answer)| &answer.line);
            Line::new(self.moment(ask, now), self.part(), self.selector.lookback, points, scale)
        };
        let answer = |ask: Ask| answers.iter().find(|(asked, _)| *asked == ask)?.1.series.first();
        let number = |ask| Some(whole(answer(ask)?.trace.last.value));
        let peak = |ask: Ask, scale: f64| {
            let series = answer(ask)?;
            Some(Peak { value: whole(series.trace.last.value * scale), pod: series.labels.pod.clone(), at: None })
        };
        let points = answer(Ask::Data).map_or(0, |series| series.trace.samples);
        Found {
            container: self.container.to_owned(),
            span: self.selector.lookback,
            covered: MEAN.saturating_mul(points).min(self.selector.lookback),
            samples: number(Ask::Samples),
            above_request: number(Ask::Above(Key::RequestsCpu)),
            above_limit: number(Ask::Above(Key::LimitsCpu)),
            cpu: peak(Ask::Cpu, 1000.0),
            cpu_line: line(Ask::CpuLine, 1000.0),
            memory: peak(Ask::Memory, 1.0),
            memory_line: line(Ask::MemoryLine, 1.0),
            restarts: number(Ask::Restarts),
            // kube-state-metrics only has this series after a termination, so its absence means zero if restarts are
            // reported.
            oom_kills: number(Ask::OomKills).or_else(|| number(Ask::Restarts).map(|_| 0)),
            wanted: *self.wanted,
        }
    }
}
