//! The hazards of the run that `plan` shows and `rollout` starts or resumes.

use super::error::PreflightError;
use super::hazards::{
    Evidence, Excuse, Facts, Hazard, Readings, Refusal, Response, Seen, Write, WritePath, confirm, hazards, overrides,
};
use super::start_decision::StartDecision;
use super::{PreflightReport, RunSpec};
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::{Confirmed, Judgement, Nature, Run};

impl PreflightReport {
    /// What the run writes. A value that another client has lowered counts as lowered in place.
    pub(crate) fn write(&self, spec: &RunSpec, replicas: &[&PodView]) -> Write {
        if let StartDecision::Resume(run) = self.start_decision(spec) {
            return Write::of_steps(run, replicas);
        }

        let mut others = Vec::from_iter((!spec.policy.persist.is_none()).then(|| self.workload.template.clone()));
        // Its steps are compared with the baselines that it inherits.
        let superseded = self.record.unpassed().filter(|_| self.safety.nature == Nature::Decrease);
        others.extend(superseded.into_iter().flat_map(Run::distinct_baselines));

        let taken_back = &self.safety.taken_back;
        let values = taken_back.with(spec.recommendation.containers());
        let mut write = Write {
            taken_back: taken_back.values.clone(),
            is_by_selector: spec.request.is_by_selector,
            ..Write::new(&values, replicas.iter().copied(), &others)
        };
        // An increase is not refused for them. Its persistence stops instead.
        if !spec.policy.persist.is_none() && self.safety.nature == Nature::Decrease {
            let earlier = self.safety.standing_values.settings().filter(|value| values.amount(&value.slot).is_none());
            write.extend(&Write::new(&earlier.collect(), [], std::slice::from_ref(&self.workload.template)));
        }
        for cut in self.safety.by_hand.cuts.settings() {
            write.lowered.set(cut.clone());
            write.lowered_in_place.set(cut);
        }
        write
    }

    /// Whether known harm would stop the run, so that its preflight must look for it.
    pub(crate) fn is_judged(&self, spec: &RunSpec) -> bool {
        self.safety.nature == Nature::Decrease && self.has_work(spec)
    }

    /// Completes `confirmed`, which has the heaps.
    pub(crate) fn note_amounts(&mut self, spec: &RunSpec, replicas: &[&PodView]) {
        let amounts = confirm(spec.recommendation.containers(), &self.workload, replicas, &self.record, self.at);
        self.confirmed = Confirmed { heaps: std::mem::take(&mut self.confirmed.heaps), ..amounts };
    }

    pub(crate) fn find_hazards(&mut self, spec: &RunSpec, replicas: &[&PodView], readings: &Readings) {
        let decision = self.start_decision(spec);
        let resumed = if let StartDecision::Resume(run) = decision { Some(run) } else { None };
        if !self.has_work(spec) || resumed.is_some_and(Run::is_rolling_back) {
            return;
        }

        let of_takeover = matches!(decision, StartDecision::Supersede(_)).then(|| Seen::of(self.confirmed.clone()));
        let seen = resumed.map(Seen::at_confirmation).or(of_takeover);
        let write = self.write(spec, replicas);
        let facts = Facts {
            workload: &self.workload,
            pods: replicas,
            runs: &self.record.summaries(self.at),
            denied: &self.record.compacted.denied,
            seen: seen.as_ref(),
            // The recheck stops no resize of the other pods.
            rechecked: if write.lowered_in_place.is_empty() { &self.safety.unhealthy } else { &[] },
            readings,
            now: self.at,
        };
        let mut found = hazards(&write, &facts);
        for hazard in found.iter_mut().filter(|_| resumed.is_none()) {
            self.excuse_at_start(hazard, spec, &write.lowered_in_place);
        }

        // The denial of this very revision is an error of its own, and so is the gate's refusal of a branch.
        if matches!(decision, StartDecision::Denied(_)) || self.safety.branch_refusal.is_some() {
            found.retain(|hazard| !matches!(hazard.evidence, Evidence::Failed { .. }));
        }
        self.hazards = found;

        let cached = write.lowered_memory_limits();
        let cached = cached.settings().filter(|limit| readings.exceed_by_page_cache(limit));
        self.page_cache = cached.map(|limit| limit.slot.container).collect();
    }

    /// What was overridden for the values that the pods have still holds when a run persists them, but not for a new resize.
    fn excuse_at_start(&self, hazard: &mut Hazard, spec: &RunSpec, resized: &ContainerResources) {
        if self.safety.nature != Nature::Decrease {
            hazard.excuse = Some(Excuse::Exempt);
        } else if spec.recommendation.containers().has(&hazard.value) || hazard.is_taken_back {
            let is_new = resized.has(&hazard.value) || self.record.unpassed().is_some();
            hazard.excuse.take_if(|excuse| is_new || *excuse == Excuse::Exempt);
        }

        if spec.request.force && hazard.response(WritePath::Start) == Response::Refuse {
            hazard.force();
        }
    }

    pub(crate) fn judgement(&self) -> Judgement {
        let overrides = overrides(&self.hazards, self.at);
        Judgement { nature: self.safety.nature, overrides, page_cache: self.page_cache.clone() }
    }

    pub(crate) fn write_path(&self, spec: &RunSpec) -> WritePath {
        if self.is_resumed(spec) { WritePath::Continue } else { WritePath::Start }
    }

    pub(super) fn hazard_error(&self, spec: &RunSpec) -> Option<PreflightError> {
        let mut refusal = Refusal::of(&self.hazards, self.write_path(spec))?;
        refusal.forced = spec.forced(!refusal.caps_cpu()).filter(|_| refusal.can_be_forced());
        Some(PreflightError::Hazard { workload: self.workload.reference.clone(), refusal: Box::new(refusal) })
    }

    /// Those that refuse nothing.
    pub(super) fn tolerated_hazards(&self, spec: &RunSpec) -> impl Iterator<Item = &Hazard> {
        let path = self.write_path(spec);
        self.hazards.iter().filter(move |hazard| hazard.response(path) != Response::Refuse)
    }
}
