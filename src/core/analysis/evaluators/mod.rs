//! The built-in evaluators, one independent file each, and the metrics that several of them read.

pub(crate) mod cpu_pressure;
pub(crate) mod cpu_starvation;
pub(crate) mod cpu_throttling;
pub(crate) mod http_requests;
pub(crate) mod memory_headroom;
pub(crate) mod memory_pressure;
pub(crate) mod promql;
mod psi;
pub(crate) mod restarts;

use crate::core::analysis::measurement::expected::ExpectedPod;
use crate::core::analysis::measurement::window::SeriesIndex;
use crate::core::analysis::series::metric_names::{CPU, MEMORY};
use crate::core::analysis::series::round_to_u64;
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::resources::Amounts;
use crate::core::model::resources::quantity::{Bytes, Millicores};

/// Up to this usage, a container is idle. Above it, CPU counters that do not advance are broken.
const MAX_IDLE_MILLICORES: u64 = 5;

/// Why an evaluator could never pass.
pub(crate) const IDLE_PODS: &str = "the pods are idle";

/// The mean CPU usage and the peak working set of these pods, as far as the series have them.
pub(super) fn current_usage<'a>(pods: impl Iterator<Item = &'a ExpectedPod>, index: &SeriesIndex<'_>) -> CurrentUsage {
    let mut usage = CurrentUsage::default();
    for pod in pods {
        for container in pod.containers.keys() {
            let series = index.of_container(pod, container);
            let cpu = series.metric(CPU).and_then(|series| series.summary.thousandths_per_second());
            let memory = series.metric(MEMORY).map(|series| round_to_u64(series.summary.max));
            usage.add(container, &pod.name, Amounts { cpu: cpu.map(Millicores::new), memory: memory.map(Bytes::new) });
        }
    }
    usage
}
