//! The hazards of the run that `plan` shows and `rollout` starts or resumes.

use super::error::PreflightError;
use super::hazards::{Evidence, Facts, Hazard, Readings, Response, Seen, Write, WritePath, confirm, hazards};
use super::start_decision::StartDecision;
use super::{PreflightReport, RunSpec};
use crate::core::model::pod::PodView;
use crate::core::record::journal::{Confirmed, Run};

impl PreflightReport {
    /// What the run writes. A value that another client has lowered counts as lowered in place.
    pub(crate) fn write(&self, spec: &RunSpec, replicas: &[&PodView]) -> Write {
        if let StartDecision::Resume(run) = self.start_decision(spec) {
            return Write::of_steps(run, replicas);
        }

        let template = (!spec.policy.persist.is_none()).then(|| self.workload.template.clone());
        let mut write = Write::new(spec.recommendation.containers(), replicas.iter().copied(), template.as_slice());
        for cut in self.safety.by_hand.cuts.settings() {
            write.lowered.set(cut.clone());
            write.lowered_in_place.set(cut);
        }
        write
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
        let facts = Facts {
            workload: &self.workload,
            pods: replicas,
            runs: &self.record.summaries(self.at),
            denied: &self.record.compacted.denied,
            seen: seen.as_ref(),
            rechecked: &self.safety.unhealthy,
            readings,
            now: self.at,
        };
        let mut found = hazards(&self.write(spec, replicas), &facts);

        // The denial of this very revision is an error of its own, and so is the gate's refusal of a branch.
        if matches!(decision, StartDecision::Denied(_)) || self.safety.branch_refusal.is_some() {
            found.retain(|hazard| !matches!(hazard.evidence, Evidence::Failed { .. }));
        }
        self.hazards = found;
    }

    pub(crate) fn write_path(&self, spec: &RunSpec) -> WritePath {
        if self.is_resumed(spec) { WritePath::Continue } else { WritePath::Start }
    }

    pub(super) fn hazard_errors(&self, spec: &RunSpec) -> Vec<PreflightError> {
        let path = self.write_path(spec);
        let mut refused =
            self.hazards.iter().filter(|hazard| hazard.response(path) == Response::Refuse).collect::<Vec<_>>();
        refused.dedup_by_key(|hazard| hazard.to_string());
        refused.into_iter().map(|hazard| PreflightError::of_hazard(&self.workload.reference, hazard)).collect()
    }

    /// Those that refuse nothing.
    pub(super) fn tolerated_hazards(&self, spec: &RunSpec) -> impl Iterator<Item = &Hazard> {
        let path = self.write_path(spec);
        self.hazards.iter().filter(move |hazard| hazard.response(path) != Response::Refuse)
    }
}
