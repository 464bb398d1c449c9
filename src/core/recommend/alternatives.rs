//! What a flag or another target for an HPA would free. Each figure comes from a second draft with that change.
//!
//! An absolute HPA target is suggested only if the pods can get below it, because it would otherwise keep the HPA at
//! `maxReplicas`. For CPU, the pods' usage at `maxReplicas` counts. For memory, their steady working set counts. A
//! memory target is rounded up to a whole Mi.

use std::time::Duration;

use super::autoscaler::can_get_below;
use super::candidate::Controller;
use super::draft::Summaries;
use super::{Candidate, Capacity, Constraints, Options, WorkloadRecommendation};
use crate::core::model::pod::pod_level;
use crate::core::model::pod::{ContainerView, PodView};
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::ConflictingController;
use crate::core::model::workload::hpa::{AverageValueTarget, Hpa, UtilizationTarget};
use crate::core::rollout::fleet::RequestsDelta;

/// Each is a further change in requests, beyond that of the recommendation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Alternatives {
    pub lower_limits: RequestsDelta,
    pub overcommit_memory: RequestsDelta,
    pub hpa_targets: Vec<TargetReplacement>,
}

/// The `AverageValue` that equals a utilization target at the current requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetReplacement {
    pub hpa: Hpa,
    pub target: UtilizationTarget,
    pub average_value: u64,
    pub frees: Capacity,
}

/// A flag of `recommend` that frees requests at some risk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flag {
    LowerLimits,
    OvercommitMemory,
}

impl Alternatives {
    pub(crate) fn freed_by(&self, flag: Flag) -> Capacity {
        Capacity::freed_by(match flag {
            Flag::LowerLimits => self.lower_limits,
            Flag::OvercommitMemory => self.overcommit_memory,
        })
    }

    pub(super) fn free_memory(&self) -> bool {
        let by_target = self.hpa_targets.iter().any(|replacement| replacement.frees.bytes > 0);
        by_target || self.lower_limits.bytes < 0 || self.overcommit_memory.bytes < 0
    }
}

impl Candidate {
    pub(super) fn alternatives(
        &self,
        draft: &WorkloadRecommendation,
        summaries: &Summaries,
        span: Duration,
        constraints: &Constraints<'_>,
    ) -> Alternatives {
        let mut alternatives = Alternatives::default();
        if self.pods.is_empty() || draft.skipped.is_some() {
            return alternatives;
        }
        let options = constraints.options;
        let delta_with = |candidate: &Self, options| {
            self.further_delta(draft, &candidate.draft(summaries, span, &Constraints { options, ..*constraints }))
        };
        if !options.lower_limits {
            alternatives.lower_limits = delta_with(self, Options { lower_limits: true, ..options });
        }
        if self.resizable().is_none() {
            return alternatives;
        }
        if !options.overcommit_memory && self.can_overcommit() {
            alternatives.overcommit_memory = delta_with(self, Options { overcommit_memory: true, ..options });
        }
        // An equal target would remove the same pods.
        if draft.loses_pods {
            return alternatives;
        }
        for hpa in self.hpas() {
            for target in &hpa.targets {
                let Some(equal) = target.as_average_value(&self.pods) else { continue };
                if !can_get_below(hpa, &equal, summaries) {
                    continue;
                }

                let frees = Capacity::freed_by(delta_with(&self.with_target(hpa, target, &equal), options));
                if !frees.is_zero() {
                    alternatives.hpa_targets.push(TargetReplacement {
                        hpa: hpa.clone(),
                        target: target.clone(),
                        average_value: equal.amount,
                        frees,
                    });
                }
            }
        }
        alternatives
    }

    fn with_target(&self, of: &Hpa, old: &UtilizationTarget, new: &AverageValueTarget) -> Self {
        let mut changed = self.clone();
        let Controller::Workload(workload) = &mut changed.controller else { return changed };
        for controller in &mut workload.conflicting_controllers {
            if let ConflictingController::Hpa(hpa) = controller
                && hpa == of
            {
                hpa.targets.retain(|target| target != old);
                hpa.average_values.push(new.clone());
            }
        }
        changed
    }

    /// How much the requests of all pods differ with the `other` recommendation.
    fn further_delta(&self, draft: &WorkloadRecommendation, other: &WorkloadRecommendation) -> RequestsDelta {
        let [first, second] =
            [draft, other].map(|one| self.pods.iter().map(|pod| self.requests_with(one, pod)).sum::<Capacity>());
        let [millicores, bytes] =
            ResourceKey::REQUESTS.map(|key| second.get(key).cast_signed().saturating_sub(first.get(key).cast_signed()));
        RequestsDelta { millicores, bytes }
    }

    /// What the scheduler would count for the pod.
    fn requests_with(&self, draft: &WorkloadRecommendation, pod: &PodView) -> Capacity {
        let template = self.workload().map_or(pod.pod_level, |workload| workload.pod_level);
        let after = |name: &str, view: &ContainerView| {
            let container = draft.containers.iter().find(|container| container.name == name);
            container.map_or(view.desired, |container| view.desired.overlaid(&container.changes()))
        };
        pod_level::effective(pod, &template, after).requests.into()
    }
}
