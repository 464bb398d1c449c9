//! The queries for levels of usage: each pod's percentile or median, a histogram of all pods, and the recent hours.

use super::{ACTIVE_FILE, BURST_STEP, CACHE, MEMORY, QueryWriter, RSS, both, seconds};
use crate::core::analysis::usage::levels::BUCKETS_PER_E;
use crate::core::analysis::usage::{CPU_RATE_WINDOW, PERCENTILE, RECENT, UsageQuery};

impl QueryWriter<'_> {
    /// The series that a query of each pod's percentile reads, and its step. The two kinds of CPU counters stay apart,
    /// because combining them at every step would cost a third more.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other queries have no percentile")]
    fn samples(&self, query: &UsageQuery) -> (Vec<String>, String) {
        let (window, interval) = (seconds(CPU_RATE_WINDOW), seconds(self.period.interval));
        // A step needs a sample of its own, or the last two of a run would count for five more minutes.
        let between_samples =
            |series: &str| format!("irate({series}[{window}]) and (count_over_time({series}[{BURST_STEP}]) > 0)");
        match query {
            UsageQuery::CpuPercentile => (self.cpu_kinds(|series| format!("rate({series}[{window}])")).into(), window),
            UsageQuery::CpuOfJobs => (self.cpu_kinds(between_samples).into(), BURST_STEP.to_owned()),
            UsageQuery::CpuSteady => (vec![self.steady_cpu()], window),
            UsageQuery::Throttling => (vec![self.throttled_share(&interval)], interval),
            UsageQuery::SteadyThrottling => (vec![self.steady_throttled_share()], window),
            UsageQuery::UncachedPercentile => (vec![self.memory_without_cache(&window)], window),
            _ => (vec![self.over("max_over_time", MEMORY, &window)], window),
        }
    }

    fn quantiles(&self, query: &UsageQuery, rank: usize) -> String {
        let ((kinds, step), span) = (self.samples(query), self.span());
        let quantiles =
            kinds.iter().map(|kind| format!("quantile_over_time(0.{rank}, ({})[{span}:{step}])", self.merged(kind)));
        self.by_pod(&quantiles.reduce(|first, second| both(&first, &second)).unwrap_or_default())
    }

    pub(super) fn percentiles(&self, query: &UsageQuery) -> String {
        self.quantiles(query, PERCENTILE)
    }

    pub(super) fn medians(&self, query: &UsageQuery) -> String {
        self.quantiles(query, 50)
    }

    /// The label `le` has the number of the bucket.
    pub(super) fn histogram(&self, query: &UsageQuery) -> String {
        let ((kinds, step), by) = (self.samples(query), self.workload_labels());
        let pods = kinds.iter().map(|kind| self.merged(kind)).collect::<Vec<_>>().join(" or ");
        let bucket = format!("ceil(ln(clamp_min(({pods}) * {}, 1)) * {BUCKETS_PER_E})", query.scale());
        // After the first step, Prometheus 2.34 loses a grouping label that sorts after the label of the value.
        let counts = format!("count_values by ({by}) (\"zz_bucket\", {})", self.with_workload_label(&bucket));
        let total = format!("sum_over_time(({counts})[{}:{step}])", self.span());
        format!(r#"label_replace({total}, "le", "$1", "zz_bucket", "(.*)")"#)
    }

    /// [`Self::held_level`] at each step of the recent hours.
    pub(super) fn sustained(&self, series: &str) -> String {
        format!("({})[{}:{}]", self.held_level(series), seconds(RECENT), seconds(CPU_RATE_WINDOW))
    }

    /// The highest level that a pod has held for three quarters of the last hour.
    pub(super) fn held_level(&self, series: &str) -> String {
        let window = seconds(CPU_RATE_WINDOW);
        let hour = format!("({})[3600s:{window}]", self.merged(series));
        let held = format!("quantile_over_time(0.25, {hour}) and (count_over_time({hour}) >= 9)");
        self.by_workload("max", &held)
    }

    /// The highest of the three bounds of the memory without cache, or the working set where a pod has no RSS.
    fn memory_without_cache(&self, window: &str) -> String {
        let [working_set, rss, cache, active] =
            [MEMORY, RSS, CACHE, ACTIVE_FILE].map(|metric| self.merged(&self.over("max_over_time", metric, window)));
        let others = self.merged(&both(&format!("{working_set} - {cache}"), &format!("{working_set} - {active}")));
        let bounds = self.merged(&both(&rss, &others));
        format!("({bounds} and ({rss} > 0)) or {working_set}")
    }
}
