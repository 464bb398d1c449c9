//! A workload's recommendation, and its check against preflight.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::balance::{Basis, weight};
use super::candidate::has_equal_memory;
use super::demand::Demand;
use super::replacement::{Inclusion, NotResizable};
use super::{
    Alternatives, Balance, Candidate, Note, NoteKind, SidecarRecommendation, SkipReason, Subject, requests_of,
};
use crate::core::analysis::usage::{UsageHistory, UsageSummary, WorkloadUsage};
use crate::core::model::pod::ineligible::PodWarning;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{Amounts, ContainerResources, ResourceKey, Resources, Setting, format_values};
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::operator_owner::unknown_owner_warning;
use crate::core::preflight::request::Request;
use crate::core::preflight::runtime::heap_warnings;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::run::policy::Policy;
use crate::core::rollout::fleet::RequestsDelta;

#[derive(Clone, PartialEq, Debug)]
pub struct WorkloadRecommendation {
    pub workload: Subject,
    /// How a file names it.
    pub(super) reference: Option<WorkloadRef>,
    pub(super) new_pods: NewPods,
    pub inclusion: Inclusion,
    /// Set if a rollout can resize the pods.
    pub resizable: Option<WorkloadRef>,
    pub pods: usize,
    /// Why there is no recommendation. The containers may still have risks.
    pub skipped: Option<SkipReason>,
    pub containers: Vec<ContainerRecommendation>,
    /// Those that a mesh has injected.
    pub sidecars: Vec<SidecarRecommendation>,
    /// The values of all containers, also if it is skipped.
    pub current: ContainerResources,
    /// Messages about values that stay unchanged or could not be checked.
    pub notes: Vec<Note>,
    /// Each container that was OOM-killed and has no higher limit since, with what to do if none is recommended.
    pub(super) oom_kills: Vec<(String, Hint)>,
    /// Validated values that the pods have, and the template does not yet.
    pub(super) unadopted: ContainerResources,
    /// An increase lets an HPA remove pods, so the history understates what each pod will use.
    pub(super) loses_pods: bool,
    /// The requests of all pods.
    pub requested: Amounts,
    /// Nothing counts as freed before [`Self::verified`].
    pub balance: Balance,
    pub requests_delta: RequestsDelta,
    /// The change from the values that cannot be applied in place.
    pub not_resizable_delta: RequestsDelta,
    pub alternatives: Alternatives,
    /// The operator that sets the resources, as `Kind name`.
    pub owner: Option<String>,
    /// Argo CD or Flux deploys it.
    pub is_synced_from_git: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerRecommendation {
    pub name: String,
    pub usage: UsageSummary,
    /// The highest value of each key among the pods.
    pub current: Resources,
    /// Only the keys that a rollout changes on some pod.
    pub recommended: Resources,
    pub not_resizable: Option<NotResizable>,
    /// Every value that has a reason, before rounding and the minimum change.
    pub unrounded: Resources,
    pub reasons: BTreeMap<ResourceKey, String>,
    /// Signs that the container is under-provisioned now.
    pub risks: Vec<String>,
    /// For each request that was examined.
    #[serde(skip)]
    pub bases: BTreeMap<ResourceKey, Basis>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overcommit: Option<Overcommit>,
}

/// `--overcommit-memory` has parted the memory request from its limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Overcommit {
    /// See [`WorkloadUsage::memory_above`].
    pub above_request_permille: Option<u64>,
}

impl ContainerRecommendation {
    /// The new values, whether or not they can be applied in place.
    pub(crate) fn changes(&self) -> Resources {
        self.not_resizable.iter().fold(self.recommended, |changes, other| changes.overlaid(&other.values))
    }

    /// The new memory request, if it is below a limit that it has equaled so far.
    pub(super) fn overcommitted_request(&self) -> Option<u64> {
        let after = self.after();
        let is_parted = has_equal_memory(&self.current) && !has_equal_memory(&after);
        if is_parted { after.get(ResourceKey::RequestsMemory) } else { None }
    }

    /// All its values with the recommendation.
    pub(crate) fn after(&self) -> Resources {
        self.current.overlaid(&self.changes())
    }
}

impl WorkloadRecommendation {
    pub fn new(candidate: &Candidate, skipped: Option<SkipReason>) -> Self {
        let requested = requests_of(&candidate.pods);
        Self {
            workload: candidate.subject.clone(),
            reference: candidate.reference(),
            new_pods: candidate.new_pods(),
            inclusion: Inclusion::ByHand,
            resizable: candidate.resizable().map(|workload| workload.reference.clone()),
            pods: candidate.pods.len(),
            skipped,
            containers: Vec::new(),
            sidecars: Vec::new(),
            current: candidate.current(),
            notes: Vec::new(),
            oom_kills: Vec::new(),
            unadopted: ContainerResources::new(),
            loses_pods: false,
            requested,
            balance: Balance::unexamined(requested),
            requests_delta: RequestsDelta::default(),
            not_resizable_delta: RequestsDelta::default(),
            alternatives: Alternatives::default(),
            owner: candidate.operator().map(ToString::to_string),
            is_synced_from_git: candidate.managed_by.is_some_and(ManagedBy::syncs_git),
        }
    }

    pub fn skip(&mut self, reason: SkipReason) {
        self.skipped = Some(reason);
        self.balance = Balance::unexamined(self.requested);
        self.not_resizable_delta = RequestsDelta::default();
        self.alternatives = Alternatives::default();
        self.sidecars.clear();
        for container in &mut self.containers {
            (container.recommended, container.not_resizable) = (Resources::default(), None);
            container.unrounded = Resources::default();
            container.reasons.clear();
            container.overcommit = None;
        }
    }

    pub(super) fn target(&self) -> ContainerResources {
        let changed = self.containers.iter().filter(|container| !container.recommended.is_empty());
        changed.map(|container| (container.name.clone(), container.recommended)).collect()
    }

    /// `None` if nothing is to change in place.
    pub fn recommendation(&self) -> Option<Recommendation> {
        Recommendation::new(self.resizable.clone()?, self.target()).ok()
    }

    /// The changes in place, and the validated values that the template still lacks.
    pub(super) fn for_canary(&self) -> Option<Recommendation> {
        let mut values = self.unadopted.clone();
        for setting in self.target().settings() {
            let validated = self.unadopted.amount(&setting.slot);
            if !validated.is_some_and(|validated| self.only_evens_out(&setting, validated)) {
                values.set(setting);
            }
        }
        Recommendation::new(self.resizable.clone()?, values).ok()
    }

    /// Whether `change` is just the template's value, which a new pod has, while `validated` still covers the usage.
    fn only_evens_out(&self, change: &Setting, validated: u64) -> bool {
        let key = change.slot.key;
        let Some(container) = self.containers.iter().find(|one| one.name == change.slot.container) else {
            return false;
        };
        let demand = Demand::of(key, &container.usage);
        let is_covered = demand.is_none_or(|demand| {
            let usage = if key.is_limit() { demand.highest } else { demand.steady };
            demand.starvation.is_none() && usage.value <= validated
        });
        container.current.get(key) == Some(change.amount) && is_covered
    }

    pub(crate) const fn is_ignored(&self) -> bool {
        matches!(self.skipped, Some(SkipReason::Ignored(_)))
    }

    /// Whether preflight has refused it, and a smaller step for a throttled limit may pass.
    pub(crate) fn may_fit_with_margin(&self) -> bool {
        let is_refused = matches!(self.skipped, Some(SkipReason::Preflight(_) | SkipReason::LimitRange(_)));
        is_refused && self.containers.iter().any(|container| container.usage.is_throttled_now())
    }

    /// Whether a heap setting or a memory-backed volume could change the result: a memory value is lowered or added,
    /// an alternative would lower one, or cache is left out.
    pub(crate) fn depends_on_manifests(&self) -> bool {
        self.alternatives.free_memory()
            || self.containers.iter().any(|container| {
                let changes = container.changes();
                let mut memory = changes.present().filter(|(key, _)| !key.is_cpu());
                container.usage.uncached_peak.is_some()
                    || memory.any(|(key, value)| container.current.get(key).is_none_or(|current| value < current))
            })
    }

    /// What to do about each OOM kill for which no higher limit is recommended.
    pub(crate) fn next_steps(&self) -> impl Iterator<Item = &Hint> {
        let is_raised = |name: &String| {
            self.containers.iter().filter(|container| container.name == *name).any(|container| {
                container.changes().get(ResourceKey::LimitsMemory) > container.current.get(ResourceKey::LimitsMemory)
            })
        };
        self.oom_kills.iter().filter(move |(name, _)| !is_raised(name)).map(|(_, step)| step)
    }

    /// A rollout of the recommendation with default settings.
    pub(crate) fn run_spec(&self) -> Option<RunSpec> {
        Some(RunSpec {
            branch: None,
            request: Request::default(),
            has_explicit_pace: false,
            wants_default_checks: false,
            recommendation: self.recommendation()?,
            policy: Policy::default(),
            origin: "recommend".to_owned(),
        })
    }

    /// Withdraws the recommendation if preflight refuses it or a node cannot hold it, and otherwise adds the change in
    /// requests and preflight's warnings.
    #[must_use]
    pub fn verified(mut self, candidate: &Candidate, report: &PreflightReport, spec: &RunSpec) -> Self {
        if let Some(error) = report.errors(spec).into_iter().next() {
            self.skip(SkipReason::Preflight(error));
            return self;
        }
        if let Some(warning) = report.too_large_warning(spec) {
            let node = report.too_large().first().and_then(|index| report.plan.pods[*index].node.clone());
            let (values, node) = (format_values(&self.target()), node.unwrap_or_default());
            self.skip(SkipReason::TooLarge(format!("node {node} cannot hold {values}: {warning}")));
            return self;
        }
        self.requests_delta = RequestsDelta::of(&report.plan);
        self.balance = candidate.balance(&self, Some(&report.plan));
        let mut warnings = Vec::from_iter(heap_warnings(&report.heap_checks));
        warnings.extend(report.oversized_volumes.iter().map(ToString::to_string));
        warnings.extend(report.plan.eligible().find_map(|(_, eligible)| eligible.restart_warning()));
        warnings.extend(report.shortages().first().map(ToString::to_string));
        warnings.extend(report.quota_surge_warnings());
        warnings.extend(report.surge_warning.clone());
        warnings.extend(unknown_owner_warning(&report.workload));
        warnings.extend(report.input_warnings.iter().cloned());
        self.notes.extend(NoteKind::Warning.notes(warnings));
        self.notes.extend(pod_warnings(report));
        self
    }

    /// Each container's usage compared with its recommended values.
    pub fn histories(&self, usage: &WorkloadUsage) -> Vec<UsageHistory> {
        self.containers.iter().map(|container| usage.history(&container.name, &container.changes())).collect()
    }

    /// The change in cost, in bytes of memory. Sorting by it puts the largest saving first.
    pub(crate) fn cost_delta(&self) -> i128 {
        let delta = self.requests_delta.plus(self.not_resizable_delta);
        weight(delta.millicores, delta.bytes)
    }
}

/// Preflight's distinct warnings about pods, and its reasons to leave some out.
fn pod_warnings(report: &PreflightReport) -> BTreeSet<Note> {
    let warnings = report.plan.eligible().flat_map(|(_, eligible)| &eligible.warnings);
    // The rules have already made sure that a lower request adds no pods.
    let warnings =
        warnings.filter(|warning| !matches!(warning, PodWarning::Hpa { shift, .. } if shift.after < shift.before));
    // The workload has its own note about that.
    let warnings = warnings.filter(|warning| !matches!(warning, PodWarning::HpaLacksRequest(_)));
    let left_out =
        report.plan.ineligible().next().map(|(pod, reason)| format!("pod {} is not resized: {reason}", pod.name));
    let note = |warning: &PodWarning| {
        let is_danger = matches!(
            warning,
            PodWarning::Hpa { .. }
                | PodWarning::HpaUnreachable(_)
                | PodWarning::OomCrashLoop { .. }
                | PodWarning::VpaInitial { .. }
        );
        let kind = if is_danger { NoteKind::Warning } else { NoteKind::Preflight };
        kind.note(warning.to_string())
    };
    warnings.map(note).chain(NoteKind::Preflight.notes(left_out)).collect()
}
