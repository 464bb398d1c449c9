//! The `PromQL` of the usage history. Each query covers a batch of workloads, and none has a subquery.
//!
//! `VictoriaMetrics` must give the same answer as Prometheus, so `changes` and `increase`, which count the first sample
//! of a series there, are not used.

mod incidents;

use std::collections::BTreeSet;
use std::time::Duration;

use super::period::{STEP, TimeRange, seconds, timestamp};
use super::query_kind::{PodSeries, UsageQuery};
use super::{STARTUP, Signal, UsageTarget};
use crate::core::analysis::series::metric_names::{
    ACTIVE_FILE, CACHE, CFS_PERIODS, CPU, CPU_WAITING, MEMORY, MEMORY_STALLED, THROTTLED_CFS_PERIODS,
};
use crate::core::analysis::series::pod_names::escape_regex;
use crate::core::analysis::series::selector::{extra_matchers, label, quoted};
use crate::core::analysis::series::{Evaluation, HistoryQuery, WORKLOAD_LABEL};
use crate::core::analysis::source::{LabelNames, PrometheusSource};

/// Writes the expressions for some workloads, whose pod names have the same suffix pattern.
pub(super) struct QueryWriter<'a> {
    query: &'a UsageQuery,
    range: TimeRange,
    workloads: &'a [&'a UsageTarget],
    source: &'a PrometheusSource,
    /// As they are written in a query.
    label_names: LabelNames,
    cluster_label: String,
    /// The pod label as a function's argument.
    pod_label: String,
    /// Matches the pods, and captures the prefix of each name that identifies its workload.
    pod_regex: String,
    pod_matchers: String,
    /// `pod_matchers`, without the pod-level cgroup.
    matchers: String,
}

fn any_of(names: &BTreeSet<&str>) -> String {
    names.iter().map(|name| escape_regex(name)).collect::<Vec<_>>().join("|")
}

impl<'a> QueryWriter<'a> {
    pub(super) fn new(
        query: &'a UsageQuery,
        range: TimeRange,
        workloads: &'a [&'a UsageTarget],
        source: &'a PrometheusSource,
    ) -> Self {
        Self::with_labels_of(query.signal(), query, range, workloads, source)
    }

    fn with_labels_of(
        signal: &str,
        query: &'a UsageQuery,
        range: TimeRange,
        workloads: &'a [&'a UsageTarget],
        source: &'a PrometheusSource,
    ) -> Self {
        let suffix = workloads.first().map_or("", |workload| &workload.names.suffix);
        let stems = workloads.iter().map(|workload| &*workload.names.stem).collect();
        let pod_regex = quoted(&format!("({}){suffix}", any_of(&stems)));

        let namespaces = workloads.iter().map(|workload| &*workload.namespace).collect::<BTreeSet<_>>();
        let operator = if namespaces.len() == 1 { "=" } else { "=~" };
        let namespaces = quoted(&any_of(&namespaces));

        let metric = source.naming().of(signal);
        let LabelNames { namespace, pod, container } = &metric.label_names;
        let pod_label = quoted(pod);
        let cluster_label = label(metric.cluster_label);
        let label_names = LabelNames { namespace: label(namespace), pod: label(pod), container: label(container) };

        let LabelNames { namespace, pod, .. } = &label_names;
        let pod_matchers = format!("{namespace}{operator}{namespaces},{pod}=~{pod_regex}{}", extra_matchers(source));
        let matchers = format!("{pod_matchers},{}", metric.container_matcher());
        Self {
            query,
            range,
            workloads,
            source,
            label_names,
            cluster_label,
            pod_label,
            pod_regex,
            pod_matchers,
            matchers,
        }
    }

    pub(super) fn write(&self) -> HistoryQuery {
        let evaluation = self.query.step().map_or(Evaluation::At(timestamp(self.range.end)), |step| {
            let steps = self.range.steps(step);
            Evaluation::Range {
                first: timestamp(steps.start * step),
                last: timestamp((steps.end - 1) * step),
                step: Duration::from_secs(step.unsigned_abs()),
            }
        });
        HistoryQuery { expression: self.expression(), evaluation }
    }

    fn expression(&self) -> String {
        let length = self.length();
        match self.query {
            UsageQuery::Points(series) => self.pod_series(*series, series.step()),
            UsageQuery::OpenStep(series) => self.pod_series(*series, length),
            UsageQuery::CpuBursts | UsageQuery::CpuOfShortRuns => format!("{}[{length}s]", self.select(CPU)),
            UsageQuery::MemorySamples { pod } => {
                format!(
                    "{}[{length}s]",
                    self.select_with(MEMORY, &format!(",{}={}", self.label_names.pod, quoted(pod)))
                )
            }
            UsageQuery::CurrentSeries => self.select(MEMORY),
            UsageQuery::Highest(metric) => self.by_pod(&self.over("max_over_time", metric, length)),
            UsageQuery::CpuNow => self.by_pod(&self.cpu(|series| format!("rate({series}[{STEP}s])"))),
            UsageQuery::PageCache => self.by_workload("max", &self.over("max_over_time", CACHE, length)),
            UsageQuery::UncachedNow => {
                let [working_set, files] = [MEMORY, ACTIVE_FILE].map(|metric| self.merged(&self.select(metric)));
                self.by_workload("max", &format!("{working_set} - {files}"))
            }
            UsageQuery::CpuStartup => self.by_workload("max", &self.starting_cpu()),
            UsageQuery::Minutes(signal) => self.by_workload("max", &self.signal(*signal)),
            UsageQuery::ThrottledShare => self.by_workload("max", &self.throttled_share(length)),
            UsageQuery::ThrottledLimit { interval } => self.throttled_limit(*interval),
            UsageQuery::HasState => self.has_state(),
            UsageQuery::LowestRestartCount => self.restart_count("min"),
            UsageQuery::HighestRestartCount => self.restart_count("max"),
            UsageQuery::HasRestarted => self.has_restarted(),
            UsageQuery::WasEvicted => self.was_evicted(&format!("[{length}s]")),
            UsageQuery::OomReason => self.oom_reason(),
            UsageQuery::BeforeFirstRestart => self.before_first_restart(),
            UsageQuery::RestartedAfterOom => self.restarted_after_oom(),
            UsageQuery::OomLimit => self.oom_limit(),
            UsageQuery::HasChildKills => self.has_child_kills(),
            UsageQuery::ChildKills => self.child_kills(),
            UsageQuery::ChildOomLimit => self.child_oom_limit(),
            UsageQuery::Incidents(incident) => self.incidents(*incident),
        }
    }

    fn pod_series(&self, series: PodSeries, window: i64) -> String {
        let expression = match series {
            PodSeries::Value { metric, .. } => self.select(metric),
            PodSeries::Peak(metric) => self.over("max_over_time", metric, window),
            PodSeries::Rate { metric, .. } => self.over("rate", metric, window),
            PodSeries::CpuResets => format!("{} > 0", self.over("resets", CPU, seconds(STARTUP))),
            PodSeries::LimitSinceChildKill => return self.limit_since_child_kill(),
        };
        // Replicated servers and scrape jobs give a container several series.
        format!("max by ({},{},id,name,cpu) ({expression})", self.pod_labels(), self.cluster_labels())
    }

    fn cluster_labels(&self) -> String {
        Vec::from_iter(BTreeSet::from(["cluster", &self.cluster_label])).join(",")
    }

    /// Like [`Self::merged`], but keeps the pods of different clusters apart.
    fn by_pod(&self, expression: &str) -> String {
        format!("max by ({},{}) ({expression})", self.pod_labels(), self.cluster_labels())
    }

    const fn length(&self) -> i64 {
        self.range.length()
    }

    fn select(&self, metric: &str) -> String {
        self.select_with(metric, "")
    }

    /// Each of `matchers` has a leading comma.
    fn select_with(&self, metric: &str, matchers: &str) -> String {
        self.source.naming().of(metric).select(&format!("{}{matchers}", self.matchers))
    }

    fn over(&self, function: &str, metric: &str, window: i64) -> String {
        format!("{function}({}[{window}s])", self.select(metric))
    }

    /// Applies `rate` to the counters of whole containers, and to those that cAdvisor exports per CPU, which are summed.
    fn cpu(&self, rate: impl Fn(&str) -> String) -> String {
        let [whole, parts] =
            ["=~", "!~"].map(|operator| rate(&self.select_with(CPU, &format!(",cpu{operator}\"total|\""))));
        let by = self.pod_labels();
        format!("({whole}) or sum by ({by},cluster) (max by ({by},cluster,cpu) ({parts}))")
    }

    fn starting_cpu(&self) -> String {
        let age = seconds(STARTUP);
        self.cpu(|series| format!("rate({series}[{STEP}s]) unless {series} > {series} offset {age}s"))
    }

    fn steady_cpu(&self) -> String {
        let age = seconds(STARTUP);
        self.cpu(|series| {
            format!("rate({series}[{STEP}s]) and {series} offset {age}s unless resets({series}[{age}s]) > 0")
        })
    }

    /// Each container's signal in the last five minutes.
    fn signal(&self, signal: Signal) -> String {
        match signal {
            Signal::CpuPressure => self.over("rate", CPU_WAITING, STEP),
            Signal::MemoryPressure => self.over("rate", MEMORY_STALLED, STEP),
            Signal::Throttling => self.throttled_share(STEP),
            Signal::CpuMean | Signal::CpuPeak | Signal::SteadyCpuPeak => self.steady_cpu(),
            Signal::MemoryMean | Signal::MemoryPeak | Signal::Pods | Signal::PodsWithoutPsi => {
                self.over("max_over_time", MEMORY, STEP)
            }
        }
    }

    /// CFS counts only active periods. The divisor has a minimum, so that a short burst of an idle container does not
    /// dominate the ratio.
    fn throttled_share(&self, window: i64) -> String {
        const ENOUGH_PERIODS: i64 = 200;
        let least_permille = ENOUGH_PERIODS.min(window) * 1000 / window.max(1);
        let least_rate = format!("{}.{:03}", least_permille / 1000, least_permille % 1000);
        let throttled = self.over("rate", THROTTLED_CFS_PERIODS, window);
        format!("{throttled} / clamp_min({}, {least_rate})", self.over("rate", CFS_PERIODS, window))
    }

    fn pod_labels(&self) -> String {
        let LabelNames { namespace, pod, container } = &self.label_names;
        format!("{namespace},{pod},{container}")
    }

    fn workload_labels(&self) -> String {
        format!("{},{WORKLOAD_LABEL},{}", self.label_names.namespace, self.label_names.container)
    }

    fn with_workload_label(&self, expression: &str) -> String {
        let (pod, regex) = (&self.pod_label, &self.pod_regex);
        format!("label_replace({expression}, \"{WORKLOAD_LABEL}\", \"$1\", {pod}, {regex})")
    }

    fn by_workload(&self, operator: &str, expression: &str) -> String {
        format!("{operator} by ({}) ({})", self.workload_labels(), self.with_workload_label(expression))
    }

    /// One series for each pod, although restarts, replicated servers and scrape jobs give it several.
    fn merged(&self, expression: &str) -> String {
        format!("max by ({}) ({expression})", self.pod_labels())
    }
}
