//! A branch that merges nothing. Its diff is empty, so the records tell which sources are worth rendering.
//!
//! It may be meant as an undo. Or it is merged and not deployed yet, so that the next deploy brings its values.

use futures::FutureExt as _;

use super::deployed::Deployed;
use super::reader::owners::FullReading;
use super::reader::{BranchReader, Reading};
use super::survey::{Survey, warn_unchecked};
use crate::cli::session::{Session, read_concurrently};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::review::Gate;
use crate::error::CommandResult;
use crate::workflows::validated_values::WorkloadState;

impl Survey {
    pub(super) async fn read_merged(
        &self,
        session: &Session,
        reader: &BranchReader,
        readings: &mut [(&WorkloadRef, FullReading)],
    ) -> CommandResult<()> {
        let merged = readings.iter_mut().filter(|(_, full)| {
            matches!(&full.reading, Reading::Untouched(deployed) if is_merged(deployed) || self.may_await_deploy(reader, deployed))
        });
        let merged = merged.collect::<Vec<_>>();
        session.start_namespace_informers(merged.iter().map(|(workload, _)| *workload));
        let found =
            read_concurrently(merged.iter().map(|(workload, _)| WorkloadState::find(session, workload).map(Ok)))
                .await?;

        for ((workload, full), present) in merged.into_iter().zip(found) {
            if let Ok(present) = present.inspect_err(|error| warn_unchecked(workload, error))
                && let Reading::Untouched(deployed) = &full.reading
                && let Some(read) = self.read_again(reader, deployed, &present).await?
            {
                full.reading = read;
            }
        }
        Ok(())
    }

    /// The other gates do not select their workloads by the branch.
    fn may_await_deploy(&self, reader: &BranchReader, deployed: &Deployed) -> bool {
        matches!(self.gate, Gate::Rollout { .. } | Gate::Merge { .. }) && deployed.base == reader.head
    }

    async fn read_again(
        &self,
        reader: &BranchReader,
        deployed: &Deployed,
        present: &WorkloadState,
    ) -> CommandResult<Option<Reading>> {
        let WorkloadState { reference, workload: Some(live), record, standing, .. } = present else { return Ok(None) };
        let may_be_undo = is_merged(deployed) && standing.restored.is_some();
        let mut undeployed = Vec::new();
        if self.may_await_deploy(reader, deployed) {
            undeployed.extend(standing.missing_from(&live.template).settings());
            undeployed.extend(standing.unpassed(record, &live.template));
        }
        if !may_be_undo && undeployed.is_empty() {
            return Ok(None);
        }

        let reading = self.unless_passed(reference, Box::pin(reader.read(reference, true)).await)?;
        let Some(Reading::Read(mut source)) = reading else { return Ok(None) };
        source.values.count_as_changed(&undeployed, &live.template);
        if source.values.has_changes() {
            source.values.add_drift(&live.template);
        }
        Ok((may_be_undo || source.values.has_changes()).then_some(Reading::Read(source)))
    }
}

const fn is_merged(deployed: &Deployed) -> bool {
    matches!(deployed.checkout, Checkout::Merged { .. })
}
