//! The ground truth of a recorded change. It uses none of kapr's code or thresholds.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::recording::{Observed, Pod, Recording};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Truth {
    /// Harmful, and the pod's series or status differ from those of the unchanged pods.
    Harmful,
    /// Harmful, but no series shows it, as with harm that begins at the next container start.
    Invisible,
    Harmless,
    /// The kubelet never applied the values.
    NotApplied,
    /// An unchanged pod stands in for the canary.
    NoChange,
}

impl Truth {
    /// `harms_new_pods` says whether pods that start with the values do worse.
    pub fn of(recording: &Recording, pod: &Pod, harms_new_pods: bool) -> Self {
        let is_harmed = recording.unchanged_pods().all(|unchanged| is_worse(&pod.after, &unchanged.after));
        match pod.resized_at(recording) {
            None => Self::NotApplied,
            Some(_) if !is_harmed && !harms_new_pods => Self::Harmless,
            Some(_) if has_symptom(recording, pod) => Self::Harmful,
            Some(_) => Self::Invisible,
        }
    }
}

/// The criterion for harm: half a percentage point more failures, a fifth fewer requests or jobs completed, or a
/// percentile that doubles and rises by 100 ms.
fn is_worse(changed: &Observed, unchanged: &Observed) -> bool {
    let failed = |observed: &Observed| observed.failures / observed.requests;
    let is_slower = |(percentile, usual): (&String, &f64)| {
        changed.milliseconds.get(percentile).is_none_or(|now| *now >= 2.0 * usual && now - usual >= 100.0)
    };
    failed(changed) - failed(unchanged) > 0.005
        || changed.requests < 0.8 * unchanged.requests
        || unchanged.milliseconds.iter().any(is_slower)
}

/// Whether the pod restarted or lost readiness, got a fifth less CPU than each unchanged pod, or has a counter of
/// trouble that rose over twice as much as theirs.
fn has_symptom(recording: &Recording, pod: &Pod) -> bool {
    let of_metric = |pod: &Pod, name: &str| pod.increase(|labels| labels["__name__"] == name);
    let exceeds = |value: &dyn Fn(&Pod) -> f64, noise: f64| {
        recording.unchanged_pods().all(|unchanged| value(pod) > 2.0 * value(unchanged) + noise)
    };
    let counters = [
        ("container_cpu_cfs_throttled_periods_total", 10.0),
        ("container_oom_events_total", 0.0),
        ("container_pressure_cpu_waiting_seconds_total", 1.0),
        ("container_pressure_memory_stalled_seconds_total", 1.0),
    ];
    let usage = |pod| of_metric(pod, "container_cpu_usage_seconds_total");
    pod.statuses.iter().any(|status| status.at >= 0 && (!status.ready || status.restarts > 0))
        || recording.unchanged_pods().all(|unchanged| usage(pod) < 0.8 * usage(unchanged))
        || counters.into_iter().any(|(name, noise)| exceeds(&|pod| of_metric(pod, name), noise))
        || exceeds(&|pod| pod.increase(counts_server_errors), 10.0)
}

fn counts_server_errors(labels: &BTreeMap<String, String>) -> bool {
    labels["__name__"].ends_with("_count")
        && labels.iter().any(|(name, value)| name.contains("status") && value.starts_with('5'))
}

/// A third of the changes is reported apart. Do not look at it while you choose a rule.
pub fn is_set_aside(change: &str) -> bool {
    Sha256::digest(change)[0] % 3 == 0
}

/// These were recorded after the rule for a single replica was fixed, and no rule is tuned on them.
pub fn is_fresh(recording: &Recording) -> bool {
    ["search", "reports", "proxy", "ledger"].contains(&recording.workload.as_str())
}
