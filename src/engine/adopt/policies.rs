//! A workload's admission policies during an adoption: suspended first, then removed or resumed.

use super::AdoptionExecutor;
use crate::cluster::ClusterError;
use crate::cluster::persist::AdmissionRejection;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::persist::PolicyType;
use crate::core::rollout::adopt::{AdoptionOutcome, AdoptionRequest, PolicyAction};
use crate::engine::persist::{self, retry};

impl AdoptionExecutor<'_> {
    /// The policies that apply to the workload. If the user cannot read them, the dry run detects a mutation.
    pub(super) async fn active_policies(&self, request: &AdoptionRequest) -> Result<Vec<PolicyType>, ClusterError> {
        let installed = persist::read_policies(self.cluster, &request.workload, None).await?;
        let active = installed.into_iter().filter(|policy| policy.bound && policy.uid == request.uid);
        Ok(active.map(|policy| policy.policy_type).collect())
    }

    /// Suspends the recorded policies, and then makes the dry run that the plan had to leave out.
    pub(super) async fn suspend_policies(
        &self,
        request: &AdoptionRequest,
        adoption: &Adoption,
    ) -> Result<(), AdoptionOutcome> {
        if adoption.policies.is_empty() || adoption.is_undo {
            return Ok(());
        }
        let suspended = retry(|| persist::suspend_policies(self.cluster, &request.workload, &adoption.policies)).await;
        // After a `resume`, the workload may be held already, so it takes an undo to end the adoption.
        suspended.map_err(|error| AdoptionOutcome::Stuck(error.to_string()))?;
        let snapshot = self.snapshot(request, &mut tokio::time::Instant::now()).await?;
        if snapshot.is_held_for(adoption) || adoption.is_in_template(&snapshot) {
            return Ok(());
        }
        let outcome = self.dry_run(request, adoption.clone(), &snapshot).await;
        if matches!(outcome, AdoptionOutcome::Planned(_)) { Ok(()) } else { Err(outcome) }
    }

    /// Removes or resumes the suspended policies if the adoption is over. The error is a warning for the user.
    pub(super) async fn settle_policies(
        &self,
        request: &AdoptionRequest,
        adoption: &Adoption,
        outcome: &AdoptionOutcome,
    ) -> Result<(), Hint> {
        let workload = &request.workload;
        match request.policy_action(adoption, outcome) {
            _ if adoption.policies.is_empty() => Ok(()),
            PolicyAction::KeepSuspended => Ok(()),
            PolicyAction::Remove => {
                let removed = retry(|| persist::remove_policies(self.cluster, workload)).await;
                let clear = command("persist clear", workload);
                removed.map(drop).map_err(|error| {
                    hint!["an unused admission policy remains: ", error.message(), "; to remove it: ", clear]
                })
            }
            PolicyAction::Resume => {
                let why = match retry(|| self.resume_policies(request, adoption)).await {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(AdmissionRejection(why))) => why.into(),
                    Err(error) => error.message(),
                };
                let status = command("persist status", workload);
                Err(hint![
                    format!("the admission policy of {workload} may no longer keep its values: "),
                    why,
                    "; to check: ",
                    status
                ])
            }
        }
    }

    async fn resume_policies(
        &self,
        request: &AdoptionRequest,
        adoption: &Adoption,
    ) -> Result<Result<(), AdmissionRejection>, ClusterError> {
        let resumed = persist::resume_policies(self.cluster, &request.workload, &adoption.policies).await?;
        if !request.is_withdrawn {
            return Ok(resumed);
        }
        // The rollback could not see a pending policy while it was suspended, or has removed it already.
        let was_removed = persist::read_policies(self.cluster, &request.workload, None).await?.is_empty();
        persist::remove_pending_policy(self.cluster, &request.workload, None).await?;
        Ok(if was_removed { Ok(()) } else { resumed })
    }
}
