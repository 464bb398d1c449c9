//! The check that Prometheus has the series that the analysis needs.

use super::PreflightRunner;
use crate::core::analysis::evaluator::evaluators;
use crate::core::analysis::expected::ExpectedPods;
use crate::core::analysis::gate::ServerTiming;
use crate::core::analysis::policy::AnalysisPolicy;
use crate::core::analysis::preflight::{check_lookback, preflight, window};
use crate::core::analysis::selector::{SelectorScope, SeriesSelector};
use crate::core::model::pod::PodView;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::time::{after, elapsed};
use crate::metrics::{Metrics, MetricsError, connect, discover};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl PreflightRunner<'_> {
    /// A client for the configured Prometheus; `None` if the analysis needs none.
    pub fn metrics(&self, policy: &AnalysisPolicy, namespace: &str) -> Result<Option<Box<dyn Metrics>>, MetricsError> {
        if !policy.is_enabled() || !policy.prometheus.is_configured() {
            return Ok(None);
        }
        Ok(Some(Box::new(connect(&policy.prometheus, self.connection, namespace)?)))
    }

    /// Rejects an analysis that cannot reach a verdict, and measures Prometheus's scrape interval and clock skew.
    pub(super) async fn check_analysis(
        &self,
        preflight_report: &mut PreflightReport,
        spec: &RunSpec,
        pods: Vec<PodView>,
    ) -> Result<Option<ServerTiming>, PreflightError> {
        let policy = &spec.policy.analysis;
        if !policy.is_enabled() {
            return Ok(None);
        }
        let workload = &preflight_report.workload.reference;
        let evaluators = evaluators(policy);
        let selector = SeriesSelector {
            scope: SelectorScope::Workload(workload),
            source: &policy.prometheus,
            lookback: window(policy),
        };
        if evaluators.iter().all(|evaluator| evaluator.queries(&selector).is_empty()) {
            return Ok(Some(ServerTiming { interval: Duration::ZERO, skew: Duration::ZERO }));
        }
        let metrics =
            self.metrics(policy, &workload.namespace).map_err(|error| PreflightError::new(error.to_string()))?;
        let Some(metrics) = metrics else { return Err(self.prometheus_not_configured("the analysis").await) };
        let refused = PreflightError::AnalysisUnusable;
        check_lookback(policy, Duration::ZERO).map_err(refused)?;
        let sent_at = self.clock.now();
        let reported = metrics.time().await.map_err(|error| refused(error.to_string()))?;
        let now = self.clock.now();
        let mut server = ServerTiming { interval: Duration::ZERO, skew: skew(reported, sent_at, now) };
        // Every eligible pod will be a canary or a control, so all need metrics.
        let eligible = preflight_report.plan.eligible().map(|(pod, _)| &pod.uid).collect::<BTreeSet<_>>();
        let targeted = spec.recommendation.containers().keys().map(|name| name.as_str().into()).collect();
        let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect::<BTreeMap<_, _>>();
        let expected = ExpectedPods::new(workload, &targeted, &BTreeMap::new(), &eligible, &pods);
        for evaluator in &evaluators {
            let queries = evaluator.queries(&selector);
            if queries.is_empty() {
                continue;
            }
            let response = metrics.query_all(&queries, now).await.map_err(|error| refused(error.to_string()))?;
            let found = preflight(policy, &**evaluator, &expected, &response, server.skew).map_err(refused)?;
            server.interval = server.interval.max(found.server.interval);
            preflight_report.warnings.extend(found.warnings);
        }
        Ok(Some(server))
    }

    /// The error for an unconfigured Prometheus, with candidate Services for the user to choose from.
    pub(crate) async fn prometheus_not_configured(&self, needed_by: &str) -> PreflightError {
        let found = discover(self.connection).await.ok();
        let found =
            found.map(|all| all.into_iter().map(|one| (one.because, one.service.to_string())).collect::<Vec<_>>());
        PreflightError::PrometheusNotConfigured { needed_by: needed_by.to_owned(), candidates: found }
    }
}

/// The offset of the server's clock from the midpoint of the request.
pub fn skew(reported: Timestamp, sent_at: Timestamp, now: Timestamp) -> Duration {
    let middle = after(sent_at, elapsed(sent_at, now) / 2);
    elapsed(reported, middle).max(elapsed(middle, reported))
}
