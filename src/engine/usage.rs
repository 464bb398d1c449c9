//! Execution of the usage history queries that `core` defines.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use tokio::sync::Semaphore;

use super::preflight::PreflightRunner;
use crate::core::analysis::series::metric_names::MetricSet;
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::series::{HistoryQuery, HistoryResult};
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::coverage::{Coverage, Detected};
use crate::core::analysis::usage::{Figure, Period, UsageHistory, UsageReader, UsageTarget, WorkloadUsage};
use crate::core::model::team_settings::percentiles::Percentiles;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::RunSpec;
use crate::core::preflight::error::PreflightError;
use crate::metrics::{MetricsError, MetricsErrorKind, Prometheus, current_set, detect};

/// The limit on concurrent history queries, each of which may scan weeks of data.
const CONCURRENCY: usize = 4;

/// The limit on concurrent reads of workloads.
const CONCURRENT_READS: usize = 16;

/// How far back the metric set is looked for, if no pod has series now.
const MAX_PROBED_SPAN: Duration = Duration::from_hours(5 * 24);

const PARTIAL_RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(2)];

/// The permits that apply the limit across the concurrent runs of a fleet.
pub(crate) const fn query_permits() -> Semaphore {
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
        let percentiles = if self.is_read_only { self.percentiles(&workload).await } else { Percentiles::default() };
        UsageTarget { percentiles, ..target.with_pods(pods.iter().filter(|pod| workload.owns(pod))) }
    }

    /// Those of its annotations. If the namespace cannot be read, the default can only add a warning.
    pub(super) async fn percentiles(&self, workload: &WorkloadView) -> Percentiles {
        self.annotations(workload).await.percentiles(Percentiles::default())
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

        let mut with_data = BTreeSet::new();
        let mut without_data = BTreeMap::new();
        self.read(&source, targets, now, progress, &mut |index, usage| {
            if usage.coverage == Coverage::ThesePods {
                with_data.insert(&targets[index].namespace);
                consume(index, usage);
            } else {
                without_data.insert(index, usage);
            }
        })
        .await?;

        // The store may have other namespaces under other names.
        let may_be_elsewhere = |target: &UsageTarget| {
            let is_probed = target.namespace == first.namespace || with_data.contains(&target.namespace);
            !is_probed && !target.figures.is_empty() && detected.coverage != Coverage::NoKnownMetrics
        };
        let open = without_data.keys().copied().filter(|index| may_be_elsewhere(&targets[*index])).collect();
        let mut has_data = !with_data.is_empty();
        for (set, indexes) in self.other_sets(&source, targets, open).await {
            let others = indexes.iter().map(|index| targets[*index].clone()).collect::<Vec<_>>();
            let source = PrometheusSource { metric_set: set, ..source.clone() };
            self.read(&source, &others, now, progress, &mut |index, usage| {
                has_data |= usage.coverage == Coverage::ThesePods;
                without_data.remove(&indexes[index]);
                consume(indexes[index], usage);
            })
            .await?;
            notices.extend(Detected { set, coverage: Coverage::ThesePods }.notice());
        }

        for (index, mut usage) in without_data {
            if detected.coverage == Coverage::NoKnownMetrics {
                usage.coverage = Coverage::NoKnownMetrics;
            }
            consume(index, usage);
        }

        // The probe has seen only one namespace, and only its last days.
        let coverage = if has_data { Coverage::ThesePods } else { detected.coverage };
        notices.extend(Detected { coverage, ..detected }.notice().filter(|notice| !notices.contains(notice)));
        Ok(())
    }

    async fn read(
        &self,
        source: &PrometheusSource,
        targets: &[UsageTarget],
        now: Timestamp,
        progress: QueryProgress<'_>,
        consume: UsageConsumer<'_>,
    ) -> Result<(), PreflightError> {
        let reader = UsageReader::new(targets, source, now);
        let connect = |namespace: &str| self.prometheus.connect(source, self.connection, namespace);
        Box::pin(read_usage(reader, connect, self.query_permits, progress, consume)).await.map_err(unavailable)
    }

    /// Those of the targets at `indexes` whose namespace has another set than `source`. If a probe fails, its targets
    /// are reported as having no data.
    async fn other_sets(
        &self,
        source: &PrometheusSource,
        targets: &[UsageTarget],
        indexes: Vec<usize>,
    ) -> Vec<(MetricSet, Vec<usize>)> {
        let mut by_namespace = BTreeMap::<&str, Vec<usize>>::new();
        for index in indexes {
            by_namespace.entry(&targets[index].namespace).or_default().push(index);
        }

        let mut by_set = Vec::<(MetricSet, Vec<usize>)>::new();
        for (namespace, indexes) in by_namespace {
            let selector =
                SeriesSelector { scope: SelectorScope::Namespace(namespace), source, lookback: Duration::ZERO };
            let Ok(client) = self.prometheus.connect(source, self.connection, namespace) else { continue };
            let Ok(Some(set)) = Box::pin(current_set(&client, &selector, self.clock.now())).await else { continue };
            if let Some((_, known)) = by_set.iter_mut().find(|(known, _)| *known == set) {
                known.extend(indexes);
            } else if set != source.metric_set {
                by_set.push((set, indexes));
            }
        }
        by_set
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

fn unavailable(error: MetricsError) -> PreflightError {
    error.into_refusal(PreflightError::MetricsUnavailable)
}

/// Sends the reader's queries. `connect` gets the namespace of a query, or an empty string if it spans several.
async fn read_usage(
    mut reader: UsageReader<'_>,
    connect: impl Fn(&str) -> Result<Prometheus, MetricsError>,
    permits: &Semaphore,
    progress: QueryProgress<'_>,
    consume: UsageConsumer<'_>,
) -> Result<(), MetricsError> {
    let stays_partial = &AtomicBool::new(false);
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
                (batch, complete_result(&client, &query, stays_partial).await)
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

/// Repeats a query whose result is partial. Once that has not helped, a store is down, and `stays_partial` spares the
/// other queries the wait.
async fn complete_result(
    client: &Prometheus,
    query: &HistoryQuery,
    stays_partial: &AtomicBool,
) -> Result<HistoryResult, MetricsError> {
    let mut delays = PARTIAL_RETRY_DELAYS.iter();
    loop {
        let result = with_retries(|| client.history_query(query)).await;
        let is_partial = match &result {
            Ok(result) => result.may_complete_later(),
            Err(error) => error.kind == MetricsErrorKind::Partial,
        };
        if !is_partial || stays_partial.load(Ordering::Relaxed) {
            return result;
        }

        let Some(delay) = delays.next() else {
            stays_partial.store(true, Ordering::Relaxed);
            return result;
        };
        tokio::time::sleep(*delay).await;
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
