//! The queries for rare events: restarts, OOM kills and evictions, and the limits at which they happened.
//!
//! Most join several metrics at every step, so they are sent only after a guard has found something.
//!
//! A kill can happen before the first scrape, or in a gap of over an hour.
//!
//! - The kill of a child process is then blamed on the lowest limit at which the container's count was above zero.
//! - The kill of a container has no known limit. It is found if the history also has that pod, by its `uid` label,
//!   before its first restart.

use super::{QueryWriter, STEP};
use crate::core::analysis::series::metric_names::{
    LAST_TERMINATION, LIMITS, OOM_EVENTS, POD_START_TIMES, POD_STATUS_REASON, RESTARTS, TERMINATION, of_sidecars,
};
use crate::core::analysis::source::LabelNames;
use crate::core::analysis::usage::{CPU_RATE_WINDOW, HEAVY_THROTTLING, Incident};

const OOM_KILLED: &str = ",reason=\"OOMKilled\"";

/// How far to look for a counter's last sample before a gap, in seconds: at each step, and at the start of a range.
const GAP: i64 = 3600;
const GAP_AT_START: i64 = 24 * 3600;

impl QueryWriter<'_> {
    /// Applies `function` to a container metric of kube-state-metrics, for containers and for sidecars.
    fn state(&self, metric: &str, matchers: &str, function: impl Fn(&str) -> String) -> String {
        let names = [metric.to_owned(), of_sidecars(metric)];
        names.map(|name| format!("({})", function(&format!("{name}{{{}{matchers}}}", self.matchers)))).join(" or ")
    }

    /// Applies `function` and then `reduce` to the restart counts of kube-state-metrics, and to those of the metric set.
    fn restarts(&self, function: impl Fn(&str) -> String, reduce: impl Fn(&Self, &str) -> String) -> String {
        let of_state = reduce(self, &self.state(RESTARTS, "", &function));
        if self.source.metric_set.is_default() {
            return of_state;
        }

        let own = Self::with_labels_of(RESTARTS, self.query, self.range, self.workloads, self.source);
        format!("{of_state} or {}", reduce(&own, &function(&own.select(RESTARTS))))
    }

    /// A series for each pod that has just had the incident.
    pub(super) fn incidents(&self, incident: Incident) -> String {
        match incident {
            Incident::OomKill => self.oom_kill(),
            Incident::ChildOomKill => self.merged(&self.child_kill()),
            // The count falls when a StatefulSet's new pod continues the series.
            Incident::Restart => self
                .restarts(|series| format!("{series} > last_over_time({series}[{GAP}s] offset {STEP}s)"), Self::merged),
            // The pod keeps the reason until it is deleted.
            Incident::Eviction => {
                let now = self.was_evicted(&format!("[{STEP}s]"));
                let earlier = self.was_evicted(&format!("[{GAP}s] offset {STEP}s"));
                format!("({now}) unless ({earlier})")
            }
        }
    }

    /// By pod, because kube-state-metrics may move.
    pub(super) fn was_evicted(&self, range: &str) -> String {
        let LabelNames { namespace, pod, .. } = &self.label_names;
        let series = format!("{POD_STATUS_REASON}{{{},reason=\"Evicted\"}}", self.pod_matchers);
        format!("max by ({namespace},{pod}) (max_over_time({series}{range})) > 0")
    }

    pub(super) fn has_restarted(&self) -> String {
        self.restarts(|series| format!("{series} > 0"), |writer, counts| writer.by_workload("max", counts))
    }

    pub(super) fn restart_count(&self, operator: &str) -> String {
        self.restarts(
            |series| format!("{operator}_over_time({series}[{}s])", self.length()),
            |writer, counts| format!("{operator} by ({},uid) ({counts})", writer.pod_labels()),
        )
    }

    pub(super) fn has_state(&self) -> String {
        self.by_workload("max", &self.state(RESTARTS, "", str::to_owned))
    }

    pub(super) fn oom_reason(&self) -> String {
        let [last, current] = [LAST_TERMINATION, TERMINATION].map(|metric| {
            self.state(metric, OOM_KILLED, |series| format!("max_over_time({series}[{}s]) > 0", self.length()))
        });
        self.by_uid(&format!("{last} or {current}"))
    }

    pub(super) fn before_first_restart(&self) -> String {
        self.by_uid(
            &self.state(RESTARTS, ",uid!=\"\"", |series| format!("min_over_time({series}[{}s]) == 0", self.length())),
        )
    }

    pub(super) fn restarted_after_oom(&self) -> String {
        self.by_uid(
            &self.state(LAST_TERMINATION, OOM_KILLED, |series| {
                format!("max_over_time({series}[{}s]) > 0", self.length())
            }),
        )
    }

    /// The UID tells a StatefulSet's pod from its predecessor.
    fn by_uid(&self, expression: &str) -> String {
        format!("max by ({},uid) ({expression})", self.pod_labels())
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

    pub(super) fn oom_limit(&self) -> String {
        self.by_workload("max", &self.limits_while("memory", &self.oom_kill(), STEP))
    }

    pub(super) fn has_child_kills(&self) -> String {
        self.by_workload("max", &format!("{} > 0", self.over("max_over_time", OOM_EVENTS, self.length())))
    }

    /// A container that started within the range may have had kills before its first scrape.
    pub(super) fn child_kills(&self) -> String {
        let kills = self.over("max_over_time", OOM_EVENTS, self.length());
        let earlier = self.earlier_child_kills(self.length(), GAP_AT_START);
        format!("{} > 0", self.merged(&format!("{kills} - {earlier} or {kills}")))
    }

    fn child_kill(&self) -> String {
        format!("{} > {}", self.over("max_over_time", OOM_EVENTS, STEP), self.earlier_child_kills(STEP, GAP))
    }

    /// The last count of OOM-killed processes before `window`, searched for as far back as `gap`.
    fn earlier_child_kills(&self, window: i64, gap: i64) -> String {
        format!("last_over_time({}[{gap}s] offset {window}s)", self.select(OOM_EVENTS))
    }

    pub(super) fn child_oom_limit(&self) -> String {
        self.by_workload("max", &self.limits_while("memory", &self.child_kill(), STEP))
    }

    pub(super) fn limit_since_child_kill(&self) -> String {
        let has_kills = format!("{} > 0", self.over("max_over_time", OOM_EVENTS, STEP));
        self.merged(&self.limits_while("memory", &has_kills, STEP))
    }

    pub(super) fn throttled_limit(&self, interval: i64) -> String {
        let is_throttled = format!("{} >= 0.{HEAVY_THROTTLING}", self.throttled_share(interval));
        self.by_workload("max", &self.limits_while("cpu", &is_throttled, interval))
    }

    /// The limits of the containers for which `condition` holds. If a resize falls into the same `window`, the lower
    /// limit is blamed.
    fn limits_while(&self, resource: &str, condition: &str, window: i64) -> String {
        let resource = format!(",resource=\"{resource}\"");
        let limit = self.state(LIMITS, &resource, |series| format!("min_over_time({series}[{window}s])"));
        format!("({limit}) and on ({}) ({condition})", self.pod_labels())
    }
}
