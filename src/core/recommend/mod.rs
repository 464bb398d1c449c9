//! Recommendations from usage history: selection of the workloads and containers, and the constraints on their values.
//!
//! `sizing` has the rules for the values. They depend only on the history and never scale a current value, so
//! `recommend` is idempotent.

mod proposal;
mod sizing;
mod skip;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

pub(crate) use self::sizing::Margins;
use self::sizing::Sizing;
pub(crate) use self::skip::SkipReason;
use super::fleet::RequestsDelta;
use super::journal::Record;
use super::model::hpa::exclude_autoscaled;
use super::model::pod::{ContainerRole, ContainerView, PodPhase, PodView, QosClass};
use super::model::recommendation::Recommendation;
use super::model::resources::{ContainerResources, ResourceKey, Resources};
use super::model::workload::{ConflictingController, WorkloadRef, WorkloadView};
use super::preflight::limit_range::LimitRanges;
use super::preflight::operator::operator_managed_error;
use super::preflight::reversibility::forbids_memory_limit_decrease;
use super::preflight::runtime::{HeapCheck, heap_warnings};
use super::preflight::{PreflightReport, RunSpec, oom_denials};
use super::run::policy::Policy;
use super::usage::{UsageHistory, UsageQuery, UsageSummary, UsageTarget, WorkloadUsage};

/// With less data, a daily peak may be missing.
pub(crate) const MIN_HISTORY: Duration = Duration::from_hours(24);

/// A core costs about as much as this many bytes of memory. Used only for sorting.
const BYTES_PER_CORE: i128 = 8 << 30;

/// A workload with its running pods.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub workload: WorkloadView,
    pods: Vec<PodView>,
}

/// What constrains a workload's values, besides its pods.
#[derive(Clone, Copy, Debug)]
pub struct Constraints<'a> {
    pub margins: Margins,
    pub record: &'a Record,
    pub limit_ranges: LimitRanges,
    /// The heap settings that preflight found for an earlier draft.
    pub heaps: &'a [HeapCheck],
    pub server_minor: u32,
}

#[derive(Clone, PartialEq, Debug)]
pub struct WorkloadRecommendation {
    pub workload: WorkloadRef,
    pub pods: usize,
    /// Why there is no recommendation. The containers may still have risks.
    pub skipped: Option<SkipReason>,
    pub containers: Vec<ContainerRecommendation>,
    /// Messages about values that stay unchanged or could not be checked.
    pub notes: Vec<String>,
    pub requests_delta: RequestsDelta,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerRecommendation {
    pub name: String,
    pub usage: UsageSummary,
    /// The highest value of each key among the pods.
    pub current: Resources,
    /// Only the keys that change on some pod.
    pub recommended: Resources,
    pub reasons: BTreeMap<ResourceKey, String>,
    /// Signs that the container is under-provisioned now.
    pub risks: Vec<String>,
}

impl Candidate {
    pub fn new(workload: WorkloadView, mut pods: Vec<PodView>) -> Self {
        pods.retain(|pod| workload.owns(pod) && pod.phase == PodPhase::Running && !pod.terminating);
        Self { workload, pods }
    }

    /// The queries that the sizing rules need. `has_charts` adds those for [`WorkloadRecommendation::histories`].
    pub(crate) fn usage_target(&self, has_charts: bool) -> UsageTarget {
        let is_set = |key| self.current().values().any(|resources| resources.get(key).is_some());
        let queries = [
            (UsageQuery::Memory, true),
            (UsageQuery::CpuPercentile, true),
            (UsageQuery::CpuCoverage, true),
            (UsageQuery::OomReason, true),
            (UsageQuery::ChildOomKills, is_set(ResourceKey::LimitsMemory)),
            (UsageQuery::Throttling, is_set(ResourceKey::LimitsCpu)),
            (UsageQuery::CpuPeak, self.is_guaranteed()),
            (UsageQuery::CpuSamples, has_charts),
        ];
        let queries = queries.into_iter().filter(|(_, is_needed)| *is_needed && self.skip_reason().is_none());
        UsageTarget {
            workload: self.workload.reference.clone(),
            pods: self.pods.len(),
            queries: queries.map(|(query, _)| query).collect(),
        }
    }

    /// Why the workload gets no recommendation, whatever its usage history.
    fn skip_reason(&self) -> Option<SkipReason> {
        // Which values are set, and whether each request equals its limit.
        let shape = |pod: &PodView| {
            let pairs = |view: &ContainerView| {
                ResourceKey::PAIRS.map(|(request, limit)| {
                    let [request, limit] = [request, limit].map(|key| view.desired.get(key).filter(|value| *value > 0));
                    (request.is_some(), limit.is_some(), request == limit)
                })
            };
            self.workload.template.keys().map(|name| pod.containers.get(name).map(pairs)).collect::<Vec<_>>()
        };
        let reason = match &self.pods[..] {
            [] => Some(SkipReason::NoRunningPods),
            [first, ..] if first.qos == QosClass::BestEffort => Some(SkipReason::BestEffort),
            [first, others @ ..] => others
                .iter()
                .any(|pod| pod.qos != first.qos || shape(pod) != shape(first))
                .then_some(SkipReason::PodsDiffer),
        };
        operator_managed_error(&self.workload).map(SkipReason::Preflight).or(reason)
    }

    fn is_guaranteed(&self) -> bool {
        self.pods.first().is_some_and(|pod| pod.qos == QosClass::Guaranteed)
    }

    /// The container `name` in each pod that has it.
    fn container_instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a PodView, &'a ContainerView)> {
        self.pods.iter().filter_map(move |pod| Some((pod, pod.containers.get(name)?)))
    }

    /// The highest values of the pods' containers and sidecars. A value of zero is treated as unset.
    fn current(&self) -> ContainerResources {
        let mut current = ContainerResources::new();
        let containers = self.pods.iter().flat_map(|pod| &pod.containers);
        for (name, view) in containers.filter(|(_, view)| view.role != ContainerRole::Init) {
            let highest = current.entry(name.to_string()).or_default();
            for (key, value) in view.desired.present().filter(|(_, value)| *value > 0) {
                highest.set(key, highest.get(key).max(Some(value)));
            }
        }
        current
    }

    /// Drafts a recommendation, which [`WorkloadRecommendation::verified`] then checks against preflight.
    pub fn recommend(&self, usage: &WorkloadUsage, constraints: &Constraints<'_>) -> WorkloadRecommendation {
        let summaries = self.workload.template.keys().map(|name| (name.clone(), self.summary(name, usage)));
        let mut draft = self.recommend_from(&summaries.collect(), usage.period.span, constraints);
        if let Some(reason) = &usage.incomplete {
            draft.skip(SkipReason::IncompleteHistory(reason.clone()));
        }
        draft
    }

    /// Drops CPU figures that rest on too little data, and adds the OOM kills that pod status shows.
    fn summary(&self, name: &str, usage: &WorkloadUsage) -> UsageSummary {
        let (mut summary, mut kills) = (usage.summary(name), 0);
        if usage.cpu_covered(name) < MIN_HISTORY {
            (summary.cpu_p95, summary.cpu_peak) = (None, None);
        }
        for (pod, view) in self.container_instances(name) {
            let oom_kill = view.last_termination().filter(|termination| termination.is_oom_kill());
            if oom_kill.is_some_and(|termination| termination.finished_at >= Some(usage.period.start())) {
                kills += 1;
                summary.oom_kills = summary.oom_kills.max(Some(kills));
                // If the pod was resized, its current limit may not be the one at which it was killed.
                let limit = view.desired.get(ResourceKey::LimitsMemory).filter(|_| pod.resized_by.is_none());
                summary.oom_limit = summary.oom_limit.max(limit);
            }
        }
        summary
    }

    fn recommend_from(
        &self,
        summaries: &BTreeMap<String, UsageSummary>,
        span: Duration,
        constraints: &Constraints<'_>,
    ) -> WorkloadRecommendation {
        let mut draft =
            WorkloadRecommendation::new(self.workload.reference.clone(), self.pods.len(), self.skip_reason());
        if draft.skipped.is_some() {
            return draft;
        }
        let mut no_data_reason = None;
        for (name, current) in self.current() {
            match summaries.get(&name) {
                // Only the template's containers have a summary.
                None => {
                    draft.notes.push(format!("container {name} is injected, so its injector sets its values"));
                }
                Some(usage) if usage.covered < MIN_HISTORY => {
                    let has_data = usage.memory_peak.is_some();
                    let reason = if has_data { SkipReason::ShortHistory } else { SkipReason::NoHistory(span) };
                    draft.notes.push(format!("container {name} is not changed: {reason}"));
                    no_data_reason = Some(reason);
                }
                Some(usage) => {
                    let container = self.recommend_container(name, current, *usage, constraints, &mut draft.notes);
                    draft.containers.push(container);
                }
            }
        }
        if let Some(reason) = no_data_reason.filter(|_| draft.containers.is_empty()) {
            draft.notes.clear();
            draft.skip(reason);
        } else if let Some(run) = constraints.record.active() {
            draft.skip(SkipReason::RunUnfinished(run.started.run));
        } else if let Some(key) = self.limit_range_violation(&draft.target(), &constraints.limit_ranges) {
            draft.skip(SkipReason::LimitRange(key));
        }
        draft
    }

    fn recommend_container(
        &self,
        name: String,
        current: Resources,
        usage: UsageSummary,
        constraints: &Constraints<'_>,
        notes: &mut Vec<String>,
    ) -> ContainerRecommendation {
        let mut heaps = constraints.heaps.iter().filter(|check| check.container == name);
        let sizing = Sizing {
            current,
            usage,
            margins: constraints.margins,
            is_guaranteed: self.is_guaranteed(),
            limit_range: constraints.limit_ranges.container,
            heap: heaps.clone().filter_map(|check| check.heap.max.bytes()).max(),
            heap_follows_limit: heaps.any(HeapCheck::follows_limit),
            denied_limit: oom_denials::highest_killed_limit(constraints.record.compacted.denied.values(), &name),
            is_memory_limit_fixed: forbids_memory_limit_decrease(constraints.server_minor)
                && self.container_instances(&name).any(|(_, view)| !view.restarts_on.memory),
        };
        let (mut values, mut reasons) = (Resources::default(), BTreeMap::new());
        for (key, proposal) in sizing.proposals() {
            values.set(key, Some(proposal.value));
            reasons.insert(key, proposal.reason);
        }
        for (key, reason) in sizing.unchanged_values() {
            notes.push(format!("{key} of container {name} is not changed: {reason}"));
        }
        for controller in &self.workload.conflicting_controllers {
            let ConflictingController::Hpa(hpa) = controller else { continue };
            let mut remaining = ContainerResources::from([(name.clone(), values)]);
            let Some(excluded) = exclude_autoscaled(std::slice::from_ref(hpa), &mut remaining) else { continue };
            values = remaining.remove(&name).unwrap_or_default();
            for (key, _) in excluded.values.values().flat_map(Resources::present) {
                reasons.insert(key, format!("{hpa} scales on this resource"));
                notes.extend(
                    (!key.is_limit()).then(|| format!("{key} of container {name} is not changed: {hpa} scales on it")),
                );
            }
        }
        let changes = self.container_instances(&name).map(|(_, view)| values.changes_from(&view.desired));
        let recommended = changes.fold(Resources::default(), |merged, changes| merged.overlaid(&changes));
        ContainerRecommendation { risks: sizing.risks(), name, usage, current, recommended, reasons }
    }

    /// Admission checks the whole pod, so a value that predates a `LimitRange` blocks every resize.
    fn limit_range_violation(&self, target: &ContainerResources, ranges: &LimitRanges) -> Option<ResourceKey> {
        let after =
            |name: &str, view: &ContainerView| view.desired.overlaid(&target.get(name).copied().unwrap_or_default());
        self.pods.iter().filter(|_| !target.is_empty()).find_map(|pod| {
            let container =
                pod.containers.iter().find_map(|(name, view)| ranges.container.violation(&after(name, view)));
            container.or_else(|| ranges.pod.violation(&pod.effective_container_resources(after)))
        })
    }
}

impl WorkloadRecommendation {
    pub fn new(workload: WorkloadRef, pods: usize, skipped: Option<SkipReason>) -> Self {
        Self {
            workload,
            pods,
            skipped,
            containers: Vec::new(),
            notes: Vec::new(),
            requests_delta: RequestsDelta::default(),
        }
    }

    pub fn skip(&mut self, reason: SkipReason) {
        self.skipped = Some(reason);
        for container in &mut self.containers {
            container.recommended = Resources::default();
            container.reasons.clear();
        }
    }

    fn target(&self) -> ContainerResources {
        let changed = self.containers.iter().filter(|container| !container.recommended.is_empty());
        changed.map(|container| (container.name.clone(), container.recommended)).collect()
    }

    /// `None` if nothing is to change.
    pub fn recommendation(&self) -> Option<Recommendation> {
        Recommendation::new(self.workload.clone(), self.target()).ok()
    }

    /// A rollout of the recommendation with default settings.
    pub fn run_spec(&self) -> Option<RunSpec> {
        Some(RunSpec {
            recommendation: self.recommendation()?,
            policy: Policy::default(),
            origin: "recommend".to_owned(),
        })
    }

    /// Withdraws the recommendation if preflight refuses it, and otherwise adds the change in requests and preflight's
    /// warnings.
    #[must_use]
    pub fn verified(mut self, report: &PreflightReport, spec: &RunSpec) -> Self {
        if let Some(error) = report.errors(spec).into_iter().next() {
            self.skip(SkipReason::Preflight(error));
            return self;
        }
        self.requests_delta = RequestsDelta::of(&report.plan);
        self.notes.extend(heap_warnings(&report.heap_checks));
        self.notes.extend(report.oversized_volumes.iter().map(ToString::to_string));
        self.notes.extend(report.plan.eligible().find_map(|(_, eligible)| eligible.restart_warning()));
        self.notes.extend(report.input_warnings.iter().cloned());
        self
    }

    /// Each container's usage compared with its recommended values.
    pub fn histories(&self, usage: &WorkloadUsage) -> Vec<UsageHistory> {
        self.containers.iter().map(|container| usage.history(&container.name, &container.recommended)).collect()
    }

    /// The change in cost, in bytes of memory. Sorting by it puts the largest saving first.
    pub(crate) fn cost_delta(&self) -> i128 {
        i128::from(self.requests_delta.millicores) * BYTES_PER_CORE / 1000 + i128::from(self.requests_delta.bytes)
    }
}

#[cfg(test)]
mod tests;
