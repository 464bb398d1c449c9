//! What speaks against the values that a commit would deploy.

use super::output::CommitItem;
use crate::cli::session::Session;
use crate::core::preflight::hazards::Wanted;
use crate::core::record::standing::lowered;
use crate::error::CommandError;
use crate::workflows::validated_values::WorkloadState;

pub(super) async fn warn(session: &Session, present: &WorkloadState, item: &CommitItem) {
    let changes = &item.placement.changes;
    if changes.is_empty() {
        return;
    }

    // Other values have had the health recheck, and have been put to admission.
    let rechecked = if item.evidence.validated.is_empty() { &[][..] } else { &present.unhealthy };
    let wanted = Wanted { admission: item.is_undo(), ..Wanted::ALL };

    let in_git = changes.iter().map(|change| (change.container.clone(), change.before)).collect();
    for warning in present.hazard_warnings(session, item.recommendation.containers(), &in_git, wanted, rechecked).await
    {
        session.warn(&[format!("{}: {warning}", present.reference)]);
    }
}

/// Refuses an edit that may give the pods other values than it shows. An undo is never refused for that.
pub(super) fn of_doubts(present: &WorkloadState, item: &CommitItem) -> Option<CommandError> {
    if item.placement.changes.is_empty() || item.is_undo() {
        return None;
    }
    let has_decrease = !lowered(item.recommendation.containers(), [&present.current_values()]).is_empty();
    if !item.placement.has_harmful_doubt(has_decrease) {
        return None;
    }

    let message = format!("the edit for {} is in doubt: {}", present.reference, item.placement.unverified()?);
    let remedy = if item.placement.is_unrendered {
        "make the chart available; or name its key with --values-path, and set all of the container's values"
    } else {
        "put the live resources into git first"
    };
    Some(CommandError::refused(message).hint(format!("{remedy}; to commit it anyway, add --force")))
}
