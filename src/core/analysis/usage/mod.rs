//! Usage history from Prometheus, for `recommend`, the hazards, `plan --history`, `--require-history` and the follow-up check.
//!
//! The server only thins each series out to a point every five minutes, and kapr computes the statistics. A server
//! decodes every sample once for each selector, and managed stores bill for that, so a query for each statistic would
//! cost several times as much.
//!
//! `figures` derives a [`WorkloadUsage`] from a workload's `points`. A figure notes the points that it looks at
//! (`reading`), so the condition for a query stands beside its use. [`UsageReader`] fetches those that are missing, with
//! the `PromQL` of `queries`, and derives the figures again until none is. Then it drops the points.

mod bursts;
mod extremes;
mod figures;
mod group;
mod history;
mod levels;
mod measured;
mod patterns;
mod peaks;
mod period;
mod points;
mod queries;
mod query_kind;
mod rates;
mod reader;
mod reading;
mod recent;
pub(crate) mod risks;
mod summary;
mod target;
mod timeline;
mod track;

use std::time::Duration;

pub use self::extremes::Extremes;
pub use self::history::{Peak, UsageRisk};
pub(crate) use self::history::{PeakSeries, UsageHistory, is_fully_covered, short_duration};
pub(crate) use self::levels::is_busier;
pub use self::measured::WorkloadUsage;
pub(crate) use self::patterns::{HotPod, Patterns};
pub use self::period::Period;
pub use self::reader::UsageReader;
pub(crate) use self::summary::{ChosenLevel, DailyThrottling, LastWeek, Recurrence, UsageSummary};
pub use self::target::{Figure, UsageTarget};
pub(crate) use self::target::{MAX_INGESTION_DELAY, MemoryThreshold};
pub(crate) use self::timeline::{CPU_MARGIN, HOUR, INCIDENT_DELAY, MEMORY_MARGIN, Timeline, Timelines, WHOLE};
pub use self::timeline::{Incident, Signal};

const MILLICORES_PER_CORE: f64 = 1e3;

/// A rate window that ends within this time of a container's start includes its first five minutes.
const STARTUP: Duration = Duration::from_mins(10);

/// CPU usage is averaged over this window, so shorter bursts are not visible.
pub(crate) const CPU_RATE_WINDOW: Duration = Duration::from_mins(5);

/// Usage is recent within this time.
pub(crate) const RECENT: Duration = Duration::from_hours(6);

/// Only the last week raises a request, and recent usage is compared with that of a week ago.
pub(crate) const WEEK: Duration = Duration::from_hours(7 * 24);

/// With less data, a daily peak may be missing.
pub(crate) const MIN_HISTORY: Duration = Duration::from_hours(24);

/// At or above this share of throttled CFS periods, in percent, usage understates demand.
pub(crate) const HEAVY_THROTTLING: u64 = 25;

#[cfg(test)]
mod tests;
