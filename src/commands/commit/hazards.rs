//! The warnings about the decreases that a commit would deploy.

use super::output::CommitItem;
use crate::cli::session::Session;
use crate::core::preflight::hazards::Wanted;
use crate::workflows::validated_values::WorkloadState;

pub(super) async fn warn(session: &Session, present: &WorkloadState, item: &CommitItem) {
    let changes = &item.placement.changes;
    if changes.is_empty() {
        return;
    }

    // Other values have had the health recheck, and have been put to admission.
    let is_undo = item.evidence.validated.is_empty() && !item.evidence.is_proposal();
    let rechecked = if item.evidence.validated.is_empty() { &[][..] } else { &present.unhealthy };
    let wanted = Wanted { admission: is_undo, ..Wanted::ALL };

    let in_git = changes.iter().map(|change| (change.container.clone(), change.before)).collect();
    for warning in present.hazard_warnings(session, item.recommendation.containers(), &in_git, wanted, rechecked).await
    {
        session.warn(&[format!("{}: {warning}", present.reference)]);
    }
}
