//! The checks that a run makes without a flag: those for a change that can do harm at once.

use super::{PreflightReport, RunSpec};
use crate::core::model::resources::{ResourceKey, Setting};
use crate::core::record::journal::Nature;

/// What a run's hazards and chosen checks may use, so that a Job can be granted that.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Needs {
    pub prometheus: bool,
    pub trial_pod: bool,
    /// A file cannot say that its values are a revert.
    pub nature: Nature,
}

impl PreflightReport {
    pub(crate) fn needs(&self, spec: &RunSpec) -> Needs {
        let prometheus = self.lowered_values(spec).iter().any(|key| *key != ResourceKey::RequestsMemory);
        Needs { prometheus, trial_pod: self.wants_trial(spec), nature: self.safety.nature }
    }

    /// Whether the run gets the analysis of `--verify` without that flag.
    pub(crate) fn analyzes_by_default(&self, spec: &RunSpec) -> bool {
        if !self.takes_default_checks(spec) {
            return false;
        }

        let lowered = self.lowered_values(spec);
        let is_starved = |value: Setting| {
            value.slot.key == ResourceKey::RequestsCpu && self.usage.peak(&value.slot) > Some(value.amount)
        };
        let starves =
            lowered.contains(&ResourceKey::RequestsCpu) && spec.recommendation.containers().settings().any(is_starved);
        starves || lowered.iter().any(|key| key.is_limit())
    }

    /// Whether the run starts a trial pod where that is possible, although `--verify-startup` is not given.
    pub(crate) fn wants_trial(&self, spec: &RunSpec) -> bool {
        let lowers_limit = self.lowered_values(spec).iter().any(|key| key.is_limit());
        // The warning also covers a limit that is only below the one with which the pods started.
        let is_untested = self.safety.startup_warning.is_some() && self.safety.nature != Nature::Increase;

        if spec.policy.verify {
            return !self.is_urgent() && (lowers_limit || is_untested);
        }
        self.takes_default_checks(spec) && (lowers_limit || (is_untested && !spec.policy.persist.is_none()))
    }

    pub(crate) fn has_default_checks(&self, spec: &RunSpec) -> bool {
        !spec.policy.verify && (self.analyzes_by_default(spec) || self.wants_trial(spec))
    }

    /// An increase, a rescue and an undo are never slowed.
    pub(super) fn takes_default_checks(&self, spec: &RunSpec) -> bool {
        let is_exempt = self.safety.nature != Nature::Decrease || self.safety.is_restoration || self.is_urgent();
        spec.wants_default_checks && !is_exempt
    }
}
