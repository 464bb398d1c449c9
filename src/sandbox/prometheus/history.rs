//! Usage from before the sandbox started. Pods with the `history` behavior have a predecessor that followed a daily
//! cycle up to their own CPU demand and memory usage.

use std::f64::consts::TAU;

use jiff::Timestamp;

use crate::sandbox::behavior::Behavior;

/// Longer than the live scrape interval, because every query recomputes its samples.
const SCRAPE_INTERVAL_MS: i64 = 120_000;

const DAY_SECONDS: f64 = 86_400.0;

/// How far usage falls at night, as a share of its peak.
const CPU_SWING: f64 = 0.6;
const MEMORY_SWING: f64 = 0.15;

/// The predecessor restarted this many scrapes before it ended. That one sample shows its startup memory.
const RESTART_AGE: i64 = 4000;

#[derive(Clone, Debug)]
pub(crate) struct UsageHistory {
    /// A name that the pod's controller could have generated.
    pub pod: String,
    pub until: Timestamp,
    scrape_count: i64,
    cores: f64,
    memory: f64,
    startup_memory: Option<f64>,
}

#[expect(clippy::cast_precision_loss, reason = "millicores, bytes and milliseconds fit in an f64 mantissa")]
impl UsageHistory {
    pub(crate) fn of(pod: &str, behavior: &Behavior, now: Timestamp) -> Option<Self> {
        let scrape_count = i64::try_from(behavior.history.as_millis()).ok()? / SCRAPE_INTERVAL_MS;
        let (prefix, _) = pod.rsplit_once('-').filter(|_| scrape_count > 0)?;
        Some(Self {
            pod: format!("{prefix}-99999"),
            until: now,
            scrape_count,
            cores: behavior.cpu_demand as f64 / 1e3,
            memory: behavior.memory_usage as f64,
            startup_memory: behavior.startup_memory.map(|bytes| bytes as f64),
        })
    }

    /// The samples of a metric in `(start, end]`, in milliseconds. Empty for a metric without history.
    pub(crate) fn samples(&self, metric: &str, start: i64, end: i64) -> Vec<(i64, f64)> {
        // An age is the number of scrapes before `until`.
        let value = |age: i64| {
            let seconds = ((self.scrape_count - age) * SCRAPE_INTERVAL_MS) as f64 / 1e3;
            let phase = TAU * seconds / DAY_SECONDS;
            match (metric, self.startup_memory) {
                // The integral of the daily cycle.
                ("container_cpu_usage_seconds_total", _) => {
                    Some(self.cores * (seconds - CPU_SWING / 2.0 * (seconds - phase.sin() * DAY_SECONDS / TAU)))
                }
                ("container_memory_working_set_bytes", Some(startup)) if age == RESTART_AGE => Some(startup),
                ("container_memory_working_set_bytes", _) => {
                    Some((self.memory * (1.0 - MEMORY_SWING / 2.0 * (1.0 - phase.cos()))).round())
                }
                _ => None,
            }
        };
        let at = |age: i64| self.until.as_millisecond() - age * SCRAPE_INTERVAL_MS;
        let oldest = self.scrape_count.min((at(0) - start) / SCRAPE_INTERVAL_MS);
        let ages = (0..=oldest).rev().filter(|age| at(*age) > start && at(*age) <= end);
        ages.map_while(|age| Some((at(age), value(age)?))).collect()
    }
}
