//! What containers use now. One sample is no history: it can stop a decrease, but it passes no check and yields no recommendation.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::time::elapsed;
use crate::core::model::pod::PodView;
use crate::core::model::resources::quantity::Bytes;
use crate::core::model::resources::{Amounts, ResourceKey, Setting, Slot};

/// An older sample says nothing about the present. Adapters for Prometheus average over up to five minutes.
const MAX_AGE: Duration = Duration::from_mins(10);

const NEAR_LIMIT_PERCENT: u64 = 90;
const MIB: u64 = 1 << 20;

/// One pod in the metrics API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PodMetrics {
    pub at: Timestamp,
    /// The CPU usage is the mean of this time before `at`.
    pub window: Duration,
    pub containers: Vec<ContainerMetrics>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ContainerMetrics {
    pub name: Box<str>,
    pub usage: Amounts,
}

/// Why no usage is known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoUsage {
    NotInstalled,
    Forbidden,
    Silent(std::time::Duration),
    Failed(String),
    NoSamples,
}

/// The usage of one workload, by container and pod.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CurrentUsage(BTreeMap<String, BTreeMap<Box<str>, Amounts>>);

impl PodMetrics {
    pub(crate) fn begins_after(&self, time: Timestamp) -> bool {
        self.at > time && elapsed(time, self.at) >= self.window
    }

    /// Gives the pod's containers their usage. The API has no UIDs, so a sample may be of an earlier pod of that name.
    pub(crate) fn apply_to(&self, pod: &mut PodView, now: Timestamp) {
        if !pod.is_live() || pod.created_at > Some(self.at) || elapsed(self.at, now) > MAX_AGE {
            return;
        }
        for ContainerMetrics { name, usage } in &self.containers {
            if let Some(container) = pod.containers.get_mut(name) {
                container.usage = *usage;
            }
        }
    }
}

/// As `kubectl top` shows it, in whole mebibytes. Less than one is not shown as none.
pub(crate) fn display_used(key: ResourceKey, used: u64) -> String {
    match used {
        0 if key.is_cpu() => "0m".to_owned(),
        _ if key.is_cpu() => key.display(used),
        0..MIB => Bytes::new(used.next_multiple_of(1024)).rounded(),
        _ => key.display(used - used % MIB),
    }
}

impl CurrentUsage {
    pub(crate) fn of<'a>(pods: impl Iterator<Item = &'a PodView>) -> Self {
        let mut usage = Self::default();
        for pod in pods {
            for (name, container) in &pod.containers {
                usage.add(name, &pod.name, container.usage);
            }
        }
        usage
    }

    /// Of two sources, the higher amount counts.
    pub(crate) fn add(&mut self, container: &str, pod: &str, amounts: Amounts) {
        if !amounts.is_empty() {
            let known = self.0.entry(container.to_owned()).or_default().entry(pod.into()).or_default();
            *known = Amounts { cpu: known.cpu.max(amounts.cpu), memory: known.memory.max(amounts.memory) };
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (container, pods) in &other.0 {
            for (pod, amounts) in pods {
                self.add(container, pod, *amounts);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn of_pod(&self, slot: &Slot, pod: &str) -> Option<u64> {
        self.0.get(&slot.container)?.get(pod)?.get(slot.key)
    }

    fn samples(&self, slot: &Slot) -> impl Iterator<Item = u64> {
        self.0.get(&slot.container).into_iter().flat_map(BTreeMap::values).filter_map(|amounts| amounts.get(slot.key))
    }

    /// The usage without what `cache` gives for a container and a pod.
    pub(crate) fn without_memory(&self, cache: impl Fn(&str, &str) -> u64) -> Self {
        let mut usage = self.clone();
        for (container, pods) in &mut usage.0 {
            for (pod, amounts) in pods {
                amounts.memory =
                    amounts.memory.map(|used| Bytes::new(used.get().saturating_sub(cache(container, pod))));
            }
        }
        usage
    }

    /// That of the busiest pod.
    pub(crate) fn peak(&self, slot: &Slot) -> Option<u64> {
        self.samples(slot).max()
    }

    /// The warning for a new request or limit that is below the usage, or for a limit that `status` would report.
    pub(crate) fn excess(&self, Setting { slot, amount }: &Setting) -> Option<String> {
        let peak = self.peak(slot)?;
        if peak <= *amount {
            let is_near = slot.key.is_limit() && *amount > 0 && is_near_limit(peak, *amount);
            let used = display_used(slot.key, peak);
            return is_near
                .then(|| format!("container {} uses {used}, {}", slot.container, near_new_limit(slot.key, *amount)));
        }

        let above = self.samples(slot).filter(|used| used > amount).count();
        let (value, harm) = match slot.key {
            ResourceKey::RequestsCpu => ("CPU request", "on a full node, such pods are slowed down"),
            ResourceKey::LimitsCpu => ("CPU limit", "such pods are throttled"),
            ResourceKey::RequestsMemory => {
                ("memory request", "under node memory pressure, such pods are evicted first")
            }
            ResourceKey::LimitsMemory => {
                ("memory limit", "the kubelet may refuse the resize, and new pods may be OOM-killed")
            }
        };

        let rounded = if slot.key.is_cpu() || peak - amount < MIB { peak } else { peak - peak % MIB };
        let (used, new) = slot.key.display_pair(rounded, *amount);
        let pods = self.samples(slot).count();
        Some(format!(
            "container {} uses up to {used}, above its new {value} of {new}, in {above} of {pods} pods: {harm}",
            slot.container
        ))
    }
}

/// Whether `status` reports this usage as a finding. A throttled container rarely gets all of its quota.
pub(crate) const fn is_near_limit(used: u64, limit: u64) -> bool {
    used.saturating_mul(100) >= limit.saturating_mul(NEAR_LIMIT_PERCENT)
}

/// Follows an amount of usage for which [`is_near_limit`] holds.
pub(crate) fn near_new_limit(key: ResourceKey, limit: u64) -> String {
    let resource = if key.is_cpu() { "CPU" } else { "memory" };
    let limit = key.display(limit);
    format!(
        "which is {NEAR_LIMIT_PERCENT}% or more of its new {resource} limit of {limit}: `status` reports that as trouble"
    )
}

impl NoUsage {
    /// The list of what was not read then has it.
    pub(crate) const fn is_failed_read(&self) -> bool {
        matches!(self, Self::Forbidden | Self::Failed(_))
    }
}

impl fmt::Display for NoUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("usage is not shown: ")?;
        match self {
            Self::NotInstalled => f.write_str("the cluster has no metrics API (metrics-server)"),
            Self::Forbidden => f.write_str("you may not list pods.metrics.k8s.io"),
            Self::Silent(limit) => write!(f, "the metrics API has not answered within {}s", limit.as_secs()),
            Self::Failed(reason) => write!(f, "the metrics API has failed: {reason}"),
            Self::NoSamples => f.write_str("the metrics API has no sample of these pods"),
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{parse_resources, pod};

    #[rstest]
    #[case::above("limits.memory=200Mi", true)]
    #[case::near("limits.memory=248Mi", true)]
    #[case::with_room("limits.memory=260Mi", false)]
    #[case::near_a_request("requests.memory=248Mi", false)]
    fn a_limit_that_status_would_report_gets_a_warning(#[case] values: &str, #[case] is_warned: bool) {
        let mut usage = CurrentUsage::default();
        usage.add("app", "web-1", parse_resources("requests.memory=230Mi").requests);
        let values = crate::core::testing::containers(&[("app", values)]);
        assert_eq!(values.settings().any(|value| usage.excess(&value).is_some()), is_warned);
    }

    #[rstest]
    #[case::fresh(1000, 1030, true)]
    #[case::of_an_earlier_pod(899, 930, false)]
    #[case::stale(1000, 1601, false)]
    fn only_a_current_sample_counts(#[case] sampled: i64, #[case] now: i64, #[case] counts: bool) {
        let mut web = PodView { created_at: Some(Timestamp::constant(900, 0)), ..pod(&[("app", "")]) };
        let app = ContainerMetrics { name: "app".into(), usage: parse_resources("requests.cpu=5m").requests };
        PodMetrics { at: Timestamp::constant(sampled, 0), window: Duration::ZERO, containers: vec![app] }
            .apply_to(&mut web, Timestamp::constant(now, 0));
        assert_eq!(!CurrentUsage::of([web].iter()).is_empty(), counts);
    }
}
