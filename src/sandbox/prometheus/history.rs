//! Synthetic CPU and memory samples from before a pod started, so that usage history queries return data.
//!
//! If a pod's behavior sets `history`, Prometheus reports a fictitious earlier pod of the same workload: its
//! predecessor. The predecessor's usage rises and falls once a day, and peaks at `cpu_demand` and `memory_usage`.

use std::f64::consts::TAU;

use jiff::Timestamp;

use crate::sandbox::behavior::Behavior;

/// Longer than the scrape interval of running pods, to limit the number of samples that each query must compute.
const SCRAPE_INTERVAL_MS: i64 = 120_000;

const DAY_SECONDS: f64 = 86_400.0;

/// How far usage falls at night, as a share of its peak.
const CPU_SWING: f64 = 0.6;
const MEMORY_SWING: f64 = 0.15;

/// The share of time in which it waits for CPU on a quiet node, and beyond that near the peak on a full one.
const QUIET_WAITING: f64 = 0.02;
const CROWDED_WAITING: f64 = 0.43;

/// The time on either side of the daily peak for which a full node makes it wait.
const HALF_PEAK_SECONDS: f64 = 5400.0;

/// If the behavior sets `startup_memory`, the memory sample this many scrapes (5.6 days) before the last one has that
/// value, as if the container had restarted.
const STARTUP_SAMPLE_AGE: i64 = 4000;

/// The usage of one container of a predecessor.
#[derive(Clone, Debug)]
pub(crate) struct UsageHistory {
    /// The predecessor's name: the real pod's name with another suffix.
    pub pod: String,
    /// The time of the last sample.
    pub until: Timestamp,
    scrape_count: i64,
    /// How long after its first sample its node became full.
    crowded_after_seconds: f64,
    peak_cores: f64,
    peak_memory: f64,
    startup_memory: Option<f64>,
}

#[expect(clippy::cast_precision_loss, reason = "millicores, bytes and milliseconds fit in an f64 mantissa")]
impl UsageHistory {
    /// `None` if `history` is shorter than one scrape interval, or if the pod's name has no suffix.
    pub(crate) fn of(pod: &str, behavior: &Behavior, now: Timestamp) -> Option<Self> {
        let scrape_count = i64::try_from(behavior.history.as_millis()).ok()? / SCRAPE_INTERVAL_MS;
        let (prefix, _) = pod.rsplit_once('-').filter(|_| scrape_count > 0)?;
        Some(Self {
            pod: format!("{prefix}-99999"),
            until: now,
            scrape_count,
            crowded_after_seconds: behavior.history.saturating_sub(behavior.crowded_history).as_secs_f64(),
            peak_cores: behavior.cpu_demand as f64 / 1e3,
            peak_memory: behavior.memory_usage as f64,
            startup_memory: behavior.startup_memory.map(|bytes| bytes as f64),
        })
    }

    /// The samples of a metric in `(start, end]` (Unix milliseconds). Only usage and pressure have any.
    pub(crate) fn samples(&self, metric: &str, start: i64, end: i64) -> Vec<(i64, f64)> {
        // An age is the number of scrapes before `until`.
        let value = |age: i64| {
            let seconds = ((self.scrape_count - age) * SCRAPE_INTERVAL_MS) as f64 / 1e3;
            let phase = TAU * seconds / DAY_SECONDS;
            match (metric, self.startup_memory) {
                // A counter, so its value is the integral of the daily cycle.
                ("container_cpu_usage_seconds_total", _) => {
                    Some(self.peak_cores * (seconds - CPU_SWING / 2.0 * (seconds - phase.sin() * DAY_SECONDS / TAU)))
                }
                ("container_memory_working_set_bytes", Some(startup)) if age == STARTUP_SAMPLE_AGE => Some(startup),
                ("container_memory_working_set_bytes", _) => {
                    Some((self.peak_memory * (1.0 - MEMORY_SWING / 2.0 * (1.0 - phase.cos()))).round())
                }
                ("container_pressure_cpu_waiting_seconds_total", _) => {
                    let crowded = time_near_peaks(seconds) - time_near_peaks(seconds.min(self.crowded_after_seconds));
                    Some(seconds * QUIET_WAITING + crowded * CROWDED_WAITING)
                }
                ("container_pressure_memory_stalled_seconds_total", _) => Some(0.0),
                _ => None,
            }
        };
        let at = |age: i64| self.until.as_millisecond() - age * SCRAPE_INTERVAL_MS;
        let oldest = self.scrape_count.min((at(0) - start) / SCRAPE_INTERVAL_MS);
        let ages = (0..=oldest).rev().filter(|age| at(*age) > start && at(*age) <= end);
        ages.map_while(|age| Some((at(age), value(age)?))).collect()
    }
}

/// How much of the first `seconds` lies near a daily peak, up to a constant. The first peak is at 0.
fn time_near_peaks(seconds: f64) -> f64 {
    let shifted = seconds + HALF_PEAK_SECONDS;
    (shifted / DAY_SECONDS).floor() * 2.0 * HALF_PEAK_SECONDS + (shifted % DAY_SECONDS).min(2.0 * HALF_PEAK_SECONDS)
}
