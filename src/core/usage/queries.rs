//! The `PromQL` of the usage history. Each query covers a batch of workloads and aggregates their pods on the server.

use std::collections::BTreeSet;
use std::ops::Range;

use jiff::Timestamp;

use super::{CPU_RATE_WINDOW, HEAVY_THROTTLING, PERCENTILE, Period, UsageTarget};
use crate::core::analysis::pod_names::{PodNames, escape_regex};
use crate::core::analysis::selector::{extra_matchers, quoted};
use crate::core::analysis::series::WORKLOAD_LABEL;
use crate::core::analysis::source::{LabelNames, PrometheusSource};

const CPU: &str = "container_cpu_usage_seconds_total";
const MEMORY: &str = "container_memory_working_set_bytes";
const OOM_EVENTS: &str = "container_oom_events_total";
const CFS_PERIODS: &str = "container_cpu_cfs_periods_total";
const THROTTLED_CFS_PERIODS: &str = "container_cpu_cfs_throttled_periods_total";
const RESTARTS: &str = "kube_pod_container_status_restarts_total";
const LAST_TERMINATION: &str = "kube_pod_container_status_last_terminated_reason";
const LIMITS: &str = "kube_pod_container_resource_limits";
const CREATED: &str = "kube_pod_created";

/// The step at which restarts are matched with their termination reason.
const RESTART_STEP: &str = "120s";

/// What a query returns for each container of each workload. The busiest pod is the one with the highest usage at
/// each point in time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum UsageQuery {
    /// The highest raw sample in each interval, with its pod.
    Memory,
    /// The raw memory samples of one container, for the exact time of its peak.
    MemoryPeakTime {
        pod: Box<str>,
        container: String,
    },
    /// A percentile of the busiest pod's usage.
    CpuPercentile,
    CpuPeak,
    /// The number of intervals with CPU data.
    CpuCoverage,
    /// Every sample of the busiest pod, for charts and for comparison with any value.
    CpuSamples,
    /// A percentile of the share of CFS periods in which the most throttled pod was throttled, by interval.
    Throttling,
    /// The highest CPU limit at which a pod was heavily throttled.
    ThrottledLimit,
    Restarts,
    /// 1 if a pod's last termination reason was ever an OOM kill, even one before the period, and 0 otherwise. Much
    /// cheaper than `OomKills`.
    OomReason,
    /// The number of pods that were OOM-killed within the period.
    OomKills,
    /// The highest memory limit at which a pod was OOM-killed.
    OomLimit,
    /// The number of pods in which a process was OOM-killed while its container kept running.
    ChildOomKills,
}

/// One query for some workloads and intervals.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    pub query: UsageQuery,
    /// Indices of the reader's targets. Their pod names have the same suffix pattern.
    pub(super) targets: Vec<usize>,
    pub(super) intervals: Range<usize>,
}

/// Writes the expressions of one batch.
pub(super) struct QueryWriter<'a> {
    batch: &'a Batch,
    period: &'a Period,
    label_names: &'a LabelNames,
    /// Matches the batch's pods, and captures the prefix of each name that identifies its workload.
    pod_regex: String,
    pod_matchers: String,
    /// `pod_matchers`, plus a matcher that excludes the pod-level cgroup, which sums its containers.
    matchers: String,
}

impl<'a> QueryWriter<'a> {
    pub(super) fn new(
        batch: &'a Batch,
        targets: &[UsageTarget],
        source: &'a PrometheusSource,
        period: &'a Period,
    ) -> Self {
        let workloads = || batch.targets.iter().map(|index| &targets[*index].workload);
        let any_of =
            |names: BTreeSet<String>| names.iter().map(|name| escape_regex(name)).collect::<Vec<_>>().join("|");
        let suffix = workloads().next().map(|workload| PodNames::of(workload).suffix).unwrap_or_default();
        let stems = any_of(workloads().map(|workload| PodNames::of(workload).stem).collect());
        let pod_regex = quoted(&format!("({stems}){suffix}"));
        let namespaces = workloads().map(|workload| workload.namespace.clone()).collect::<BTreeSet<_>>();
        let operator = if namespaces.len() == 1 { "=" } else { "=~" };
        let (namespaces, extra) = (quoted(&any_of(namespaces)), extra_matchers(source));
        let label_names @ LabelNames { namespace, pod, container } = &source.label_names;
        let pod_matchers = format!("{namespace}{operator}{namespaces},{pod}=~{pod_regex}{extra}");
        let matchers = format!("{pod_matchers},{container}!=\"\"");
        Self { batch, period, label_names, pod_regex, pod_matchers, matchers }
    }

    pub(super) fn evaluation_time(&self) -> Timestamp {
        let end = self.period.end_of(&self.batch.intervals);
        if self.batch.query == UsageQuery::Memory {
            // Evaluate at a multiple of the subquery's step. The expression's `offset` shifts the data back to `end`.
            end.checked_add(self.period.alignment()).unwrap_or(end)
        } else {
            end
        }
    }

    pub(super) fn expression(&self) -> String {
        let (matchers, LabelNames { pod, container, .. }) = (&self.matchers, self.label_names);
        let span = format!("{}s", self.period.length(self.batch.intervals.len()).as_secs());
        let (interval, window) =
            (format!("{}s", self.period.interval.as_secs()), format!("{}s", CPU_RATE_WINDOW.as_secs()));
        let over = |function: &str, metric: &str, range: &str| format!("{function}({metric}{{{matchers}}}[{range}])");
        let cpu = over("rate", CPU, &window);
        let oom_reason = format!("{LAST_TERMINATION}{{{matchers},reason=\"OOMKilled\"}}");
        // CFS counts only active periods. The divisor is at least one per second, so that a single burst of an idle
        // container does not dominate the ratio.
        let throttled_rate = over("rate", THROTTLED_CFS_PERIODS, &interval);
        let throttled_share = format!("{throttled_rate} / clamp_min({}, 1)", over("rate", CFS_PERIODS, &interval));
        match &self.batch.query {
            UsageQuery::Memory => {
                let alignment = self.period.alignment().as_secs();
                let offset = if alignment == 0 { String::new() } else { format!(" offset {alignment}s") };
                let peak = format!("max_over_time({MEMORY}{{{matchers}}}[{interval}]{offset})");
                format!("({})[{span}:{interval}]", self.busiest_pod(&peak))
            }
            UsageQuery::MemoryPeakTime { pod: pod_name, container: container_name } => {
                let (pod_name, container_name) = (quoted(pod_name), quoted(container_name));
                format!("{MEMORY}{{{matchers},{pod}={pod_name},{container}={container_name}}}[{span}]")
            }
            UsageQuery::CpuPercentile => {
                format!("quantile_over_time(0.{PERCENTILE}, ({})[{span}:{window}])", self.by_workload("max", &cpu))
            }
            UsageQuery::CpuPeak => format!("max_over_time(({})[{span}:{window}])", self.by_workload("max", &cpu)),
            UsageQuery::CpuCoverage => {
                let has_data = self.by_workload("max", &format!("{CPU}{{{matchers}}}"));
                format!("count_over_time(({has_data})[{span}:{interval}])")
            }
            UsageQuery::CpuSamples => format!("({})[{span}:{window}]", self.busiest_pod(&cpu)),
            UsageQuery::Throttling => {
                let highest = self.by_workload("max", &throttled_share);
                format!("quantile_over_time(0.{PERCENTILE}, ({highest})[{span}:{interval}])")
            }
            UsageQuery::ThrottledLimit => {
                let is_throttled = format!("{throttled_share} >= 0.{HEAVY_THROTTLING}");
                self.limit_during("cpu", &is_throttled, &interval, &format!("{span}:{interval}"))
            }
            UsageQuery::Restarts => {
                let increase =
                    format!("{} - {}", over("max_over_time", RESTARTS, &span), over("min_over_time", RESTARTS, &span));
                self.sum_over_pods(&increase)
            }
            UsageQuery::ChildOomKills => {
                // A container that started within the period may have had kills before its first scrape.
                let kills = over("max_over_time", OOM_EVENTS, &span);
                self.sum_over_pods(&format!(
                    "clamp_max({kills} - {OOM_EVENTS}{{{matchers}}} offset {span} or {kills}, 1)"
                ))
            }
            UsageQuery::OomReason => {
                self.by_workload("max", &format!("max_over_time({oom_reason}[{span}]) or {RESTARTS}{{{matchers}}} * 0"))
            }
            UsageQuery::OomKills => self.by_workload(
                "count",
                &format!("max_over_time(({})[{span}:{RESTART_STEP}])", self.oom_kill(&oom_reason)),
            ),
            UsageQuery::OomLimit => {
                self.limit_during("memory", &self.oom_kill(&oom_reason), &window, &format!("{span}:{RESTART_STEP}"))
            }
        }
    }

    /// Containers that were just OOM-killed. This uses the termination reason, because cAdvisor's OOM counter
    /// disappears with the container. The reason stays set long after the kill, so it counts only with a recent
    /// restart, or in a new pod, which may restart before its first scrape.
    fn oom_kill(&self, reason: &str) -> String {
        let Self { matchers, pod_matchers, label_names: LabelNames { namespace, pod, .. }, .. } = self;
        let (by, window) = (self.pod_labels(), CPU_RATE_WINDOW.as_secs());
        let restarted = format!("{reason} > 0 and on ({by}) changes({RESTARTS}{{{matchers}}}[{window}s]) > 0");
        let new = format!("{reason} > 0 and on ({namespace},{pod}) {CREATED}{{{pod_matchers}}} > time() - {window}");
        format!("max by ({by}) (({restarted}) or ({new}))")
    }

    /// The highest limit at which `condition` held. If a resize falls into the same `window`, the lower limit is
    /// blamed. `subquery` is `RANGE:STEP`.
    fn limit_during(&self, resource: &str, condition: &str, window: &str, subquery: &str) -> String {
        let limit = format!("min_over_time({LIMITS}{{{},resource=\"{resource}\"}}[{window}])", self.matchers);
        self.by_workload(
            "max",
            &format!("max_over_time(({limit} and on ({}) ({condition}))[{subquery}])", self.pod_labels()),
        )
    }

    fn pod_labels(&self) -> String {
        let LabelNames { namespace, pod, container } = self.label_names;
        format!("{namespace},{pod},{container}")
    }

    fn workload_labels(&self) -> String {
        format!("{},{WORKLOAD_LABEL},{}", self.label_names.namespace, self.label_names.container)
    }

    fn with_workload_label(&self, expression: &str) -> String {
        let (pod, regex) = (&self.label_names.pod, &self.pod_regex);
        format!("label_replace({expression}, \"{WORKLOAD_LABEL}\", \"$1\", \"{pod}\", {regex})")
    }

    fn by_workload(&self, operator: &str, expression: &str) -> String {
        format!("{operator} by ({}) ({})", self.workload_labels(), self.with_workload_label(expression))
    }

    /// Counts each pod once, even if replicated servers or scrape jobs duplicate its series.
    fn sum_over_pods(&self, expression: &str) -> String {
        self.by_workload("sum", &format!("max by ({}) ({expression})", self.pod_labels()))
    }

    /// The maximum across pods, with the name of the pod. The `cluster` label is kept to detect series from several
    /// clusters.
    fn busiest_pod(&self, expression: &str) -> String {
        let (by, pod) = (self.workload_labels(), &self.label_names.pod);
        format!("max by ({by},cluster,{pod}) (topk by ({by},cluster) (1, {}))", self.with_workload_label(expression))
    }
}
