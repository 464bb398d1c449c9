//! Series for any pods and for any length of time, from the increases of a recording, which repeat when it ends.

use std::collections::BTreeMap;

use super::recording::{Pod, Recording, Series};

pub type Labels = BTreeMap<String, String>;

/// The recordings' scrape interval.
pub const TICK_MS: i64 = 10_000;

pub const PERIODS: &str = "container_cpu_cfs_periods_total";

const THROTTLED_PERIODS: &str = "container_cpu_cfs_throttled_periods_total";

/// A period lasts 100 ms.
const PERIODS_PER_TICK: f64 = 100.0;

/// Parts of the names of metrics that neither an evaluator nor preflight reads.
const SKIPPED_METRICS: [&str; 3] = ["burst", "throttled_seconds", "pressure_io"];

/// What one recorded pod did in each tick: the increase of each counter, and the value of each gauge.
pub struct Track {
    pub series: BTreeMap<Labels, Vec<f64>>,
}

pub fn is_counter(labels: &Labels) -> bool {
    !labels["__name__"].starts_with("container_") || labels["__name__"].ends_with("_total")
}

/// The value at this time. The kubelet's counters have their own timestamps, so they are interpolated.
fn value_at(series: &Series, at: i64) -> Option<f64> {
    let next = series.times.partition_point(|time| *time <= at);
    let last = next.checked_sub(1)?;
    let name = &series.labels["__name__"];
    let is_smooth = name.starts_with("container_cpu") || name.starts_with("container_pressure");
    if !is_smooth || next == series.times.len() {
        return Some(series.values[last]);
    }
    let seconds = |milliseconds: i64| f64::from(i32::try_from(milliseconds).unwrap());
    let share = seconds(at - series.times[last]) / seconds(series.times[next] - series.times[last]);
    Some(series.values[last] + share * (series.values[next] - series.values[last]))
}

impl Track {
    /// From the time at which the pod had its values: the resize, or the start of the recording.
    pub fn of(recording: &Recording, pod: &Pod) -> Self {
        let start = pod.resized_at(recording).unwrap_or(recording.start + 4 * TICK_MS);
        let ticks = (recording.end - start) / TICK_MS - 3;
        let mut series = BTreeMap::<Labels, Vec<f64>>::new();
        let is_read = |one: &&Series| SKIPPED_METRICS.iter().all(|part| !one.labels["__name__"].contains(part));
        for recorded in pod.series.iter().filter(is_read) {
            let mut labels = recorded.labels.clone();
            labels.retain(|name, _| !matches!(name.as_str(), "id" | "instance" | "name" | "image"));
            let is_counter = is_counter(&labels);
            let values = series.entry(labels).or_insert_with(|| vec![0.0; ticks.try_into().unwrap()]);
            for (tick, value) in (0..).zip(values) {
                let from = start + tick * TICK_MS;
                let now = value_at(recorded, from + TICK_MS).unwrap_or(0.0);
                if is_counter {
                    *value += (now - value_at(recorded, from).unwrap_or(0.0)).max(0.0);
                } else if recorded.times.last().is_some_and(|last| *last >= from) {
                    *value = value.max(now);
                }
            }
        }
        Self { series }
    }

    pub fn at(&self, tick: usize) -> impl Iterator<Item = (&Labels, f64)> {
        self.series.iter().map(move |(labels, values)| (labels, values[tick % values.len()]))
    }
}

/// What a disturbance does to one pod's series in one tick.
#[derive(Clone, Copy)]
pub struct Conditions {
    /// Scales every counter.
    pub load: f64,
    pub requests: Requests,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Requests {
    AsRecorded,
    Failing,
    /// Slower than the highest bucket.
    Slow,
}

impl Conditions {
    /// The series that gets a counter's increase, and the increase. `periods` is the recorded increase of [`PERIODS`].
    pub fn apply(self, labels: &Labels, increase: f64, periods: f64) -> (Labels, f64) {
        let mut labels = labels.clone();
        let is_request = !labels["__name__"].starts_with("container_");
        let is_finite_bucket = labels.get("le").is_some_and(|bound| bound != "+Inf");
        if self.requests == Requests::Slow && is_finite_bucket {
            return (labels, 0.0);
        }
        if self.requests == Requests::Failing && is_request {
            for (_, status) in labels.iter_mut().filter(|(name, _)| name.contains("status")) {
                "503".clone_into(status);
            }
        }

        // Under more load, more periods have work, and more work meets in each of them.
        let active_periods = (periods * self.load).min(PERIODS_PER_TICK);
        let increase = match labels["__name__"].as_str() {
            PERIODS if self.load > 1.0 => active_periods,
            THROTTLED_PERIODS if self.load > 1.0 => (increase * self.load * self.load).min(active_periods),
            _ => increase * self.load,
        };
        (labels, increase)
    }
}
