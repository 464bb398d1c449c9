//! Execution of the usage history queries that `core` defines.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Semaphore;

use super::preflight::PreflightRunner;
use crate::core::analysis::selector::SelectorScope;
use crate::core::analysis::source::PrometheusSource;
use crate::core::preflight::RunSpec;
use crate::core::preflight::error::PreflightError;
use crate::core::usage::{Period, UsageHistory, UsageReader, UsageTarget, WorkloadUsage};
use crate::metrics::{Metrics as _, MetricsError, MetricsErrorKind, Prometheus, connect};

/// The limit on concurrent history queries, each of which may scan weeks of data.
const CONCURRENCY: usize = 4;

/// The permits that apply the limit across the concurrent runs of a fleet.
pub const fn query_permits() -> Semaphore {
    Semaphore::const_new(CONCURRENCY)
}

/// Receives the number of finished queries and the total, which grows when a query is split.
pub(crate) type QueryProgress<'a> = &'a (dyn Fn(usize, usize) + Sync);

impl PreflightRunner<'_> {
    /// The usage history of each spec's containers. All specs must have the same Prometheus settings.
    pub(crate) async fn usage_histories(
        &self,
        specs: &[&RunSpec],
        span: Duration,
        notices: &mut Vec<String>,
        progress: QueryProgress<'_>,
    ) -> Result<Vec<Vec<UsageHistory>>, PreflightError> {
        let Some(source) = specs.first().map(|spec| &spec.policy.analysis.prometheus) else { return Ok(Vec::new()) };
        let targets = specs.iter().map(|spec| UsageTarget::for_history(spec.recommendation.workload.clone()));
        let usage = self.usage(source, &targets.collect::<Vec<_>>(), span, notices, progress).await?;
        let histories = |(spec, usage): (&&RunSpec, WorkloadUsage)| {
            spec.recommendation.containers().iter().map(|(name, target)| usage.history(name, target)).collect()
        };
        Ok(specs.iter().zip(usage).map(histories).collect())
    }

    /// The usage of each target over the `span` that ends now. A discovered Prometheus is named in `notices`.
    pub async fn usage(
        &self,
        source: &PrometheusSource,
        targets: &[UsageTarget],
        span: Duration,
        notices: &mut Vec<String>,
        progress: QueryProgress<'_>,
    ) -> Result<Vec<WorkloadUsage>, PreflightError> {
        let period = Period::new(self.clock.now(), span);
        let mut workloads = targets.iter().filter(|target| !target.queries.is_empty()).map(|target| &target.workload);
        let scope = match (workloads.next(), workloads.next()) {
            (None, _) => return Ok(vec![WorkloadUsage::new(period); targets.len()]),
            (Some(only), None) => SelectorScope::Workload(only),
            // Discovery probes the whole namespace, because the first workload may have no series.
            (Some(first), Some(_)) => SelectorScope::Namespace(&first.namespace),
        };
        let source = &self.find_prometheus(source, scope, "usage history", notices).await?;
        let reader = UsageReader::new(targets, source, period);
        let connect = |namespace: &str| connect(source, self.connection, namespace);
        let usage = Box::pin(read_usage(reader, connect, self.query_permits, progress)).await;
        usage.map_err(|error| PreflightError::MetricsUnavailable(error.to_string()))
    }
}

/// Sends the reader's queries. `connect` gets the namespace of a query, or an empty string if it spans several.
pub async fn read_usage(
    mut reader: UsageReader<'_>,
    connect: impl Fn(&str) -> Result<Prometheus, MetricsError>,
    permits: &Semaphore,
    progress: QueryProgress<'_>,
) -> Result<Vec<WorkloadUsage>, MetricsError> {
    let (mut clients, mut in_flight, mut finished) = (BTreeMap::new(), FuturesUnordered::new(), 0);
    loop {
        while in_flight.len() < CONCURRENCY
            && let Some(batch) = reader.next_batch()
        {
            let client = match clients.entry(reader.namespace(&batch).unwrap_or_default()) {
                Entry::Occupied(entry) => Arc::clone(entry.get()),
                Entry::Vacant(entry) => {
                    let client = connect(entry.key())?.with_points();
                    Arc::clone(entry.insert(Arc::new(client)))
                }
            };
            let (expression, at) = reader.query(&batch);
            in_flight.push(async move {
                let _permit = permits.acquire().await;
                (batch, client.instant_query(&expression, at).await)
            });
        }
        progress(finished, finished + in_flight.len() + reader.pending());
        let Some((batch, result)) = in_flight.next().await else { return Ok(reader.finish()) };
        finished += 1;
        let error = match result {
            Ok(result) => {
                reader.record(&batch, &result);
                continue;
            }
            Err(error) => error,
        };
        // A multi-tenant proxy accepts one namespace per query.
        let needs_single_namespace =
            matches!(error.kind, MetricsErrorKind::Forbidden { .. }) && reader.namespace(&batch).is_none();
        if error.kind == MetricsErrorKind::Partial {
            reader.mark_incomplete(&batch, &error.to_string());
        } else if error.is_too_expensive() || needs_single_namespace {
            reader.split(&batch, &error.to_string());
            if reader.has_failed() {
                return Err(error);
            }
        } else {
            return Err(error);
        }
    }
}
