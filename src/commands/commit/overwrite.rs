//! Two workloads that read one shared value cannot get different amounts.

use super::choice::Chooser;
use super::output::CommitItem;
use crate::error::{CommandError, CommandResult};

impl Chooser<'_> {
    /// The inner error refuses an edit that would take an `earlier` workload's values away again.
    pub(super) async fn reject_overwrite(
        &self,
        earlier: &[CommitItem],
        item: &CommitItem,
    ) -> CommandResult<CommandResult<()>> {
        if item.placement.shared_with.is_empty() {
            return Ok(Ok(()));
        }
        self.planner.update(|repository| repository.apply(item.placement.files.clone()));
        let reads_edit =
            |other: &&CommitItem| item.placement.files.keys().any(|file| other.placement.inputs.contains(file));
        let mut overwritten = None;
        for other in earlier.iter().filter(reads_edit) {
            let again =
                self.planner.allowing_followers(true).place(self.session, &other.recommendation, self.signals).await?;
            if again.is_ok_and(|placement| !placement.changes.is_empty()) {
                overwritten = Some(&other.recommendation.workload);
            }
        }
        self.planner.update(|repository| {
            repository.reset();
            for other in earlier {
                repository.apply(other.placement.files.clone());
            }
        });
        Ok(overwritten.map_or(Ok(()), |other| {
            Err(CommandError::refused(format!("it shares a value with {other}, which is to get another amount"))
                .hint("give both the same values, or separate their settings"))
        }))
    }
}
