//! Finds out whether the values of a file were deployed before any canary, for `rollout -f` and `rollback -f`.

use super::session::Session;
use crate::core::early_deploy::{EarlyDeploy, unexplained};
use crate::core::journal::Record;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;

/// Reads the workload's revisions only if its template has the `file`'s values and no run accounts for them.
pub(super) async fn find(
    session: &Session,
    workload: &WorkloadView,
    record: &Record,
    file: &ContainerResources,
) -> Option<EarlyDeploy> {
    let values = unexplained(record, &workload.template, file);
    if values.is_empty() {
        return None;
    }
    EarlyDeploy::of(&values, &session.cluster.earlier_templates(workload).await)
}
