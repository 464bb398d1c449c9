//! The increase of a request whose HPA misses its target even at `maxReplicas`.
//!
//! The new request lets the HPA return to `minReplicas` in quiet hours, and stay below `maxReplicas` at the peak. CPU
//! usage spreads over the pods. The memory that an idle pod needs does not.
//!
//! Six pods use 600Mi each, with a target of 80% and `minReplicas: 2`. A request of 750Mi meets the target, but keeps
//! all six. The HPA goes from three pods to two only at two thirds of its target, which takes 1125Mi.

use std::collections::BTreeMap;

use super::Rule;
use super::autoscaler::{most_replicas, usage_at_max_replicas};
use super::proposal::Proposal;
use crate::core::analysis::usage::UsageSummary;
use crate::core::model::hpa::{Hpa, TOLERANCE_PERCENT, UtilizationTarget};
use crate::core::model::resources::{ContainerResources, ResourceKey};

/// A program with one thread cannot use more than a core. With a target above that, its HPA would never add a pod.
const SINGLE_THREAD_MILLICORES: u64 = 900;

/// What a container uses in each of `maxReplicas` pods.
#[derive(Clone, Copy, Default)]
struct Load {
    quiet: u64,
    peak: u64,
}

impl Load {
    fn of(hpa: &Hpa, key: ResourceKey, usage: &UsageSummary) -> Option<Self> {
        let peak = usage_at_max_replicas(hpa, key, usage)?;
        let quiet = if key.is_cpu() {
            usage.cpu_total_quiet.map(|total| total.div_ceil(most_replicas(hpa)))
        } else {
            usage.memory_quiet
        };
        Some(Self { quiet: quiet.unwrap_or(0).min(peak), peak })
    }
}

/// One utilization target of an HPA.
struct Scaling<'a> {
    hpa: &'a Hpa,
    target: &'a UtilizationTarget,
    least: u64,
    most: u64,
}

/// The request of each container that a missed target of `hpa` measures.
pub(super) fn minimums(
    hpa: &Hpa,
    requests: &ContainerResources,
    usage: &BTreeMap<String, UsageSummary>,
    margin: u32,
) -> Vec<(String, ResourceKey, Proposal)> {
    let mut minimums = Vec::new();
    for target in &hpa.targets {
        let scaling = Scaling { hpa, target, least: hpa.min_replicas.max(1), most: most_replicas(hpa) };
        let raises = scaling.raises(requests, usage, margin);
        minimums.extend(raises.into_iter().map(|(name, proposal)| (name, target.key, proposal)));
    }
    minimums
}

impl Scaling<'_> {
    fn raises(
        &self,
        requests: &ContainerResources,
        usage: &BTreeMap<String, UsageSummary>,
        margin: u32,
    ) -> BTreeMap<String, Proposal> {
        let key = self.target.key;
        let mut of_pod = Load::default();
        let mut requested = 0_u64;
        let mut new_request = 0_u64;
        let mut raises = BTreeMap::new();
        for (name, values) in requests.iter().filter(|(name, _)| self.target.applies_to(name)) {
            let mut request = values.get(key).unwrap_or(0);
            requested = requested.saturating_add(request);
            if let Some(usage) = usage.get(name)
                && let Some(load) = Load::of(self.hpa, key, usage)
            {
                of_pod.quiet = of_pod.quiet.saturating_add(load.quiet);
                of_pod.peak = of_pod.peak.saturating_add(load.peak);
                let needed = self.request_for(self.amount_at_target(load, usage, margin));
                if values.get(key).is_some() && request < needed {
                    let raise = Proposal::with_margin(key, "", needed, margin);
                    request = raise.value;
                    raises.insert(name.clone(), raise);
                }
            }
            new_request = new_request.saturating_add(request);
        }

        let is_met =
            self.request_for(of_pod.peak).saturating_mul(100) <= requested.saturating_mul(100 + TOLERANCE_PERCENT);
        if is_met {
            return BTreeMap::new();
        }
        let reason = format!(
            "{} misses its {}% target at maxReplicas {}; expected pods: {} before, {} after",
            self.hpa,
            self.target.percent,
            self.most,
            self.expected_pods(of_pod, requested),
            self.expected_pods(of_pod, new_request),
        );
        let explained = |raise| Proposal { reason: reason.clone(), ..raise }.by(Rule::HpaUtilization);
        raises.into_iter().map(|(name, raise)| (name, explained(raise))).collect()
    }

    /// The request whose target is this amount.
    fn request_for(&self, amount: u64) -> u64 {
        amount.saturating_mul(100).div_ceil(self.target.percent.max(1))
    }

    /// What the target must allow a container, before the margin.
    fn amount_at_target(&self, load: Load, usage: &UsageSummary, margin: u32) -> u64 {
        if self.least == self.most {
            return load.peak;
        }
        if !self.target.key.is_cpu() {
            let for_last_step = load.quiet.saturating_mul(self.least + 1).div_ceil(self.least);
            let beyond_tolerance = load.quiet.saturating_mul(100).div_ceil(100 - TOLERANCE_PERCENT);
            return for_last_step.max(beyond_tolerance).max(load.peak);
        }

        let at_peak = load.peak.saturating_mul(self.most).div_ceil(self.most - 1);
        let when_quiet = load.quiet.saturating_mul(self.most).div_ceil(self.least);
        let reachable = usage.cpu_busiest.unwrap_or(0).max(SINGLE_THREAD_MILLICORES);
        let before_margin = reachable.saturating_mul(100) / (100 + u64::from(margin));
        when_quiet.min(before_margin).max(at_peak)
    }

    /// From quiet hours to the peak.
    fn expected_pods(&self, load: Load, request: u64) -> String {
        let quiet = self.settled_pods(load.quiet, request);
        let peak = self.settled_pods(load.peak, request);
        if quiet == peak { peak.to_string() } else { format!("{quiet} to {peak}") }
    }

    /// Applies the HPA's formula, from `maxReplicas` on, until it removes no more pods.
    fn settled_pods(&self, usage_at_most: u64, request: u64) -> u64 {
        let target = u128::from(self.target.amount_at(request).max(1));
        let mut pods = self.most;
        loop {
            let sharing = if self.target.key.is_cpu() { self.most } else { pods };
            let total = u128::from(usage_at_most) * u128::from(sharing);
            let is_tolerated = total * 100 >= target * u128::from(pods) * u128::from(100 - TOLERANCE_PERCENT);
            let wanted = u64::try_from(total.div_ceil(target)).unwrap_or(u64::MAX).max(self.least);
            if is_tolerated || wanted >= pods {
                return pods;
            }
            pods = wanted;
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::super::proposal::MIB;
    use super::*;
    use crate::core::testing::containers;

    fn memory(per_pod: u64) -> UsageSummary {
        let [steady, total] = [per_pod, per_pod * 6].map(|mebibytes| Some(mebibytes * MIB));
        let peaks = UsageSummary { memory_peak: steady, memory_total_peak: total, ..UsageSummary::default() };
        UsageSummary { memory_steady: steady, memory_quiet: steady, ..peaks }
    }

    fn cpu(quiet: u64, peak: u64) -> UsageSummary {
        let totals =
            UsageSummary { cpu_total_quiet: Some(quiet), cpu_total_peak: Some(peak), ..UsageSummary::default() };
        UsageSummary { cpu_p95: Some(peak / 6), cpu_busiest: Some(peak / 6), ..totals }
    }

    #[rstest]
    #[case::idle_memory(ResourceKey::RequestsMemory, memory(600), "1344Mi", "6 before, 2 after")]
    #[case::the_peak_decides(ResourceKey::RequestsCpu, cpu(200, 1800), "550m", "3 to 6 before, 2 to 5 after")]
    #[case::quiet_hours_decide(ResourceKey::RequestsCpu, cpu(1200, 1800), "900m", "6 before, 2 to 3 after")]
    #[case::one_thread_reaches_the_target(ResourceKey::RequestsCpu, cpu(3000, 3000), "1150m", "6 before, 4 after")]
    fn the_hpa_leaves_its_maximum(
        #[case] key: ResourceKey,
        #[case] usage: UsageSummary,
        #[case] request: &str,
        #[case] pods: &str,
    ) {
        let target = UtilizationTarget { key, container: None, percent: 80, current_percent: None };
        let hpa = Hpa { targets: vec![target], min_replicas: 2, max_replicas: 6, ..Hpa::default() };
        let requests = containers(&[("app", "requests.cpu=100m,requests.memory=512Mi")]);

        let (_, _, raise) = minimums(&hpa, &requests, &[("app".to_owned(), usage)].into(), 15).remove(0);
        assert_eq!(key.display(raise.value), request);
        assert!(raise.reason.ends_with(pods), "{}", raise.reason);
    }
}
