//! The hazards that stop a workload, and the commands that go on.

use super::{Evidence, Hazard, Response, WritePath};
use crate::core::model::resources::ResourceKey;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::objection::Objection;

#[derive(Clone, PartialEq, Debug)]
pub struct Refusal {
    /// All of them, because `--force` overrides all. Never empty.
    pub hazards: Vec<Hazard>,
    /// The user's command with `--force`.
    pub forced: Option<Suggestion>,
}

impl Refusal {
    pub(crate) fn of<'a>(hazards: impl IntoIterator<Item = &'a Hazard>, path: WritePath) -> Option<Self> {
        let mut refused = Vec::<Hazard>::new();
        for hazard in hazards.into_iter().filter(|hazard| hazard.response(path) == Response::Refuse) {
            // The values of one workload can share a finding, as with an HPA that measures all containers.
            if refused.iter().all(|known| known.to_string() != hazard.to_string()) {
                refused.push(hazard.clone());
            }
        }
        (!refused.is_empty()).then_some(Self { hazards: refused, forced: None })
    }

    /// Whether the deny-list is among the reasons.
    pub(crate) fn is_denial(&self) -> bool {
        self.hazards.iter().any(|hazard| matches!(hazard.evidence, Evidence::Failed { .. }))
    }

    pub(crate) fn can_be_forced(&self) -> bool {
        self.hazards.iter().any(|hazard| hazard.harm().is_some())
    }

    /// A cap on a runaway pod is meant to throttle it, which an analysis would roll back.
    pub(crate) fn caps_cpu(&self) -> bool {
        self.hazards.iter().any(|hazard| hazard.value.slot.key == ResourceKey::LimitsCpu && hazard.harm().is_some())
    }

    /// For a message that has no hints.
    pub(crate) fn with_remedies(&self) -> String {
        self.hazards.iter().map(Hazard::with_remedy).collect::<Vec<_>>().join("; also, ")
    }

    pub(crate) fn against_merge(&self, workload: &WorkloadRef) -> Objection {
        let reasons = self.hazards.iter().map(ToString::to_string).collect::<Vec<_>>();
        Objection::Hazard {
            reason: reasons.join("; "),
            remedies: self.hints(workload),
            can_be_forced: !self.is_denial(),
        }
    }

    pub(crate) fn hints(&self, workload: &WorkloadRef) -> Vec<Hint> {
        let mut hints = Vec::new();
        for remedy in self.hazards.iter().filter_map(|hazard| hazard.remedy(workload)) {
            if !hints.contains(&remedy) {
                hints.push(remedy);
            }
        }

        let label = if self.is_denial() { "and then, to go on anyway: " } else { "to go on anyway: " };
        hints.extend(self.forced.clone().map(|command| hint![label, command]));
        hints
    }
}
