//! Pressure stall information (PSI). On a node without it, the kubelet of Kubernetes 1.34 exports zeros.

use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{ExpectedContainer, ExpectedPod};
use crate::core::analysis::measurement::sample::{SampleState, SampleValue};
use crate::core::analysis::measurement::window::{ContainerSeries, SeriesIndex, Window};
use crate::core::analysis::series::metric_names::CPU_WAITING;
use crate::core::analysis::series::{QueryResult, SeriesSummary};

/// Below this share of waiting, a container does not compete for CPU. Workers waited 0.03 to 0.06 of the time on a quiet
/// node, and 0.22 or more beside a busy neighbor.
pub(super) const MIN_CONTENTION: Decimal = Decimal::percent(10);

/// Whether the container's pressure counters are placeholders. With PSI, every process has waited for CPU at some time.
pub(super) fn is_placeholder(series: &ContainerSeries<'_>) -> bool {
    series.metric(CPU_WAITING).is_some_and(|waiting| waiting.summary.max <= 0.0)
}

/// The share of the window that a counter of seconds covers.
pub(super) fn share_of_time(
    metric: &str,
    container: &ExpectedContainer,
    series: &ContainerSeries<'_>,
    window: &Window,
) -> Result<SampleValue, SampleState> {
    let summary = &series.counter(metric, container, window)?.summary;
    share(summary).ok_or(SampleState::TooFewSamples { samples: summary.samples })
}

fn share(summary: &SeriesSummary) -> Option<SampleValue> {
    SampleValue::ratio(summary.thousandths(), summary.span_ms(), summary.samples)
}

/// The highest share of waiting for CPU among these pods' containers; `None` without PSI.
pub(super) fn highest_waiting<'a>(
    pods: impl Iterator<Item = &'a ExpectedPod>,
    index: &SeriesIndex<'_>,
) -> Option<Decimal> {
    let containers = pods.flat_map(|pod| pod.containers.keys().map(|name| index.of_container(pod, name)));
    let with_psi = containers.filter(|series| !is_placeholder(series));
    with_psi.filter_map(|series| Some(share(&series.metric(CPU_WAITING)?.summary)?.value)).max()
}

pub(super) fn has_only_placeholders(result: &QueryResult) -> bool {
    let mut waiting = result.series.iter().filter(|series| &*series.labels.metric == CPU_WAITING).peekable();
    waiting.peek().is_some() && waiting.all(|series| series.summary.max <= 0.0)
}
