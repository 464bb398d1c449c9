//! Usage history from Prometheus, for `recommend`, `plan --history`, `--require-history` and the follow-up check.
//!
//! [`UsageReader`] decides which queries to send, `queries` builds their `PromQL`, `measured` accumulates their
//! results, and `follow_ups` adds the expensive queries where those results call for them. `levels` combines the
//! percentiles of a workload's pods, and `patterns` finds what a percentile hides.

mod clusters;
pub(crate) mod follow_ups;
mod history;
mod levels;
mod measured;
pub(crate) mod metrics;
mod patterns;
mod peaks;
mod period;
mod queries;
mod query_kind;
mod reader;
mod recent;
pub mod risks;
mod slices;
mod summary;
mod target;
mod timeline;

use std::time::Duration;

pub use self::history::{Peak, UsageRisk};
pub(crate) use self::history::{PeakSeries, UsageHistory, is_fully_covered, short_duration};
pub(crate) use self::levels::is_busier;
pub(crate) use self::measured::WorkloadUsage;
pub(crate) use self::patterns::{HotPod, Patterns};
pub use self::period::Period;
pub(crate) use self::query_kind::Batch;
pub use self::query_kind::UsageQuery;
pub use self::reader::UsageReader;
pub(crate) use self::summary::{DailyThrottling, LastWeek, Recurrence, UsageSummary};
pub(crate) use self::target::MemoryThreshold;
pub use self::target::UsageTarget;
pub(crate) use self::timeline::{HOUR, INCIDENT_DELAY, Timeline, Timelines, WHOLE};
pub use self::timeline::{Incident, Signal};

/// CPU usage is averaged over this window, so shorter bursts are not visible.
pub(crate) const CPU_RATE_WINDOW: Duration = Duration::from_mins(5);

/// Usage is recent within this time.
pub(crate) const RECENT: Duration = Duration::from_hours(6);

/// Only the last week raises a request, and recent usage is compared with that of a week ago.
const WEEK: Duration = Duration::from_hours(7 * 24);

/// With less data, a daily peak may be missing.
pub(crate) const MIN_HISTORY: Duration = Duration::from_hours(24);

/// The percentile that counts as steady usage.
pub(crate) const PERCENTILE: usize = 95;

/// At or above this share of throttled CFS periods, in percent, usage understates demand.
pub(crate) const HEAVY_THROTTLING: u64 = 25;

#[cfg(test)]
mod tests;
