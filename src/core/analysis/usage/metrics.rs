//! The names of the metrics that the usage history reads, which a verdict also names if one is missing.

pub(crate) const CPU: &str = "container_cpu_usage_seconds_total";
pub(crate) const MEMORY: &str = "container_memory_working_set_bytes";
pub(crate) const RSS: &str = "container_memory_rss";
pub(crate) const CACHE: &str = "container_memory_cache";
pub(crate) const ACTIVE_FILE: &str = "container_memory_total_active_file_bytes";
pub(crate) const OOM_EVENTS: &str = "container_oom_events_total";
pub(crate) const CFS_PERIODS: &str = "container_cpu_cfs_periods_total";
pub(crate) const THROTTLED_CFS_PERIODS: &str = "container_cpu_cfs_throttled_periods_total";
pub(crate) const CPU_WAITING: &str = "container_pressure_cpu_waiting_seconds_total";
pub(crate) const MEMORY_STALLED: &str = "container_pressure_memory_stalled_seconds_total";
pub(crate) const POD_STATUS_REASON: &str = "kube_pod_status_reason";
