//! Whether admission accepts the template that a commit would deploy.

use super::choice::Chooser;
use super::output::CommitItem;
use crate::cli::session::Session;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::workload::WorkloadKind;
use crate::core::preflight::next_pod::{NextPod, TemplateChange};
use crate::error::{CommandError, CommandResult};
use crate::workflows::validated_values::WorkloadState;

struct Objection {
    text: String,
    /// The rule may have changed since the run.
    is_only_recorded: bool,
}

/// Refuses to write values to which admission objects. `--force` overrides that, and `--strict` overrides `--force`.
pub(super) async fn check(
    chooser: &Chooser<'_>,
    present: &WorkloadState,
    item: CommitItem,
) -> CommandResult<CommitItem> {
    let Some(Objection { text: objection, is_only_recorded }) = objection(chooser.session, present, &item).await else {
        return Ok(item);
    };
    let is_refused = chooser.args.strict || !(chooser.args.force || is_only_recorded);
    if is_refused && !item.placement.changes.is_empty() {
        let message = format!("{} cannot keep the values: {objection}", present.reference);
        return Err(CommandError::refused(message)
            .hint("choose values that admission accepts unchanged, or change its rule first"));
    }
    chooser.session.warn(&[format!("{}: these values cannot be kept: {objection}", present.reference)]);
    Ok(CommitItem { objection: Some(objection), ..item })
}

/// Admission's answer of today. For a user who may not ask, the one that the run has recorded.
async fn objection(session: &Session, present: &WorkloadState, item: &CommitItem) -> Option<Objection> {
    let is_proposal = item.evidence.is_proposal();
    if item.is_undo() || item.placement.custom_resource.is_some() {
        return None;
    }
    let next_pod = ask(session, present, &item.recommendation).await?;
    let is_answered = next_pod.not_checked.is_empty();
    if is_answered || is_proposal {
        return next_pod.objection.map(|objection| Objection { text: objection.to_string(), is_only_recorded: false });
    }
    let recorded = item.evidence.validated.last()?.started.not_admitted.as_ref()?;
    let text = format!("when their run started, {recorded}; kapr could not ask admission again");
    Some(Objection { text, is_only_recorded: true })
}

/// `None` for a workload without a template that kapr can try.
pub(super) async fn ask(session: &Session, present: &WorkloadState, values: &Recommendation) -> Option<NextPod> {
    let kind = present.reference.kind;
    let workload = present.workload.as_ref().filter(|_| kind.is_resizable() || kind == WorkloadKind::CronJob)?;
    let change = TemplateChange::new(workload, &present.pods, &present.standing, values.containers());
    Some(session.preflight().try_next_pod(workload, &change).await)
}

/// The next steps, unless they would deploy values to which admission objects.
pub(super) fn unless_objected(items: &[CommitItem], next_steps: String) -> String {
    if items.iter().all(|item| item.objection.is_none()) {
        return next_steps;
    }
    "before you deploy, replace the values that cannot be kept\n".to_owned()
}
