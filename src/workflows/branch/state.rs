//! What is left to do for a whole branch, for the next steps of `commit`.

use std::collections::BTreeSet;

use super::{BranchReader, Survey};
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::{Session, read_concurrently};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::review::{Decision, Gate};
use crate::error::CommandResult;
use crate::repository::git::Git;

pub(crate) struct BranchState {
    /// `None` for all namespaces.
    pub namespace: Option<String>,
    /// The workloads that the merge changes.
    pub changed: BTreeSet<WorkloadRef>,
    pub stage: BranchStage,
    /// The workloads that the branch no longer changes, and whose pods still have its lower values.
    pub to_roll_back: Vec<WorkloadRef>,
    /// Argo CD or Flux deploys all of the merge.
    pub is_synced: bool,
    /// The remote has the branch, so it may have a pull request.
    pub has_upstream: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BranchStage {
    /// The merge would change no object.
    Empty,
    NeedsCanary,
    /// The gate refuses a workload, and no canary is left to run.
    Blocked,
    Ready,
}

impl BranchState {
    /// `None` on the deployed branch, and if the branch has no more than the `known` number of commits.
    pub(crate) async fn read(
        session: &Session,
        git: &Git,
        reader: &BranchReader,
        namespace: Option<&str>,
        known: usize,
    ) -> CommandResult<Option<Self>> {
        let Some(deployed) = reader.default_deployed().await? else { return Ok(None) };
        if deployed.log.len() <= known || deployed.checkout.is_deployed_branch() {
            return Ok(None);
        }

        let mut session = session.read_only_snapshot();
        namespace.unwrap_or(&reader.session.connection.namespace).clone_into(&mut session.connection.namespace);
        let selection = SelectionArgs { all_namespaces: namespace.is_none(), ..SelectionArgs::default() };
        let mut survey = Survey::new(Gate::Commit, false);
        survey.asks_admission = false;
        Box::pin(survey.read_selection(&selection, &session, git, reader)).await?;
        if survey.deployed.iter().any(|deployed| deployed.checkout.is_deployed_branch()) {
            return Ok(None);
        }

        let changed = survey.reviews().map(|(workload, _)| workload.clone()).collect::<BTreeSet<_>>();
        let live = read_concurrently(changed.iter().map(|workload| session.find_workload(workload))).await?;
        Ok(Some(Self {
            namespace: namespace.map(str::to_owned),
            stage: survey.stage(),
            to_roll_back: Box::pin(survey.abandoned_cuts(&session, reader)).await?,
            is_synced: live.iter().flatten().all(|live| live.managed_by.is_some_and(ManagedBy::syncs_git)),
            has_upstream: deployed.upstream.as_ref().is_some_and(|upstream| *upstream != deployed.branch),
            changed,
        }))
    }
}

impl Survey {
    fn stage(&self) -> BranchStage {
        let review = self.decisions();
        let decisions = review.objects.iter().map(|(_, review)| &review.decision).collect::<Vec<_>>();
        if decisions.iter().any(|decision| matches!(decision, Decision::NeedsCanary(_))) {
            BranchStage::NeedsCanary
        } else if decisions.iter().any(|decision| matches!(decision, Decision::Refused(_))) {
            BranchStage::Blocked
        } else if decisions.is_empty() && review.not_checked.is_empty() {
            BranchStage::Empty
        } else {
            BranchStage::Ready
        }
    }
}
