//! The increase of a request whose HPA misses its target even at `maxReplicas`.
//!
//! The new request lets the HPA return to `minReplicas` in quiet hours, and stay below `maxReplicas` at the peak. CPU
//! usage spreads over the pods. The memory that an idle pod needs does not. kapr aims at more pods than `minReplicas`
//! if another target keeps them, or if fewer could not carry the CPU load.
//!
//! Six pods use 600Mi each, with a target of 80% and `minReplicas: 2`. A request of 750Mi meets the target, but keeps
//! all six. The HPA goes from three pods to two only at two thirds of its target, which takes 1125Mi.

use std::collections::BTreeMap;
use std::fmt;

use super::Rule;
use super::autoscaler::{most_replicas, usage_at_max_replicas};
use super::proposal::Proposal;
use crate::core::analysis::usage::UsageSummary;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::hpa::{Hpa, TOLERANCE_PERCENT, UtilizationTarget};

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

/// The pods of an HPA.
pub(super) struct Pods<'a> {
    pub hpa: &'a Hpa,
    /// Every container of a pod.
    pub current: &'a ContainerResources,
    /// The highest requests that the team allows.
    pub ceilings: &'a ContainerResources,
    pub usage: &'a BTreeMap<String, UsageSummary>,
    pub margin: u32,
}

/// What lets an HPA meet its targets.
pub(super) struct Relief {
    /// By container and request.
    pub minimums: Vec<(String, ResourceKey, Proposal)>,
    /// The HPA will remove pods, so each of the others gets more load than the history shows.
    pub removes_pods: bool,
}

/// One utilization target of an HPA.
struct Scaling<'a> {
    pods: &'a Pods<'a>,
    target: &'a UtilizationTarget,
    /// The fewest pods to aim at.
    least: u64,
    most: u64,
}

/// The number of pods from quiet hours to the peak.
#[derive(Clone, Copy)]
struct PodRange {
    quiet: u64,
    peak: u64,
}

impl PodRange {
    const fn is_below(self, other: Self) -> bool {
        self.quiet < other.quiet || self.peak < other.peak
    }
}

impl fmt::Display for PodRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { quiet, peak } = self;
        if quiet == peak { write!(f, "{peak}") } else { write!(f, "{quiet} to {peak}") }
    }
}

impl Pods<'_> {
    pub(super) fn relief(&self) -> Relief {
        let mut requests = self.current.clone();
        let mut raises = Vec::new();
        // A CPU request decides how many pods the load needs, which a memory request must then respect.
        let (of_cpu, of_memory) = self.hpa.targets.iter().partition::<Vec<_>, _>(|target| target.key.is_cpu());
        for target in of_cpu.into_iter().chain(of_memory) {
            for (name, raise) in self.raises(target, &requests) {
                let amount = self.allowed(&name, target.key, raise.value);
                requests.entry(name.clone()).or_default().set(target.key, Some(amount));
                raises.push((name, target, raise));
            }
        }

        if raises.is_empty() {
            return Relief { minimums: Vec::new(), removes_pods: false };
        }

        let before = self.expected_pods(self.current);
        let after = self.expected_pods(&requests);
        let removes_pods = after.is_below(before);
        let has_unknown_metric = self.hpa.has_other_metrics && self.hpa.targets.len() == 1;
        let basis = if has_unknown_metric { " by this metric" } else { "" };
        let mut minimums = Vec::new();
        for (name, target, raise) in raises {
            let reason = format!(
                "{} misses its {}% target at maxReplicas {}; expected pods{basis}: {before} before, {after} after",
                self.hpa,
                target.percent,
                most_replicas(self.hpa),
            );
            minimums.push((name, target.key, Proposal { reason, ..raise }.by(Rule::HpaUtilization)));
        }
        if removes_pods {
            minimums.extend(self.cpu_shares(after.peak));
        }
        Relief { minimums, removes_pods }
    }

    /// Whether the HPA ran more pods while some requests had these `earlier` amounts.
    pub(super) fn were_more_with(&self, earlier: &ContainerResources) -> bool {
        let requests = self.current.settings().chain(earlier.settings()).collect();
        self.expected_pods(self.current).is_below(self.expected_pods(&requests))
    }

    fn scaling<'a>(&'a self, target: &'a UtilizationTarget) -> Scaling<'a> {
        Scaling { pods: self, target, least: self.hpa.min_replicas.max(1), most: most_replicas(self.hpa) }
    }

    fn allowed(&self, container: &str, key: ResourceKey, amount: u64) -> u64 {
        let ceiling = self.ceilings.get(container).and_then(|ceilings| ceilings.get(key));
        ceiling.map_or(amount, |ceiling| amount.min(ceiling))
    }

    /// The margin and rounding can take the HPA below the number of pods aimed at, so the aim rises until they do not.
    fn raises(&self, target: &UtilizationTarget, requests: &ContainerResources) -> BTreeMap<String, Proposal> {
        let fewest = self.fewest_pods(target, requests);
        let mut raises = BTreeMap::new();
        for least in fewest..=most_replicas(self.hpa) {
            raises = Scaling { least, ..self.scaling(target) }.raises(requests);
            let mut raised = requests.clone();
            for (name, raise) in &raises {
                raised.entry(name.clone()).or_default().set(target.key, Some(raise.value));
            }
            if raises.is_empty() || self.expected_pods(&raised).quiet >= fewest {
                break;
            }
        }
        raises
    }

    /// The HPA follows the target that asks for the most pods.
    fn expected_pods(&self, requests: &ContainerResources) -> PodRange {
        let ranges = self.hpa.targets.iter().map(|target| self.scaling(target).expected_pods(requests));
        ranges.fold(PodRange { quiet: 0, peak: 0 }, |most, one| PodRange {
            quiet: most.quiet.max(one.quiet),
            peak: most.peak.max(one.peak),
        })
    }

    /// A higher request for fewer pods than this would only reserve more, or overload the pods that remain.
    fn fewest_pods(&self, target: &UtilizationTarget, requests: &ContainerResources) -> u64 {
        let least = self.hpa.min_replicas.max(1);
        if target.key.is_cpu() {
            return least;
        }

        let of_cpu = self.hpa.targets.iter().filter(|other| other.key.is_cpu());
        let kept = of_cpu.map(|other| self.scaling(other).expected_pods(requests).quiet);
        let loaded = self.without_cpu_target().filter_map(|(name, usage)| self.pods_for_cpu(name, usage));
        kept.chain(loaded).fold(least, u64::max).min(most_replicas(self.hpa))
    }

    /// The containers whose CPU load adds no pod.
    fn without_cpu_target(&self) -> impl Iterator<Item = (&String, &UsageSummary)> {
        self.usage
            .iter()
            .filter(|(name, _)| !self.hpa.targets.iter().any(|target| target.key.is_cpu() && target.applies_to(name)))
    }

    /// The fewest pods that carry a container's peak, within its limit and what it is known to be able to use.
    fn pods_for_cpu(&self, name: &str, usage: &UsageSummary) -> Option<u64> {
        let total = Load::of(self.hpa, ResourceKey::RequestsCpu, usage)?.peak.saturating_mul(most_replicas(self.hpa));
        let limit = self.current.get(name)?.get(ResourceKey::LimitsCpu);
        let capacity = reachable_cpu(usage).min(limit.unwrap_or(u64::MAX));
        Some(total.saturating_mul(100 + u64::from(self.margin)).div_ceil(capacity.max(1).saturating_mul(100)))
    }

    /// The CPU requests with which this number of pods carries the load.
    fn cpu_shares(&self, pods: u64) -> Vec<(String, ResourceKey, Proposal)> {
        let key = ResourceKey::RequestsCpu;
        let mut shares = Vec::new();
        for (name, usage) in self.without_cpu_target() {
            let Some(load) = Load::of(self.hpa, key, usage) else { continue };
            let share = load.peak.saturating_mul(most_replicas(self.hpa)).div_ceil(pods.max(1));
            let request = self.current.get(name).and_then(|values| values.get(key));
            if request.is_some_and(|request| request < share) {
                let label = format!("usage once {} scales to {pods}:", self.hpa);
                let minimum = Proposal::with_margin(key, &label, share, self.margin);
                shares.push((name.clone(), key, minimum.by(Rule::HpaUtilization)));
            }
        }
        shares
    }
}

/// The most CPU that a container is taken to be able to use.
fn reachable_cpu(usage: &UsageSummary) -> u64 {
    usage.cpu_busiest.unwrap_or(0).max(SINGLE_THREAD_MILLICORES)
}

impl Scaling<'_> {
    fn load(&self, container: &str) -> Option<Load> {
        Load::of(self.pods.hpa, self.target.key, self.pods.usage.get(container)?)
    }

    /// The sum of the containers that the target measures.
    fn pod_load(&self) -> Load {
        let loads = self.pods.current.keys().filter(|name| self.target.applies_to(name));
        loads.filter_map(|name| self.load(name)).fold(Load::default(), |sum, one| Load {
            quiet: sum.quiet.saturating_add(one.quiet),
            peak: sum.peak.saturating_add(one.peak),
        })
    }

    fn pod_request(&self, requests: &ContainerResources) -> u64 {
        let measured = requests.iter().filter(|(name, _)| self.target.applies_to(name));
        measured.filter_map(|(_, values)| values.get(self.target.key)).fold(0, u64::saturating_add)
    }

    /// The new request of each container. Empty if the target is met.
    fn raises(&self, requests: &ContainerResources) -> BTreeMap<String, Proposal> {
        let needed_by_pod = self.request_for(self.pod_load().peak);
        if needed_by_pod.saturating_mul(100) <= self.pod_request(requests).saturating_mul(100 + TOLERANCE_PERCENT) {
            return BTreeMap::new();
        }

        let (key, margin) = (self.target.key, self.pods.margin);
        let mut raises = BTreeMap::new();
        for (name, values) in requests.iter().filter(|(name, _)| self.target.applies_to(name)) {
            let Some((load, usage)) = self.load(name).zip(self.pods.usage.get(name)) else { continue };
            let needed = self.request_for(self.amount_at_target(load, usage, margin));
            if values.get(key).is_some_and(|request| request < needed) {
                raises.insert(name.clone(), Proposal::with_margin(key, "", needed, margin));
            }
        }
        raises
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
            let beyond_tolerance = load
                .quiet
                .saturating_mul(1000)
                .checked_div(self.pods.hpa.scale_down_share())
                .map_or(0, |amount| amount + 1);
            return for_last_step.max(beyond_tolerance).max(load.peak);
        }

        let at_peak = load.peak.saturating_mul(self.most).div_ceil(self.most - 1);
        let when_quiet = load.quiet.saturating_mul(self.most).div_ceil(self.least);
        let before_margin = reachable_cpu(usage).saturating_mul(100) / (100 + u64::from(margin));
        when_quiet.min(before_margin).max(at_peak)
    }

    fn expected_pods(&self, requests: &ContainerResources) -> PodRange {
        let (load, request) = (self.pod_load(), self.pod_request(requests));
        PodRange { quiet: self.settled_pods(load.quiet, request), peak: self.settled_pods(load.peak, request) }
    }

    /// Applies the HPA's formula, from `maxReplicas` on, until it removes no more pods.
    fn settled_pods(&self, usage_at_most: u64, request: u64) -> u64 {
        let target = u128::from(self.target.amount_at(request).max(1));
        let mut pods = self.most;
        loop {
            let sharing = if self.target.key.is_cpu() { self.most } else { pods };
            let total = u128::from(usage_at_most) * u128::from(sharing);
            let is_tolerated = total * 1000 >= target * u128::from(pods) * u128::from(self.pods.hpa.scale_down_share());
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
        let relief = relief(&[key], "requests.cpu=100m,requests.memory=512Mi", "", &usage);

        let (_, _, raise) = &relief.minimums[0];
        assert_eq!(key.display(raise.value), request);
        assert!(raise.reason.ends_with(pods), "{}", raise.reason);
    }

    const MEMORY: &[ResourceKey] = &[ResourceKey::RequestsMemory];

    /// Six pods use 600Mi each, and `total_cpu` together.
    #[rstest]
    #[case::the_cpu_request_follows(MEMORY, 600, "requests.cpu=100m", "", &["1344Mi", "350m"], "2 after")]
    #[case::three_pods_can_take_it(MEMORY, 2000, "requests.cpu=1", "", &["1088Mi"], "3 after")]
    #[case::one_thread_cannot_take_it(MEMORY, 2400, "requests.cpu=1", "", &["864Mi"], "6 after")]
    #[case::the_limit_cannot_take_it(MEMORY, 1200, "requests.cpu=400m,limits.cpu=400m", "", &["864Mi"], "6 after")]
    #[case::cpu_keeps_the_pods(&ResourceKey::REQUESTS, 468, "requests.cpu=100m", "", &["864Mi"], "6 after")]
    #[case::the_team_allows_less(MEMORY, 600, "requests.cpu=100m", "requests.memory=800Mi", &["1344Mi"], "6 after")]
    fn a_memory_increase_respects_the_cpu_load(
        #[case] targets: &[ResourceKey],
        #[case] total_cpu: u64,
        #[case] cpu_values: &str,
        #[case] ceiling: &str,
        #[case] minimums: &[&str],
        #[case] pods: &str,
    ) {
        let UsageSummary { memory_steady, memory_peak, memory_total_peak, memory_quiet, .. } = memory(600);
        let usage =
            UsageSummary { memory_steady, memory_peak, memory_total_peak, memory_quiet, ..cpu(total_cpu, total_cpu) };

        let relief = relief(targets, &format!("{cpu_values},requests.memory=512Mi"), ceiling, &usage);

        let amounts = relief.minimums.iter().map(|(_, key, minimum)| key.display(minimum.value));
        assert_eq!(amounts.collect::<Vec<_>>(), minimums);
        assert!(relief.minimums[0].2.reason.ends_with(pods), "{}", relief.minimums[0].2.reason);
        assert_eq!(relief.removes_pods, pods != "6 after");
    }

    fn relief(keys: &[ResourceKey], current: &str, ceiling: &str, usage: &UsageSummary) -> Relief {
        let targets =
            keys.iter().map(|key| UtilizationTarget { key: *key, container: None, percent: 80, current_percent: None });
        let hpa = Hpa { targets: targets.collect(), min_replicas: 2, max_replicas: 6, ..Hpa::default() };
        let ceilings = if ceiling.is_empty() { ContainerResources::new() } else { containers(&[("app", ceiling)]) };
        let usage = [("app".to_owned(), *usage)].into();
        Pods { hpa: &hpa, current: &containers(&[("app", current)]), ceilings: &ceilings, usage: &usage, margin: 15 }
            .relief()
    }
}
