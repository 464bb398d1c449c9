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

const USAGE: &str = "container_cpu_usage_seconds_total";

/// Up to this usage, a container is idle. Above it, CPU counters that do not advance are broken.
const MAX_IDLE_MILLICORES: u64 = 5;

/// Why an evaluator could never pass.
pub(crate) const IDLE_PODS: &str = "the pods are idle";
