//! Says which edits a batch of workloads will probably get, so that one render can verify all that share a source.

use std::sync::Arc;

use futures::FutureExt as _;

use super::admission;
use super::choice::Chooser;
use super::progress::Tally;
use super::review::Proposed;
use crate::cli::session::read_concurrently;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::record::persist::defaulting::with_live_requests;
use crate::error::CommandResult;
use crate::repository::PredictedRender;
use crate::workflows::live_source::read_sources_ahead;
use crate::workflows::planner::ExpectedEdit;
use crate::workflows::validated_values::{WorkloadState, recommendation_of};

/// The most workloads whose renders are in memory at once.
const RENDERED_AHEAD: usize = 1024;

/// The same for workloads of Helm, each of which has a copy of its release.
const RELEASES_AHEAD: usize = 128;

/// Each batch renders a kustomization once more, so it is as large as the memory allows.
pub(super) fn next_batch(remaining: &[WorkloadState]) -> &[WorkloadState] {
    let has_release = |present: &WorkloadState| {
        let deployer = present.workload.as_ref().and_then(|live| live.deployer.as_ref());
        deployer.is_some_and(|deployer| deployer.tool == ManagedBy::Helm || deployer.kind == "HelmRelease")
    };
    let mut with_release = remaining.iter().enumerate().filter(|(_, present)| has_release(present));
    let end = with_release.nth(RELEASES_AHEAD).map_or(remaining.len(), |(index, _)| index);
    &remaining[..end.min(RENDERED_AHEAD)]
}

pub(super) async fn render_ahead(
    chooser: &Chooser<'_>,
    batch: &[WorkloadState],
    proposed: Option<&Proposed>,
    tally: &Arc<Tally>,
) -> CommandResult<Vec<PredictedRender>> {
    let Chooser { args, session, planner, signals, .. } = *chooser;
    let to_read = batch.iter().filter(|present| {
        args.only_takes_out() || new_values(present, proposed).is_some_and(|values| !values.is_empty())
    });
    let sources = read_sources_ahead(session, to_read.map(|present| &present.reference));
    signals.interruptible("interrupted", sources).await?;

    let mut expected = Vec::new();
    let mut to_admit = Vec::new();
    for present in batch {
        let Some(edit) = Box::pin(expected_edit(chooser, present, proposed)).await? else { continue };
        if edit.take_out.is_none() {
            let Ok(recommendation) = recommendation_of(&present.reference, edit.desired.clone()) else { continue };
            to_admit.push((present, recommendation));
        }
        expected.push(edit);
    }

    // The snapshot keeps the answers of admission.
    let questions = to_admit.iter().map(|(present, values)| admission::ask(session, present, values).map(Ok));
    let planner = planner.allowing_followers(proposed.is_some());
    let tally = tally.clone();
    let rendering = planner.render_ahead(session, expected, move || tally.add_rendered(), signals);
    let (predictions, _) = tokio::join!(rendering, signals.interruptible("interrupted", read_concurrently(questions)));
    predictions
}

async fn expected_edit(
    chooser: &Chooser<'_>,
    present: &WorkloadState,
    proposed: Option<&Proposed>,
) -> CommandResult<Option<ExpectedEdit>> {
    // Its source is a custom resource.
    let Some(live) = present.workload.as_ref().filter(|live| live.owner().is_none()) else { return Ok(None) };

    let undo = match chooser.reverted {
        Some(reverted) => chooser.expected_revert(present, reverted).await,
        None if proposed.is_none() => Box::pin(chooser.expected_take_out(present, live)).await?,
        None => None,
    };
    let edit = undo.or_else(|| {
        let desired = new_values(present, proposed).filter(|_| !chooser.args.only_takes_out())?;
        Some(ExpectedEdit { workload: present.reference.clone(), desired, take_out: None })
    });
    Ok(edit.map(|edit| ExpectedEdit {
        desired: with_live_requests(edit.desired, &live.template, present.pods.iter()),
        ..edit
    }))
}

/// The values that a workload usually gets, unless some are taken out.
fn new_values(present: &WorkloadState, proposed: Option<&Proposed>) -> Option<ContainerResources> {
    let template = &present.workload.as_ref()?.template;
    let mut values = match proposed {
        Some(proposed) => proposed.of(&present.reference)?.recommendation.containers().clone(),
        None => present.standing.values_with_all_restored(),
    };
    values.retain(|name, _| template.contains_key(name));
    Some(values)
}
