//! The analysis in preflight: finds Prometheus, resolves `auto`, and checks that the series exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::PreflightRunner;
use crate::core::analysis::auto::{self, Availability, Candidate};
use crate::core::analysis::caveat::GapReason;
use crate::core::analysis::choice::Strictness;
use crate::core::analysis::evaluator::{evaluators, reads_container_metrics};
use crate::core::analysis::evaluators::IDLE_PODS;
use crate::core::analysis::http::HttpSource;
use crate::core::analysis::measurement::expected::ExpectedPods;
use crate::core::analysis::measurement::gate::ServerTiming;
use crate::core::analysis::policy::{AnalysisPolicy, Chosen, EvaluatorSpec};
use crate::core::analysis::preflight::{self, MetricsPreflight, check_lookback, check_skew, query_range};
use crate::core::analysis::series::metric_names::{CPU, MEMORY};
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::series::{Evaluation, HistoryQuery};
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::clusters::MixedClusters;
use crate::core::analysis::source::coverage::Coverage;
use crate::core::base::time::elapsed;
use crate::core::model::pod::PodView;
use crate::core::model::resources::ResourceKey;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::metrics::{ClockReading, DiscoveryFailure, Metrics, MetricsError, Prometheus, detect, discover};

impl Strictness {
    /// A limit throttles as soon as a load begins, so its evaluator stays even for idle pods.
    fn availability(self, candidate: &Candidate, checked: Result<MetricsPreflight, GapReason>) -> Availability {
        match checked {
            Ok(checked) if checked.lacks_load && self == Self::BestEffort && !is_throttling(candidate) => {
                Availability::Unavailable(GapReason::Other(IDLE_PODS.to_owned()))
            }
            Ok(checked) => checked.availability,
            Err(reason) => Availability::Unavailable(reason),
        }
    }
}

fn is_throttling(candidate: &Candidate) -> bool {
    candidate.lowered_key == Some(ResourceKey::LimitsCpu)
}

impl PreflightRunner<'_> {
    /// A client for the configured Prometheus; `None` if the analysis needs none.
    pub fn metrics(&self, policy: &AnalysisPolicy, namespace: &str) -> Result<Option<Box<dyn Metrics>>, MetricsError> {
        if !policy.is_enabled() || !policy.prometheus.is_configured() {
            return Ok(None);
        }
        Ok(Some(Box::new(self.prometheus.connect(&policy.prometheus, self.connection, namespace)?)))
    }

    /// The Prometheus to use for these pods: `source` if it is configured, or else the first discovered server that has
    /// their series. A discovered server is reported in `notices`.
    pub(crate) async fn find_prometheus(
        &self,
        source: &PrometheusSource,
        scope: SelectorScope<'_>,
        needed_by: &str,
        notices: &mut Vec<String>,
    ) -> Result<PrometheusSource, PreflightError> {
        if source.is_configured() {
            return Ok(source.clone());
        }
        let selector = SeriesSelector { scope, source, lookback: Duration::ZERO };
        let discovered = match self.cluster.services(self.connection).await {
            Ok(services) => discover(self.prometheus, self.connection, &services, &selector, self.clock.now()).await,
            Err(error) => Err(DiscoveryFailure {
                reason: format!("discovery failed: {error}"),
                candidates: Vec::new(),
                lacks_series: false,
                check: None,
            }),
        };
        let source = match discovered {
            Ok(source) => source,
            Err(DiscoveryFailure { reason, candidates, lacks_series, check }) => {
                let needed_by = needed_by.to_owned();
                let provider_hint = self.cluster.prometheus_hint(self.connection).await;
                return Err(PreflightError::PrometheusNotConfigured {
                    needed_by,
                    reason,
                    candidates,
                    provider_hint,
                    lacks_series,
                    check,
                });
            }
        };
        let notice = format!("Using the discovered Prometheus: {source}");
        if !notices.contains(&notice) {
            notices.push(notice);
        }
        Ok(source)
    }

    /// A copy of `spec` with its Prometheus source set, by discovery if none is configured.
    pub(crate) async fn with_prometheus(
        &self,
        spec: &RunSpec,
        needed_by: &str,
        notices: &mut Vec<String>,
    ) -> Result<RunSpec, PreflightError> {
        let (source, scope) =
            (&spec.policy.analysis.prometheus, SelectorScope::Workload(&spec.recommendation.workload));
        let prometheus = self.find_prometheus(source, scope, needed_by, notices).await?;
        let mut spec = spec.clone();
        spec.policy.analysis.prometheus = prometheus;
        Ok(spec)
    }

    /// Resolves the analysis settings and rejects those that cannot reach a verdict. Measures Prometheus's scrape
    /// interval, ingestion delay and clock skew.
    pub(super) async fn check_analysis(
        &self,
        report: &mut PreflightReport,
        spec: &RunSpec,
        pods: Vec<PodView>,
        strictness: Strictness,
    ) -> Result<Option<ServerTiming>, PreflightError> {
        let mut timing = ServerTiming::default();
        if !spec.policy.analysis.needs_prometheus() {
            return Ok(spec.policy.analysis.is_enabled().then_some(timing));
        }
        let unusable = PreflightError::AnalysisUnusable;
        let mut policy = self.with_prometheus(spec, "the analysis", &mut report.notices).await?.policy.analysis;
        let metrics =
            self.prometheus.connect(&policy.prometheus, self.connection, &spec.recommendation.workload.namespace);
        let metrics = metrics.map_err(|error| PreflightError::MetricsUnavailable(error.to_string()))?;
        // The scrape interval is not known yet, so this checks the lookback against the collection lag only.
        check_lookback(&policy, Duration::ZERO).map_err(unusable)?;
        let reading = metrics.read_clock().await.map_err(query_failed)?;
        let now = self.clock.now();
        timing.skew = skew(reading, now);
        check_skew(timing.skew).map_err(unusable)?;
        let expected = &expected_pods(report, spec, pods);
        let (metrics, coverage) =
            Box::pin(with_metric_set(metrics, &mut policy, expected, now, &mut report.notices)).await?;
        let probe = SeriesProbe { metrics: &metrics, expected, now, skew: timing.skew };
        // Only the probe below may set this.
        policy.http_metrics = None;
        if policy.selects(auto::NAME) || policy.uses_request_metrics() {
            policy.http_metrics = probe.http_source(&policy).await.map_err(query_failed)?.map(HttpSource::to_stored);
        }
        for evaluator in &policy.evaluators {
            for checked in probe.check(&policy, evaluator).await.map_err(query_failed)? {
                let checked = checked.map_err(|reason| unusable(reason.to_string()))?;
                merge_result(&checked, &mut timing, report);
                report.input_warnings.extend(checked.availability_warning(&evaluator.name));
            }
        }
        if policy.selects(auto::NAME) {
            let (mut results, mut was_idle) = (Vec::new(), false);
            for candidate in auto::candidates(&policy, &report.lowered_values(spec)) {
                for checked in probe.check(&policy, &candidate.spec).await.map_err(query_failed)? {
                    let checked = checked.inspect(|checked| merge_result(checked, &mut timing, report));
                    was_idle |= is_throttling(&candidate) && checked.as_ref().is_ok_and(|checked| checked.lacks_load);
                    results.push((candidate.clone(), strictness.availability(&candidate, checked)));
                }
            }
            auto::name_missing_series(&mut results, &policy, coverage);
            if !report.plan.has_control_group() {
                auto::without_control_group(&mut results);
            }
            let selection = auto::select(&policy, results);
            if strictness == Strictness::Required {
                selection.refusal().map_or(Ok(()), |reason| Err(unusable(reason)))?;
            } else if let Some(gap) = selection.gap_without_metrics() {
                report.not_checked.push(gap);
                return Ok(None);
            }
            policy.evaluators = selection.evaluators;
            policy.chosen = Chosen { was_idle: was_idle && strictness == Strictness::BestEffort, ..selection.chosen };
            announce_evaluators(report, selection.summary);
            report.not_checked.extend(selection.not_checked);
        }
        policy.http_metrics = policy.http_metrics.take().filter(|_| policy.uses_request_metrics());
        report.notices.extend(preflight::delay_notice(&timing));
        report.resolved_analysis = Some(policy);
        Ok(Some(timing))
    }
}

fn query_failed(error: MetricsError) -> PreflightError {
    error.into_refusal(PreflightError::AnalysisUnusable)
}

fn announce_evaluators(report: &mut PreflightReport, summary: String) {
    report.evaluator_notice = Some(report.notices.len());
    report.notices.push(summary);
}

/// Detects the names of the pods' container metrics, and gives them to the policy and the client.
async fn with_metric_set(
    metrics: Prometheus,
    policy: &mut AnalysisPolicy,
    expected: &ExpectedPods,
    now: Timestamp,
    notices: &mut Vec<String>,
) -> Result<(Prometheus, Coverage), PreflightError> {
    if !reads_container_metrics(policy) {
        return Ok((metrics, Coverage::ThesePods));
    }

    let scope = SelectorScope::Workload(&expected.workload);
    let selector = SeriesSelector { scope, source: &policy.prometheus, lookback: Duration::ZERO };
    let detected = detect(&metrics, &selector, now).await;
    let detected = detected.map_err(|error| PreflightError::AnalysisUnusable(error.to_string()))?;
    notices.extend(detected.notice());
    policy.prometheus.metric_set = detected.set;

    let metrics = metrics.for_namespace(&expected.workload.namespace, &policy.prometheus.naming());
    check_one_cluster(&metrics, &policy.prometheus, expected, now).await.map_err(PreflightError::AnalysisUnusable)?;
    Ok((metrics, detected.coverage))
}

/// With namesakes in another cluster, no measurement of the pods can be trusted.
async fn check_one_cluster(
    metrics: &Prometheus,
    source: &PrometheusSource,
    expected: &ExpectedPods,
    now: Timestamp,
) -> Result<(), String> {
    let selector =
        SeriesSelector { scope: SelectorScope::Workload(&expected.workload), source, lookback: Duration::ZERO };
    for signal in [MEMORY, CPU] {
        let query = HistoryQuery { expression: selector.select(signal), evaluation: Evaluation::At(now) };
        let series = metrics.history_query(&query).await.map_err(|error| error.to_string())?.series;
        if !series.is_empty() {
            return MixedClusters::for_canary(&series, expected).map_or(Ok(()), |mixed| Err(mixed.to_string()));
        }
    }
    Ok(())
}

/// Keeps the longest interval and delay, and adds the usage and the warnings that are new.
fn merge_result(checked: &MetricsPreflight, timing: &mut ServerTiming, report: &mut PreflightReport) {
    timing.interval = timing.interval.max(checked.server.interval);
    timing.delay = timing.delay.max(checked.server.delay);
    report.usage.merge(&checked.usage);

    let warnings = &mut report.input_warnings;
    let new = checked.warnings.iter().filter(|warning| !warnings.contains(warning)).cloned().collect::<Vec<_>>();
    warnings.extend(new);
}

/// The pods that need metrics: all eligible ones, since each will be a canary or a control.
pub(super) fn expected_pods(report: &PreflightReport, spec: &RunSpec, pods: Vec<PodView>) -> ExpectedPods {
    let eligible = report.plan.eligible().map(|(pod, _)| &pod.uid).collect::<BTreeSet<_>>();
    let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect::<BTreeMap<_, _>>();
    let (workload, target) = (&report.workload.reference, spec.recommendation.containers());
    let targeted = target.keys().map(|name| name.as_str().into()).collect();
    let no_canaries = BTreeMap::new();
    ExpectedPods::new(workload, &targeted, &no_canaries, &eligible, &pods).with_target(target)
}

/// Asks Prometheus which series the workload's pods have.
struct SeriesProbe<'a> {
    metrics: &'a dyn Metrics,
    expected: &'a ExpectedPods,
    now: Timestamp,
    skew: Duration,
}

impl SeriesProbe<'_> {
    fn selector<'a>(&'a self, policy: &'a AnalysisPolicy) -> SeriesSelector<'a> {
        let scope = SelectorScope::Workload(&self.expected.workload);
        SeriesSelector { scope, source: &policy.prometheus, lookback: query_range(policy) }
    }

    async fn http_source(&self, policy: &AnalysisPolicy) -> Result<Option<HttpSource>, MetricsError> {
        let pods = self.expected.pods.iter().map(|pod| &*pod.name).collect::<BTreeSet<_>>();
        find_http_source(self.metrics, &self.selector(policy), self.now, |pod| pods.contains(pod)).await
    }

    /// Runs the queries of each evaluator that `spec` expands to. An inner error says why that evaluator is unusable.
    async fn check(
        &self,
        policy: &AnalysisPolicy,
        spec: &EvaluatorSpec,
    ) -> Result<Vec<Result<MetricsPreflight, GapReason>>, MetricsError> {
        let spec_policy = AnalysisPolicy { evaluators: vec![spec.clone()], ..policy.clone() };
        if spec_policy.uses_request_metrics() && spec_policy.http_metrics.is_none() {
            return Ok(vec![Err(GapReason::NoRequestMetrics)]);
        }
        let mut results = Vec::new();
        for evaluator in evaluators(&spec_policy) {
            let queries = evaluator.queries(&self.selector(&spec_policy));
            if !queries.is_empty() {
                let response = self.metrics.query_all(&queries, self.now).await?;
                results.push(preflight::preflight(
                    policy,
                    &*evaluator,
                    self.expected,
                    &response,
                    (self.now, self.skew),
                ));
            }
        }
        Ok(results)
    }
}

/// The first kind of HTTP metrics, in order of preference, that has series for an expected pod.
pub(crate) async fn find_http_source(
    metrics: &dyn Metrics,
    selector: &SeriesSelector<'_>,
    now: Timestamp,
    is_expected: impl Fn(&str) -> bool,
) -> Result<Option<HttpSource>, MetricsError> {
    for source in HttpSource::all() {
        let response = metrics.instant_query(&source.probe_query(selector), now).await?;
        if response.series.iter().any(|series| is_expected(source.pod_name(&series.labels))) {
            return Ok(Some(source));
        }
    }
    Ok(None)
}

/// The absolute offset of the server's clock from the local time at the midpoint of a request that ended `now`.
pub(crate) fn skew(ClockReading { server_time, round_trip }: ClockReading, now: Timestamp) -> Duration {
    let middle = now.checked_sub(round_trip / 2).unwrap_or(now);
    elapsed(server_time, middle).max(elapsed(middle, server_time))
}
