//! Execution of the usage history queries that `core` defines.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Semaphore;

use super::preflight::PreflightRunner;
use crate::core::analysis::coverage::{Coverage, Detected};
use crate::core::analysis::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::usage::{Figure, Period, UsageHistory, UsageReader, UsageTarget, WorkloadUsage};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::RunSpec;
use crate::core::preflight::error::PreflightError;
use crate::metrics::{MetricsError, MetricsErrorKind, Prometheus, detect};

/// The limit on concurrent history queries, each of which may scan weeks of data.
const CONCURRENCY: usize = 4;

/// The limit on concurrent reads of workloads.
const CONCURRENT_READS: usize = 16;

/// How far back the metric set is looked for, if no pod has series now.
const MAX_PROBED_SPAN: Duration = Duration::from_hours(5 * 24);

/// The permits that apply the limit across the concurrent runs of a fleet.
pub const fn query_permits() -> Semaphore {
    Semaphore::const_new(CONCURRENCY)
}

/// Receives the number of finished queries and the total, which grows with split and follow-up queries.
pub(crate) type QueryProgress<'a> = &'a (dyn Fn(usize, usize) + Sync);

/// Receives the index of each target with its usage, as soon as that is complete. What it does not keep takes no memory.
pub(crate) type UsageConsumer<'a> = &'a mut (dyn FnMut(usize, WorkloadUsage) + Send);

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
        let mut targets = Vec::new();
        for chunk in specs.chunks(CONCURRENT_READS) {
            targets.extend(
                join_all(chunk.iter().map(|spec| self.history_target(&spec.recommendation.workload, span))).await,
            );
        }
        if self.is_read_only {
            for (target, spec) in targets.iter_mut().zip(specs) {
                target.add_risk_figures(spec.recommendation.containers());
            }
        }
        let only = if let [spec] = specs { Some(&spec.recommendation.workload) } else { None };
        if let [target] = &mut targets[..] {
            target.figures.insert(Figure::MemoryPeakTime);
        }

        let mut histories = vec![Vec::new(); specs.len()];
        self.usage(source, &targets, only, notices, progress, &mut |index, usage| {
            let containers = specs[index].recommendation.containers().iter();
            histories[index] = containers.map(|(name, values)| usage.history(name, values)).collect();
        })
        .await?;
        Ok(histories)
    }

    /// A failed read leaves the pods unknown. The caller's preflight makes the same reads, and reports the error.
    async fn history_target(&self, reference: &WorkloadRef, span: Duration) -> UsageTarget {
        let target = UsageTarget::for_history(reference, span);
        let Ok(Some(workload)) = self.cluster.get_cached(reference).await else { return target };
        let pods = self.cluster.cached_pods(&workload).await.unwrap_or_default();
        target.with_pods(pods.iter().filter(|pod| workload.owns(pod)))
    }

    /// Reads the usage of each target until now. A discovered Prometheus is named in `notices`. `only` is
    /// the workload, if it is the only target.
    pub async fn usage(
        &self,
        source: &PrometheusSource,
        targets: &[UsageTarget],
        only: Option<&WorkloadRef>,
        notices: &mut Vec<String>,
        progress: QueryProgress<'_>,
        consume: UsageConsumer<'_>,
    ) -> Result<(), PreflightError> {
        let now = self.clock.now();
        let Some(first) = targets.iter().find(|target| !target.figures.is_empty()) else {
            for (index, target) in targets.iter().enumerate() {
                consume(index, WorkloadUsage::new(Period::new(now, target.span)));
            }
            return Ok(());
        };

        // With several targets, discovery probes the whole namespace, because the first may have no series.
        let scope = only.map_or(SelectorScope::Namespace(&first.namespace), SelectorScope::Workload);
        let mut source = self.find_prometheus(source, scope, "usage history", notices).await?;
        let detected = Box::pin(self.detect_for_history(&source, scope, first.span)).await.map_err(unavailable)?;
        source.metric_set = detected.set;

        let reader = UsageReader::new(targets, &source, now);
        let connect = |namespace: &str| self.prometheus.connect(&source, self.connection, namespace);
        let mut has_data = false;
        Box::pin(read_usage(reader, connect, self.query_permits, progress, &mut |index, mut usage| {
            has_data |= usage.coverage == Coverage::ThesePods;
            if usage.coverage != Coverage::ThesePods && detected.coverage == Coverage::NoKnownMetrics {
                usage.coverage = Coverage::NoKnownMetrics;
            }
            consume(index, usage);
        }))
        .await
        .map_err(unavailable)?;

        // The probe has seen only one namespace, and only its last days.
        let coverage = if has_data { Coverage::ThesePods } else { detected.coverage };
        notices.extend(Detected { coverage, ..detected }.notice().filter(|notice| !notices.contains(notice)));
        Ok(())
    }

    async fn detect_for_history(
        &self,
        source: &PrometheusSource,
        scope: SelectorScope<'_>,
        span: Duration,
    ) -> Result<Detected, MetricsError> {
        let selector = SeriesSelector { scope, source, lookback: span.min(MAX_PROBED_SPAN) };
        let client = self.prometheus.connect(source, self.connection, selector.namespace())?;
        with_retries(|| detect(&client, &selector, self.clock.now())).await
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn unavailable(error: MetricsError) -> PreflightError {
    PreflightError::MetricsUnavailable(error.to_string())
}

/// Sends the reader's queries. `connect` gets the namespace of a query, or an empty string if it spans several.
pub async fn read_usage(
    mut reader: UsageReader<'_>,
    connect: impl Fn(&str) -> Result<Prometheus, MetricsError>,
    permits: &Semaphore,
    progress: QueryProgress<'_>,
    consume: UsageConsumer<'_>,
) -> Result<(), MetricsError> {
    let (mut clients, mut in_flight, mut finished) = (BTreeMap::new(), FuturesUnordered::new(), 0);
    loop {
        while in_flight.len() < CONCURRENCY
            && let Some(batch) = reader.next_batch()
        {
            let client = match clients.entry(reader.namespace(&batch).unwrap_or_default()) {
                Entry::Occupied(entry) => Arc::clone(entry.get()),
                Entry::Vacant(entry) => {
                    let client = connect(entry.key())?;
                    Arc::clone(entry.insert(Arc::new(client)))
                }
            };
            let query = reader.query(&batch);
            in_flight.push(async move {
                // Held during the pause before a retry, so that a server that throttles gets fewer queries.
                let _permit = permits.acquire().await;
                (batch, with_retries(|| client.history_query(&query)).await)
            });
        }
        progress(finished, finished + in_flight.len() + reader.remaining());
        for (index, usage) in reader.take_finished() {
            consume(index, usage);
        }

        let Some((batch, result)) = in_flight.next().await else { return Ok(()) };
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

async fn with_retries<T, F: Future<Output = Result<T, MetricsError>>>(
    query: impl Fn() -> F,
) -> Result<T, MetricsError> {
    let mut retries = 0;
    loop {
        let result = query().await;
        let Some(delay) = result.as_ref().err().and_then(|error| error.retry_delay(retries)) else { return result };
        tokio::time::sleep(delay).await;
        retries += 1;
    }
}
