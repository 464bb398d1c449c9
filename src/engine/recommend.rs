//! The cluster reads of `recommend`. Each recommendation goes through the same preflight as a plan.

use super::preflight::{PreflightDepth, PreflightFailure, PreflightRunner};
use crate::cluster::resources::hpas::list_hpas;
use crate::core::model::workload::{ConflictingController, WorkloadRef};
use crate::core::recommend::{Candidate, Constraints, Margins, SkipReason, WorkloadRecommendation};
use crate::core::usage::WorkloadUsage;
use crate::store::StoreError;

impl PreflightRunner<'_> {
    pub async fn candidate(&self, reference: &WorkloadRef) -> Result<Candidate, PreflightFailure> {
        let workload = self.workload(reference).await?;
        let pods = self.cluster.cached_pods(&workload).await?;
        Ok(Candidate::new(workload, pods))
    }

    pub async fn recommend(
        &self,
        mut candidate: Candidate,
        usage: &WorkloadUsage,
        margins: Margins,
    ) -> Result<WorkloadRecommendation, PreflightFailure> {
        let reference = &candidate.workload.reference;
        let (hpas, limit_ranges, record) = tokio::join!(
            list_hpas(&self.connection.read, reference),
            self.cluster.limit_ranges(&reference.namespace),
            self.record(&candidate.workload, PreflightDepth::Recommendation)
        );
        let (stored, _warnings) = match record {
            Err(error @ StoreError::Unreadable { .. }) => {
                let reason = SkipReason::UnreadableRecord(error.to_string());
                let pod_count = 0;
                return Ok(WorkloadRecommendation::new(reference.clone(), pod_count, Some(reason)));
            }
            record => record?,
        };
        let read_errors = [hpas.as_ref().err(), limit_ranges.as_ref().err()].into_iter().flatten();
        let notes = read_errors.map(|error| format!("not checked: {error}")).collect::<Vec<_>>();
        candidate.workload.conflicting_controllers.extend(hpas.into_iter().flatten().map(ConflictingController::Hpa));
        let constraints = Constraints {
            margins,
            record: &stored.record,
            limit_ranges: limit_ranges.unwrap_or_default(),
            heaps: &[],
            server_minor: self.version.minor,
        };
        let mut recommendation = self.draft_and_verify(&candidate, usage, &constraints).await?;
        recommendation.notes.extend(notes);
        Ok(recommendation)
    }

    /// Drafts a recommendation and runs preflight on it. Only preflight reads heap settings, so the draft is then
    /// revised with them and checked again if it changed.
    async fn draft_and_verify(
        &self,
        candidate: &Candidate,
        usage: &WorkloadUsage,
        constraints: &Constraints<'_>,
    ) -> Result<WorkloadRecommendation, PreflightFailure> {
        let draft = candidate.recommend(usage, constraints);
        let Some(spec) = draft.run_spec() else { return Ok(draft) };
        let report = self.check(&spec, PreflightDepth::Recommendation).await?;
        let revised = candidate.recommend(usage, &Constraints { heaps: &report.heap_checks, ..*constraints });
        Ok(match revised.run_spec() {
            None => revised,
            Some(same) if same.recommendation == spec.recommendation => revised.verified(&report, &spec),
            Some(spec) => revised.verified(&self.check(&spec, PreflightDepth::Recommendation).await?, &spec),
        })
    }
}
