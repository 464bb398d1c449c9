//! Reads how the CPU limit of a run affects its pods: from Prometheus, or else from the metrics API.

use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::preflight::PreflightRunner;
use crate::core::analysis::cpu_limit::{
    BASELINE_WINDOW, CpuQuery, CpuReadings, CpuSample, CpuSamples, READ_TIME, queries,
};
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::source::PrometheusSource;
use crate::core::base::time::elapsed;
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::Record;
use crate::metrics::{Metrics, current_set};

/// The rest of [`READ_TIME`] is for the metrics API.
const PROMETHEUS_TIME: Duration = Duration::from_millis(1500);

/// What a command knows about the sources before its run.
#[derive(Clone, Default)]
pub(crate) struct CpuSources {
    /// An unconfigured one is discovered. `None` if the user has not agreed to send its credentials.
    prometheus: Option<PrometheusSource>,
    usage_before_run: CurrentUsage,
    /// Earlier samples may show the limit of that run, and not the one that this run replaces.
    end_of_previous_run: Option<Timestamp>,
}

impl CpuSources {
    pub(crate) fn new(prometheus: Option<PrometheusSource>, record: &Record, usage_before_run: CurrentUsage) -> Self {
        Self { prometheus, usage_before_run, end_of_previous_run: record.end_of_previous_run() }
    }
}

pub(crate) struct CpuReader<'a> {
    preflight: PreflightRunner<'a>,
    sources: CpuSources,
    /// With the names of its metrics. `None` inside if there is none.
    found: OnceCell<Option<PrometheusSource>>,
}

impl<'a> CpuReader<'a> {
    pub(crate) fn new(preflight: PreflightRunner<'a>, sources: CpuSources) -> Self {
        Self { preflight, sources, found: OnceCell::new() }
    }

    /// Answers within [`READ_TIME`].
    pub(super) async fn read(&self, workload: &WorkloadView, query: &CpuQuery) -> CpuReadings {
        let read = async {
            let of_prometheus = timeout(PROMETHEUS_TIME, Box::pin(self.ask_prometheus(query))).await;
            match of_prometheus.ok().flatten() {
                Some(readings) => Some(readings),
                None => self.ask_metrics_api(workload, query).await,
            }
        };
        timeout(READ_TIME, read).await.ok().flatten().unwrap_or_default()
    }

    /// `None` if it has no samples yet.
    async fn ask_prometheus(&self, query: &CpuQuery) -> Option<CpuReadings> {
        let source = self.found.get_or_init(|| self.find_prometheus(&query.pods.workload)).await.as_ref()?;
        let now = self.preflight.clock.now();
        let since_resize = window(query.resized_at, now);
        let before_run = self.sources.end_of_previous_run.map(|end| window(end, query.run_started_at));

        let (before_run, since_resize) = tokio::join!(
            self.samples(source, query, query.run_started_at, before_run.unwrap_or(BASELINE_WINDOW)),
            self.samples(source, query, now, since_resize)
        );
        Some(CpuReadings { before_run: before_run?, since_resize: since_resize.filter(|samples| !samples.is_empty())? })
    }

    async fn samples(
        &self,
        source: &PrometheusSource,
        query: &CpuQuery,
        end: Timestamp,
        lookback: Duration,
    ) -> Option<CpuSamples> {
        let workload = &query.pods.workload;
        let metrics = self.preflight.prometheus.connect(source, self.preflight.connection, &workload.namespace).ok()?;
        let selector = SeriesSelector { scope: SelectorScope::Workload(workload), source, lookback };

        let result = metrics.query_all(&queries(&selector), end).await.ok()?;
        Some(CpuSamples::of_series(&result, &query.pods))
    }

    async fn find_prometheus(&self, workload: &WorkloadRef) -> Option<PrometheusSource> {
        let scope = SelectorScope::Workload(workload);
        let given = self.sources.prometheus.as_ref()?;
        let source = self.preflight.find_prometheus(given, scope, "the pause", &mut Vec::new()).await.ok()?;

        let metrics =
            self.preflight.prometheus.connect(&source, self.preflight.connection, &workload.namespace).ok()?;
        let selector = SeriesSelector { scope, source: &source, lookback: Duration::ZERO };
        let metric_set = current_set(&metrics, &selector, self.preflight.clock.now()).await.ok().flatten();
        Some(PrometheusSource { metric_set: metric_set.unwrap_or_default(), ..source })
    }

    async fn ask_metrics_api(&self, workload: &WorkloadView, query: &CpuQuery) -> Option<CpuReadings> {
        let listing = self.preflight.cluster.usage(workload).await.ok()?;

        let mut since_resize = CpuSamples::default();
        for pod in &query.pods.pods {
            let metrics = listing.of_pod(&workload.reference.namespace, &pod.name);
            let Some(metrics) = metrics.filter(|metrics| metrics.begins_after(query.resized_at)) else { continue };
            for container in &metrics.containers {
                let millicores = container.usage.get(ResourceKey::RequestsCpu);
                since_resize.add(&pod.name, &container.name, CpuSample { throttled_percent: None, millicores });
            }
        }
        Some(CpuReadings { before_run: CpuSamples::of_usage(&self.sources.usage_before_run), since_resize })
    }
}

/// In whole seconds, and never empty.
fn window(start: Timestamp, end: Timestamp) -> Duration {
    Duration::from_secs(elapsed(start, end).as_secs().max(1)).min(BASELINE_WINDOW)
}
