//! The `PromQL` of the usage history. Each query covers a batch of workloads, and the server reduces their samples.
//!
//! `VictoriaMetrics` must give the same answer as Prometheus, so `changes` and `increase`, which count the first sample
//! of a series there, are not used.

mod levels;
mod timelines;

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::metrics::{ACTIVE_FILE, CACHE, CFS_PERIODS, CPU, MEMORY, OOM_EVENTS, RSS, THROTTLED_CFS_PERIODS};
use super::query_kind::Scope;
use super::{Batch, CPU_RATE_WINDOW, HEAVY_THROTTLING, Period, RECENT, UsageQuery, UsageTarget};
use crate::core::analysis::pod_names::escape_regex;
use crate::core::analysis::selector::{extra_matchers, label, quoted};
use crate::core::analysis::series::WORKLOAD_LABEL;
use crate::core::analysis::source::{LabelNames, PrometheusSource};

/// The prefixes of the container metrics of kube-state-metrics. A native sidecar is an init container.
const STATE_FAMILIES: [&str; 2] = ["kube_pod_container", "kube_pod_init_container"];
const RESTARTS: &str = "status_restarts_total";
const TERMINATION: &str = "status_terminated_reason";
const LAST_TERMINATION: &str = "status_last_terminated_reason";
const LIMITS: &str = "resource_limits";
const OOM_KILLED: &str = ",reason=\"OOMKilled\"";

/// Stacks keep one of these, or neither.
const POD_START_TIMES: [&str; 2] = ["kube_pod_created", "kube_pod_start_time"];

/// The step at which restarts are matched with their termination reason.
const RESTART_STEP: &str = "120s";

/// The step for the usage between two samples. It finds a burst of a minute, to which an HPA reacts.
const BURST_STEP: &str = "30s";

/// A rate window that ends within this time of a container's start includes its first five minutes.
const STARTUP: Duration = Duration::from_mins(10);

/// A container that ends sooner has too few rate windows after its startup to be sized by them.
const LONG_LIFE: Duration = Duration::from_mins(20);

/// How far to look for a counter's last sample before a gap: at each step, and at the start of the period.
const GAP: Duration = Duration::from_hours(1);
const GAP_AT_START: Duration = Duration::from_hours(24);

/// The number of running pods to look for in the history.
const MAX_RUNNING_PODS: usize = 10;

fn seconds(duration: Duration) -> String {
    format!("{}s", duration.as_secs())
}

/// A selector's `offset` modifier, which must not be zero.
fn offset(duration: Duration) -> String {
    if duration.as_secs() == 0 { String::new() } else { format!(" offset {}", seconds(duration)) }
}

/// The series of both expressions. A label keeps `or` from dropping those of the second.
fn both(first: &str, second: &str) -> String {
    format!("{first} or label_replace({second}, \"kapr_second\", \"1\", \"kapr_second\", \"\")")
}

/// Writes the expressions of one batch.
pub(super) struct QueryWriter<'a> {
    batch: &'a Batch,
    targets: &'a [UsageTarget],
    period: &'a Period,
    /// As they are written in a query.
    label_names: LabelNames,
    /// The pod label as a function's argument.
    pod_label: String,
    /// Matches the batch's pods, and captures the prefix of each name that identifies its workload.
    pod_regex: String,
    pod_matchers: String,
    /// `pod_matchers`, plus a matcher that excludes the pod-level cgroup, which sums its containers.
    matchers: String,
}

impl<'a> QueryWriter<'a> {
    pub(super) fn new(
        batch: &'a Batch,
        targets: &'a [UsageTarget],
        source: &'a PrometheusSource,
        period: &'a Period,
    ) -> Self {
        let workloads = || batch.targets.iter().map(|index| &targets[*index]);
        let any_of =
            |names: BTreeSet<String>| names.iter().map(|name| escape_regex(name)).collect::<Vec<_>>().join("|");
        let suffix = workloads().next().map(|workload| workload.names.suffix.clone()).unwrap_or_default();
        let stems = any_of(workloads().map(|workload| workload.names.stem.clone()).collect());
        let pod_regex = quoted(&format!("({stems}){suffix}"));
        let namespaces = workloads().map(|workload| workload.namespace.clone()).collect::<BTreeSet<_>>();
        let operator = if namespaces.len() == 1 { "=" } else { "=~" };
        let (namespaces, extra) = (quoted(&any_of(namespaces)), extra_matchers(source));
        let LabelNames { namespace, pod, container } = &source.label_names;
        let pod_label = quoted(pod);
        let label_names = LabelNames { namespace: label(namespace), pod: label(pod), container: label(container) };
        let LabelNames { namespace, pod, container } = &label_names;
        let named = match &batch.scope {
            Scope::All | Scope::SliceOf(_) => String::new(),
            Scope::Pods(names) => {
                format!(",{pod}=~{}", quoted(&any_of(names.iter().cloned().map(String::from).collect())))
            }
        };
        let pod_matchers = format!("{namespace}{operator}{namespaces},{pod}=~{pod_regex}{named}{extra}");
        let matchers = format!("{pod_matchers},{container}!=\"\"");
        Self { batch, targets, period, label_names, pod_label, pod_regex, pod_matchers, matchers }
    }

    pub(super) fn evaluation_time(&self) -> Timestamp {
        let end = self.period.end_of(&self.batch.intervals);
        if self.batch.is_aligned() {
            // Evaluate at a multiple of the subquery's step. The expression's `offset` shifts the data back to `end`.
            end.checked_add(self.period.alignment()).unwrap_or(end)
        } else {
            end
        }
    }

    /// `last_start` is the end of the last interval with a container start. Only [`UsageQuery::CpuStartup`] needs it,
    /// and takes a single workload.
    #[expect(clippy::too_many_lines, reason = "one arm for each query")]
    pub(super) fn expression(&self, last_start: Option<Timestamp>) -> String {
        let (span, interval, window) = (self.span(), seconds(self.period.interval), seconds(CPU_RATE_WINDOW));
        let (rate, irate) =
            (|series: &str| format!("rate({series}[{window}])"), |series: &str| format!("irate({series}[{window}])"));
        let peak = |expression: &str, step: &str| format!("max_over_time(({expression})[{span}:{step}])");
        // Combining the two kinds at every step would cost a third more.
        let of_cpu = |rate: &dyn Fn(&str) -> String, reduce: &dyn Fn(&str) -> String| {
            let [whole, parts] = self.cpu_kinds(rate).map(|cpu| reduce(&cpu));
            self.by_workload("max", &both(&whole, &parts))
        };
        match &self.batch.query {
            UsageQuery::Memory | UsageQuery::MemoryByPod => self.interval_peaks(|peak| peak(MEMORY)),
            query @ (UsageQuery::MemoryPercentile
            | UsageQuery::UncachedPercentile
            | UsageQuery::CpuPercentile
            | UsageQuery::CpuSteady
            | UsageQuery::CpuOfJobs
            | UsageQuery::Throttling
            | UsageQuery::SteadyThrottling) => self.percentiles(query),
            UsageQuery::Histogram(query) => self.histogram(query),
            UsageQuery::MemoryHistogram => self.histogram(&UsageQuery::MemoryPercentile),
            UsageQuery::Medians(query) => self.medians(query),
            UsageQuery::UncachedMemory => self.uncached_memory(),
            UsageQuery::MemoryOfUnknownKind => self
                .interval_peaks(|peak| format!("{} unless on ({}) {} > 0", peak(MEMORY), self.pod_labels(), peak(RSS))),
            UsageQuery::UnreclaimableMemory => {
                self.interval_peaks(|peak| format!("clamp_min({} - {}, 1)", peak(MEMORY), peak(ACTIVE_FILE)))
            }
            UsageQuery::MemoryPeakTime { pod, container } => self.raw_memory(pod, container),
            UsageQuery::MemoryRecent => self.sustained(&self.select(MEMORY)),
            UsageQuery::MemoryLastingPeak => peak(&self.held_level(&self.select(MEMORY)), &window),
            UsageQuery::MemoryTotalPeak => {
                peak(&self.sum_over_pods(&self.over("max_over_time", MEMORY, &window)), &window)
            }
            UsageQuery::PageCache => self.by_workload("max", &self.over("max_over_time", CACHE, &seconds(RECENT))),
            UsageQuery::CurrentSeries => self.with_workload_label(&self.select(MEMORY)),
            UsageQuery::RunningPods => self.running_pods(),
            UsageQuery::CpuRecent => self.sustained(&self.steady_cpu()),
            UsageQuery::CpuRecentWithStarts => self.sustained(&self.cpu(rate)),
            UsageQuery::CpuPeak => of_cpu(&irate, &|cpu| peak(cpu, BURST_STEP)),
            UsageQuery::CpuIntervalPeaks => {
                let peaks = of_cpu(&rate, &|cpu| format!("max_over_time(({cpu})[{interval}:{window}])"));
                format!("({peaks})[{span}:{interval}]")
            }
            UsageQuery::CpuTotalPeak => peak(&self.total_cpu(&irate), BURST_STEP),
            UsageQuery::CpuCounter => self.lowest_counter(),
            UsageQuery::LongLivedShare => self.long_lived_share(),
            UsageQuery::CpuStartup => self.startup_cpu(last_start.unwrap_or(self.period.end)),
            UsageQuery::CpuSamples => format!("({})[{span}:{window}]", self.busiest_pod(&self.cpu(rate))),
            UsageQuery::ThrottlingNow => self.by_workload("max", &self.throttled_share("3600s")),
            UsageQuery::ThrottledLimit => {
                let is_throttled = format!("{} >= 0.{HEAVY_THROTTLING}", self.throttled_share(&interval));
                self.limit_during("cpu", &is_throttled, &interval, &interval)
            }
            UsageQuery::Restarts => self.sum_over_pods(&self.state(RESTARTS, "", |series| {
                format!("max_over_time({series}[{span}]) - min_over_time({series}[{span}])")
            })),
            UsageQuery::OomReason => self.oom_reason(),
            UsageQuery::OomKills => {
                let seen = format!("max_over_time(({})[{span}:{RESTART_STEP}])", self.oom_kill());
                self.by_workload("count", &format!("{seen} or {}", self.oom_kill_at_any_time()))
            }
            UsageQuery::OomLimit => self.limit_during("memory", &self.oom_kill(), &window, RESTART_STEP),
            UsageQuery::ChildOomKills => self.sum_over_pods(&format!("clamp_max({}, 1)", self.child_kills())),
            UsageQuery::ChildOomLimit => self.child_oom_limit(),
            UsageQuery::ThrottlingPeak => self.throttling_peak(),
            UsageQuery::Timeline(signal) => self.timeline(*signal),
            UsageQuery::RecentTimeline(signal) => self.recent_timeline(*signal),
            UsageQuery::Incidents(incident) => self.incidents(*incident),
        }
    }

    fn span(&self) -> String {
        seconds(self.period.length(self.batch.intervals.len()))
    }

    fn select(&self, metric: &str) -> String {
        format!("{metric}{{{}}}", self.matchers)
    }

    fn over(&self, function: &str, metric: &str, range: &str) -> String {
        format!("{function}({}[{range}])", self.select(metric))
    }

    /// Applies `rate` to the CPU counters. Duplicates remain, for the caller's maximum.
    fn cpu(&self, rate: impl Fn(&str) -> String) -> String {
        let [whole, parts] = self.cpu_kinds(rate);
        format!("({whole}) or {parts}")
    }

    /// Applies `rate` to the counters of whole containers, and to those that cAdvisor exports per CPU, which are summed.
    fn cpu_kinds(&self, rate: impl Fn(&str) -> String) -> [String; 2] {
        let [whole, parts] =
            ["=~", "!~"].map(|operator| rate(&format!("{CPU}{{{},cpu{operator}\"total|\"}}", self.matchers)));
        let by = self.pod_labels();
        [whole, format!("sum by ({by},cluster) (max by ({by},cluster,cpu) ({parts}))")]
    }

    /// Applies `function` to a container metric of kube-state-metrics, for containers and for sidecars.
    fn state(&self, metric: &str, matchers: &str, function: impl Fn(&str) -> String) -> String {
        let of_family =
            |family| format!("({})", function(&format!("{family}_{metric}{{{}{matchers}}}", self.matchers)));
        STATE_FAMILIES.map(of_family).join(" or ")
    }

    /// The busiest pod's value in each interval, or each pod's. `value` gets a function that writes a metric's peak in
    /// the interval.
    fn interval_peaks(&self, value: impl Fn(&dyn Fn(&str) -> String) -> String) -> String {
        let (interval, is_aligned) = (seconds(self.period.interval), self.batch.is_aligned());
        let offset = offset(if is_aligned { self.period.alignment().unsigned_abs() } else { Duration::ZERO });
        let value = value(&|metric| format!("max_over_time({}[{interval}]{offset})", self.select(metric)));
        let peaks =
            if self.batch.query == UsageQuery::MemoryByPod { self.by_pod(&value) } else { self.busiest_pod(&value) };
        if is_aligned { format!("({peaks})[{}:{interval}]", self.span()) } else { peaks }
    }

    /// RSS lacks kernel memory, and the cache includes inactive pages that the working set lacks, so both ways give a
    /// lower bound. The second may be near zero, so it says nothing without the first.
    fn uncached_memory(&self) -> String {
        self.interval_peaks(|peak| {
            let (rss, by) = (format!("{} > 0", peak(RSS)), self.pod_labels());
            both(&rss, &format!("{} - {} and on ({by}) {rss}", peak(MEMORY), peak(CACHE)))
        })
    }

    fn raw_memory(&self, pod_name: &str, container_name: &str) -> String {
        let LabelNames { pod, container, .. } = &self.label_names;
        let (pod_name, container_name) = (quoted(pod_name), quoted(container_name));
        format!("{MEMORY}{{{},{pod}={pod_name},{container}={container_name}}}[{}]", self.matchers, self.span())
    }

    /// A container that starts has a new series, or, where the `id` label is dropped, continues its series from zero.
    /// The minimum shows both with one selector. Prometheus decodes every sample once per selector, whatever the step.
    fn lowest_counter(&self) -> String {
        let counter = self.cpu(|series| format!("min_over_time({series}[{}])", seconds(CPU_RATE_WINDOW)));
        format!("({})[{}:{}]", self.by_workload("min", &counter), self.span(), seconds(self.period.interval))
    }

    /// `value` of a counter's `series`, while its container has run for `age`.
    fn at_age(value: &str, series: &str, age: Duration) -> String {
        let age = seconds(age);
        format!("{value} and {series} offset {age} unless resets({series}[{age}]) > 0")
    }

    fn steady_cpu(&self) -> String {
        self.cpu(|series| Self::at_age(&format!("rate({series}[{}])", seconds(CPU_RATE_WINDOW)), series, STARTUP))
    }

    /// The sum over all pods. An HPA sets a starting pod aside, so it counts as the average of the others.
    fn total_cpu(&self, rate: &dyn Fn(&str) -> String) -> String {
        let started = self.cpu(|series| Self::at_age(&rate(series), series, CPU_RATE_WINDOW));
        let average = self.by_workload("avg", &self.merged(&started));
        format!("{average} * {}", self.by_workload("count", &self.merged(&self.cpu(rate))))
    }

    fn steady_throttled_share(&self) -> String {
        Self::at_age(&self.throttled_share(&seconds(CPU_RATE_WINDOW)), &self.select(CFS_PERIODS), STARTUP)
    }

    fn long_lived_share(&self) -> String {
        let (span, window) = (self.span(), seconds(CPU_RATE_WINDOW));
        let old = Self::at_age(&self.over("min_over_time", CPU, &window), &self.select(CPU), LONG_LIFE);
        let count = |range: String| self.by_workload("sum", &format!("clamp_max(count_over_time({range}), 1)"));
        format!("{} / {}", count(format!("({old})[{span}:{window}]")), count(format!("{}[{span}]", self.select(CPU))))
    }

    fn running_pods(&self) -> String {
        let oldest = |index: &usize| self.targets[*index].running.iter().take(MAX_RUNNING_PODS);
        let names = self.batch.targets.iter().flat_map(oldest).map(|(_, name)| escape_regex(name));
        let (pod, names) = (&self.label_names.pod, quoted(&names.collect::<Vec<_>>().join("|")));
        self.by_workload(
            "max",
            &format!("count_over_time({MEMORY}{{{},{pod}=~{names}}}[{}])", self.matchers, self.span()),
        )
    }

    /// The highest usage of the containers that started in the interval before `last_start`.
    fn startup_cpu(&self, last_start: Timestamp) -> String {
        let age = self.period.end.duration_since(last_start).unsigned_abs().saturating_sub(STARTUP);
        let (window, at, earlier) = (seconds(CPU_RATE_WINDOW), offset(age), offset(age + STARTUP));
        let starting =
            self.cpu(|series| format!("rate({series}[{window}]{at}) unless {series}{at} > {series}{earlier}"));
        let range = seconds(self.period.interval + STARTUP * 2);
        format!("max_over_time(({})[{range}:60s])", self.by_workload("max", &starting))
    }

    /// CFS counts only active periods. The divisor is at least one per second, so that a single burst of an idle
    /// container does not dominate the ratio.
    fn throttled_share(&self, range: &str) -> String {
        let rate = |metric| self.over("rate", metric, range);
        format!("{} / clamp_min({}, 1)", rate(THROTTLED_CFS_PERIODS), rate(CFS_PERIODS))
    }

    /// The last count of OOM-killed processes before `range`, searched for as far back as `gap`.
    fn earlier_child_kills(&self, range: &str, gap: Duration) -> String {
        format!("last_over_time({}[{}] offset {range})", self.select(OOM_EVENTS), seconds(gap))
    }

    /// A container that started within the period may have had kills before its first scrape.
    fn child_kills(&self) -> String {
        let kills = self.over("max_over_time", OOM_EVENTS, &self.span());
        format!("{kills} - {} or {kills}", self.earlier_child_kills(&self.span(), GAP_AT_START))
    }

    /// The highest limit at which a counter rose. It may have risen unseen, before the first scrape or in a long gap,
    /// and that is blamed on the lowest limit at which it was above zero.
    fn child_oom_limit(&self) -> String {
        let (window, by, span) = (seconds(CPU_RATE_WINDOW), self.pod_labels(), self.span());
        let kills = self.over("max_over_time", OOM_EVENTS, &window);
        let rose = format!("{kills} > {}", self.earlier_child_kills(&window, GAP));
        let limits = self.limits_while("memory", &format!("{kills} > 0"), &window);
        let lowest = format!("min by ({by}) (min_over_time(({limits})[{span}:{RESTART_STEP}]))");
        let unseen = self.by_workload("max", &format!("{lowest} and on ({by}) ({}) > 0", self.child_kills()));
        let seen = self.limit_during("memory", &rose, &window, RESTART_STEP);
        format!("max by ({}) ({})", self.workload_labels(), both(&seen, &unseen))
    }

    fn oom_reason(&self) -> String {
        let ever =
            |metric| self.state(metric, OOM_KILLED, |series| format!("max_over_time({series}[{}])", self.span()));
        let is_measured = self.state(RESTARTS, "", |series| format!("{series} * 0"));
        self.by_workload("max", &format!("{} or {} or {is_measured}", ever(LAST_TERMINATION), ever(TERMINATION)))
    }

    /// Containers that were just OOM-killed. This uses the termination reason, because cAdvisor's OOM counter
    /// disappears with the container. The reason stays set long after the kill, so it counts only with a recent
    /// restart, or in a new pod, which may restart before its first scrape.
    fn oom_kill(&self) -> String {
        let LabelNames { namespace, pod, .. } = &self.label_names;
        let window = CPU_RATE_WINDOW.as_secs();
        // By pod, because the series begin anew when kube-state-metrics moves.
        let by_pod =
            |metric, matchers, function: &dyn Fn(&str) -> String| self.merged(&self.state(metric, matchers, function));
        let reason = format!("({} > 0)", by_pod(LAST_TERMINATION, OOM_KILLED, &str::to_owned));
        let earlier = |series: &str| format!("max_over_time({series}[3600s] offset {window}s)");
        let earlier_restarts = by_pod(RESTARTS, "", &earlier);
        let across_series = format!("{} > {earlier_restarts}", by_pod(RESTARTS, "", &str::to_owned));
        // A StatefulSet's new pod has the name of the old one, and may have fewer restarts.
        let in_series = by_pod(RESTARTS, "", &|series| {
            format!("max_over_time({series}[{window}s]) > min_over_time({series}[{window}s])")
        });
        let restarted = format!("{reason} and ({across_series} or {in_series})");
        let is_recent = |metric| format!("{metric}{{{}}} > time() - {window}", self.pod_matchers);
        let created = format!("{reason} and on ({namespace},{pod}) ({})", POD_START_TIMES.map(is_recent).join(" or "));
        // Without a start time, a pod is new if it appears while its workload is being observed.
        let first_seen = self.with_workload_label(&format!("{reason} unless {earlier_restarts}"));
        let observed = self.with_workload_label(&earlier_restarts);
        let appeared = format!("{first_seen} and on ({}) {observed}", self.workload_labels());
        // A container that is not restarted, as in a Job, has no last termination.
        let [now, before] =
            [&str::to_owned as &dyn Fn(&str) -> String, &earlier].map(|at| by_pod(TERMINATION, OOM_KILLED, at));
        self.merged(&format!("({restarted}) or ({created}) or ({appeared}) or (({now} > 0) unless ({before} > 0))"))
    }

    /// Containers that have had both no restart and an OOM kill in the period, which also finds a kill in a long gap.
    /// The UID tells a StatefulSet's pod from its predecessor.
    fn oom_kill_at_any_time(&self) -> String {
        let (by, span) = (self.pod_labels(), self.span());
        let reason = self.state(LAST_TERMINATION, OOM_KILLED, |series| format!("max_over_time({series}[{span}]) > 0"));
        let fresh = self.state(RESTARTS, ",uid!=\"\"", |series| format!("min_over_time({series}[{span}]) == 0"));
        self.merged(&format!("({reason}) and on ({by},uid) ({fresh})"))
    }

    /// The highest limit at which `condition` held.
    fn limit_during(&self, resource: &str, condition: &str, window: &str, step: &str) -> String {
        let limits = self.limits_while(resource, condition, window);
        self.by_workload("max", &format!("max_over_time(({limits})[{}:{step}])", self.span()))
    }

    /// The limits of the containers for which `condition` holds. If a resize falls into the same `window`, the lower
    /// limit is blamed.
    fn limits_while(&self, resource: &str, condition: &str, window: &str) -> String {
        let resource = format!(",resource=\"{resource}\"");
        let limit = self.state(LIMITS, &resource, |series| format!("min_over_time({series}[{window}])"));
        format!("({limit}) and on ({}) ({condition})", self.pod_labels())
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

    fn sum_over_pods(&self, expression: &str) -> String {
        self.by_workload("sum", &self.merged(expression))
    }

    /// Each pod with its workload. The `cluster` label is kept to detect series from several clusters.
    fn by_pod(&self, expression: &str) -> String {
        let (by, pod) = (self.workload_labels(), &self.label_names.pod);
        format!("max by ({by},cluster,{pod}) ({})", self.with_workload_label(expression))
    }

    /// The maximum across pods, with the labels of `by_pod`.
    fn busiest_pod(&self, expression: &str) -> String {
        let (by, pod) = (self.workload_labels(), &self.label_names.pod);
        format!("max by ({by},cluster,{pod}) (topk by ({by},cluster) (1, {}))", self.with_workload_label(expression))
    }
}
