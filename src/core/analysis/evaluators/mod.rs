//! The built-in evaluators, one independent file each.

pub(crate) mod cpu_pressure;
pub(crate) mod cpu_throttling;
pub(crate) mod http_requests;
pub(crate) mod memory_headroom;
pub(crate) mod promql;
pub(crate) mod restarts;
