//! The figures that a recommendation is based on.
//!
//! A container used 900m in the week before last and 100m since, with 600m in the last hours, as every Monday:
//!
//! | field | value |
//! |---|---|
//! | `cpu_p95` | 900 |
//! | `cpu_last_week` | `Lower(100)` |
//! | `cpu_recent` | 600 |
//! | `cpu_recurrence` | `Recurs`, with the highest level of those hours that is new, if any |

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::{HEAVY_THROTTLING, Timeline, WEEK, WHOLE};
use crate::core::base::time::elapsed;
use crate::core::model::recommendation::duration_text;
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::DEFAULT_REQUEST_MARGIN;
use crate::core::model::team_settings::percentiles::{DEFAULT_PERCENTILE, Percentiles};

/// How the last week compares with the history before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LastWeek {
    /// It has the highest level, or is all of the history.
    #[default]
    Highest,
    Lower(u64),
    NoPods,
}

impl LastWeek {
    /// Its level, if that of the whole history is `highest`.
    pub(crate) const fn level(self, highest: u64) -> u64 {
        match self {
            Self::Highest => highest,
            Self::Lower(level) => level,
            Self::NoPods => 0,
        }
    }
}

/// The CPU levels at another percentile than the 95th. The fields are like `cpu_p95` and the two that follow it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChosenLevel {
    pub highest: u64,
    pub last_week: LastWeek,
    pub typical: Option<u64>,
}

/// Whether the highest level of the last hours is a daily or weekly peak.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Recurrence {
    #[default]
    New,
    Recurs {
        /// The highest level of those hours that is no such peak.
        highest_new: Option<u64>,
    },
}

impl Recurrence {
    /// The highest new level, if the highest of all is `recent`.
    pub(crate) const fn new_level(self, recent: Option<u64>) -> Option<u64> {
        match self {
            Self::New => recent,
            Self::Recurs { highest_new } => highest_new,
        }
    }
}

/// Heavy throttling that recurs on most days, however briefly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DailyThrottling {
    /// How many of the last seven days had it.
    pub days: usize,
    pub highest_percent: u64,
}

impl DailyThrottling {
    const MIN_DAYS: usize = 3;

    /// A weekend may lie between the last day with it and `now`.
    const MAX_DAYS_AGO: u64 = 2;

    pub(super) fn of(hourly: &Timeline, now: Timestamp) -> Option<Self> {
        let percents = hourly.iter().map(|(at, share)| (elapsed(*at, now), share * 100 / WHOLE));
        let heavy = percents.filter(|(age, percent)| *age < WEEK && *percent >= HEAVY_THROTTLING);
        let days_ago = heavy.clone().map(|(age, _)| age.as_secs() / 86_400).collect::<BTreeSet<_>>();
        let highest_percent = heavy.map(|(_, percent)| percent).max()?;
        let recurs = days_ago.len() >= Self::MIN_DAYS && days_ago.first() <= Some(&Self::MAX_DAYS_AGO);
        recurs.then_some(Self { days: days_ago.len(), highest_percent })
    }
}

/// In millicores and bytes. Unmeasured values are `None`, never zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageSummary {
    /// How much of the period has data.
    #[serde(with = "duration_text")]
    pub covered: Duration,
    #[serde(skip_serializing_if = "Percentiles::are_default")]
    pub percentiles: Percentiles,
    #[serde(skip)]
    pub cpu_chosen: Option<ChosenLevel>,
    /// That of the last week, if the other figures of memory are at another percentile.
    #[serde(skip)]
    pub memory_p95: Option<u64>,
    /// Running pods have no data, and may need more than the others.
    #[serde(skip)]
    pub lacks_pods: bool,
    /// The higher of the levels in the last week and before it. Without starting containers, if starts are
    /// frequent and most containers run for long.
    pub cpu_p95: Option<u64>,
    #[serde(skip)]
    pub cpu_last_week: LastWeek,
    /// The level of the median pod in the last week.
    #[serde(skip)]
    pub cpu_typical: Option<u64>,
    /// The part of `covered` whose samples are too far apart for a CPU rate, as in downsampled data.
    #[serde(skip)]
    pub without_cpu_rates: Duration,
    /// The highest 5-minute average of any pod, without its start.
    #[serde(skip)]
    pub cpu_busiest: Option<u64>,
    pub cpu_peak: Option<u64>,
    /// The highest level that a pod held for most of one of the last six hours.
    pub cpu_recent: Option<u64>,
    #[serde(skip)]
    pub cpu_recurrence: Recurrence,
    /// The highest 5-minute average of the last container start.
    pub cpu_startup: Option<u64>,
    /// The highest sum over all pods, in which a starting pod counts as an average one. Measured only for an HPA.
    pub cpu_total_peak: Option<u64>,
    /// The sum over all pods in the quietest tenth of the last week. Measured only for an HPA.
    #[serde(skip)]
    pub cpu_total_quiet: Option<u64>,
    /// Like `cpu_p95`, of the 5-minute peaks.
    pub memory_steady: Option<u64>,
    #[serde(skip)]
    pub memory_last_week: LastWeek,
    /// Like `cpu_typical`, and without page cache where that is known.
    #[serde(skip)]
    pub memory_typical: Option<u64>,
    /// The highest level that a pod held for most of an hour. Measured only if the peak is over twice the steady usage.
    #[serde(skip)]
    pub memory_lasting_peak: Option<u64>,
    pub memory_peak: Option<u64>,
    pub memory_recent: Option<u64>,
    #[serde(skip)]
    pub memory_recurrence: Recurrence,
    pub memory_total_peak: Option<u64>,
    /// The mean of the pods in the quietest tenth of the last week. Measured only for an HPA.
    #[serde(skip)]
    pub memory_quiet: Option<u64>,
    /// Without page cache, in the last week. Measured only where the working set could raise a value.
    pub uncached_steady: Option<u64>,
    pub uncached_peak: Option<u64>,
    /// Whether those two include shared memory and `tmpfs`, which the kernel counts as cache but cannot reclaim.
    #[serde(skip)]
    pub knows_shared_memory: bool,
    /// The most page cache in the last six hours, including inactive pages, which the working set lacks.
    pub page_cache: Option<u64>,
    /// The highest working set of a pod now, without its page cache. `None` under memory pressure, which shows that
    /// the cache is needed too.
    #[serde(skip)]
    pub needed_memory_now: Option<u64>,
    /// The share of CFS periods that were throttled: the level of the pods' 95th percentiles.
    pub throttled_percent: Option<u64>,
    /// The highest share of a pod in the last hour. Measured only where the limit could be lowered, and for heavy
    /// throttling.
    #[serde(skip)]
    pub throttled_percent_now: Option<u64>,
    #[serde(skip)]
    pub daily_throttling: Option<DailyThrottling>,
    /// The highest CPU limit at which a pod was heavily throttled.
    pub throttled_limit: Option<u64>,
    /// The number of pods with an OOM kill. `None` if none is known and kube-state-metrics is missing.
    pub oom_kills: Option<u64>,
    /// The highest memory limit at which a pod was OOM-killed.
    pub oom_limit: Option<u64>,
}

impl UsageSummary {
    /// How much of the period has CPU rates.
    pub(crate) const fn cpu_usable(&self) -> Duration {
        self.covered.saturating_sub(self.without_cpu_rates)
    }

    /// The 95th percentile of the last week, if the request is sized for another one.
    pub(crate) fn p95_beside_chosen(&self, key: ResourceKey) -> Option<u64> {
        if key.is_cpu() {
            self.cpu_chosen.and(self.cpu_p95).map(|p95| self.cpu_last_week.level(p95))
        } else {
            self.memory_p95
        }
    }

    /// With a lower percentile, a team accepts usage up to this amount. The default request would have covered it.
    pub(crate) fn accepted_usage(&self, key: ResourceKey) -> Option<u64> {
        let p95 = self.p95_beside_chosen(key).filter(|_| self.percentiles.of(key) < DEFAULT_PERCENTILE)?;
        Some(p95.saturating_mul(100 + u64::from(DEFAULT_REQUEST_MARGIN)) / 100)
    }

    pub(crate) fn is_heavily_throttled(&self) -> bool {
        self.throttled_percent >= Some(HEAVY_THROTTLING)
    }

    /// Whether heavy throttling has gone on into the last hour.
    pub(crate) fn is_throttled_now(&self) -> bool {
        self.is_heavily_throttled() && self.throttled_percent_now >= Some(HEAVY_THROTTLING)
    }

    pub fn was_oom_killed(&self) -> bool {
        self.oom_kills > Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[rstest::rstest]
    #[case::daily(&[0, 1, 2, 3, 4, 5, 6], Some(7))]
    #[case::on_weekdays(&[2, 3, 4, 5, 6], Some(5))]
    #[case::twice(&[0, 1], None)]
    #[case::until_a_raise(&[4, 5, 6], None)]
    fn brief_throttling_counts_if_it_recurs(#[case] days_ago: &[u64], #[case] want: Option<usize>) {
        let now = Timestamp::constant(1_000_000, 0);
        let hourly = days_ago.iter().map(|days| (now - Duration::from_hours(days * 24 + 8), WHOLE / 10 * 8)).collect();
        assert_eq!(DailyThrottling::of(&hourly, now).map(|daily| daily.days), want);
    }
}
