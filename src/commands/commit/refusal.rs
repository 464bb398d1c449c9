//! The hints of a refused workload: how to declare its source, what `--allow-shared` would change, its files, and the values to enter by hand.

use std::collections::BTreeMap;

use super::choice::Chooser;
use super::output::CommitItem;
use crate::core::model::suggestion::keeping::owner_advice;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::repository::error::{PlacementError, SharedBlock};
use crate::workflows::planner::Refusal;
use crate::workflows::validated_values::WorkloadState;

const SHARED_KEY_HINT: &str = "a shared key keeps the highest amount that any of its containers needs; to lower only this one, give it a key of its own";

const OBSERVED_HINT: &str = "if the other one has files of its own, declare them; if it is meant to get the same values, as \
    a preview is, name its namespace under followingNamespaces in this workload's entry of .kapr.yaml";

/// How to stop the proposals for these workloads, in one command for each namespace.
pub(super) fn ignore_hints<'a>(workloads: impl IntoIterator<Item = &'a WorkloadRef>) -> Vec<Hint> {
    let mut by_namespace = BTreeMap::<&str, Suggestion>::new();
    for workload in workloads {
        let annotate = by_namespace.remove(&*workload.namespace).unwrap_or_else(|| Suggestion::kubectl("annotate"));
        by_namespace.insert(&workload.namespace, annotate.on(workload));
    }
    let commands = by_namespace.into_values().map(|annotate| annotate.with_flags(" kapr.dev/ignore=true"));
    commands.map(|annotate| hint!["to stop proposals that will be refused again: ", annotate]).collect()
}

/// Whether each container that shares the block has validated the same values.
async fn all_want_the_same(chooser: &Chooser<'_>, shared: &SharedBlock, item: &CommitItem) -> CommandResult<bool> {
    let wanted = item.recommendation.containers().get(&shared.container).copied().unwrap_or_default();
    for sharer in shared.sharers.keys() {
        let Some(workload) = sharer.workload(&item.recommendation.workload.namespace) else { return Ok(false) };
        let validated = WorkloadState::find(chooser.session, &workload).await?.standing.values();
        if !validated.get(&sharer.container).is_some_and(|own| wanted.changes_from(own).is_empty()) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) async fn explain(
    chooser: &Chooser<'_>,
    mut refusal: Refusal,
    item: &CommitItem,
) -> CommandResult<CommandError> {
    chooser.session.warn(&refusal.advice.unmatched_entries);

    if refusal.advice.lowers_others {
        let is_wanted = match &refusal.error {
            PlacementError::SideEffect { shared: Some(shared), .. } => all_want_the_same(chooser, shared, item).await?,
            _ => false,
        };
        refusal.advice.shared_with.take_if(|_| !is_wanted);
    }
    Ok(with_hints(chooser, refusal, item))
}

fn with_hints(chooser: &Chooser<'_>, Refusal { error, advice }: Refusal, item: &CommitItem) -> CommandError {
    let owner = item.owner.as_deref().filter(|_| matches!(error, PlacementError::Absent { .. }));
    let has_shared_key = matches!(error, PlacementError::SideEffect { shared: Some(_), .. });
    let shared_hint = (has_shared_key && !chooser.args.selection.filename.is_empty()).then_some(SHARED_KEY_HINT);
    let is_observed = matches!(error, PlacementError::Shared { is_observed: true, .. });
    let mut error = CommandError::from(error);
    if let Some(hint) = advice.setup.as_deref().or(shared_hint) {
        error.hints = vec![hint.into()];
    }
    if let Some(owner) = owner {
        error.hints = vec![owner_advice(owner).into()];
    } else if let Some(question) = &advice.question {
        error.hints = vec![chooser.declaring_hint(question, &[&item.recommendation.workload], false)];
    } else if let Some(others) = advice.shared_with {
        let effect = match Vec::from_iter(others).join(", ") {
            others if others.is_empty() => "to accept the risk".to_owned(),
            others => format!("to also change {others}"),
        };
        error.hints = error
            .hints
            .iter()
            .take(1)
            .map(|hint| hint![hint.clone(), format!(", or pass --allow-shared {effect}")])
            .collect();
    }
    // A skipped workload shows only its first hint.
    if let Some(first) = error.hints.first_mut().filter(|_| is_observed) {
        *first = hint![first.clone(), "; ", OBSERVED_HINT];
    }
    if !advice.release_files.is_empty() {
        error = error.hint(format!("the release has its values from {}", advice.release_files.join(", ")));
    }
    let values = item.recommendation.containers().iter().map(|(name, values)| format!("{name}: {values}"));
    error.hint(format!("the {} values are {}", item.evidence.kind(), values.collect::<Vec<_>>().join("; ")))
}
