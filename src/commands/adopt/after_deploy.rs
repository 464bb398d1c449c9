//! The final check of each workload after the deploy command, whether it was held or not.

use futures::stream::{StreamExt as _, iter};

use super::{AdoptArgs, PREFLIGHT_CONCURRENCY};
use crate::clock::Clock as _;
use crate::commands::session::Session;
use crate::core::final_check::Live;
use crate::core::model::resources::{ContainerResources, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::outcome::Outcome;
use crate::core::suggestion::{command, hint};
use crate::engine::final_check::read_live;
use crate::error::CommandResult;
use crate::render::rollout::wording::changes;
use crate::store::RecordOwner;

/// A selected workload, and the values that it should have after the deploy.
pub(super) struct Expected<'a> {
    session: &'a Session,
    label: String,
    /// As it was before the deploy.
    workload: WorkloadView,
    values: ContainerResources,
}

/// Corrects the `results`, which are by label. A workload that was left out gets one if it fails.
pub(super) async fn check(
    args: &AdoptArgs,
    mut all: Vec<Expected<'_>>,
    results: &mut Vec<(String, CommandResult<Outcome>)>,
) {
    // A failed adoption has said what became of its workload.
    all.retain(|one| {
        !results.iter().any(|(label, result)| *label == one.label && !result.as_ref().is_ok_and(Outcome::is_success))
    });
    let failures = iter(&all).map(|one| one.failure(args)).buffered(PREFLIGHT_CONCURRENCY).collect::<Vec<_>>().await;

    for (one, failure) in all.into_iter().zip(failures) {
        if let Some(result) = failure.transpose() {
            results.retain(|(label, _)| *label != one.label);
            results.push((one.label, result));
        }
    }
}

impl<'a> Expected<'a> {
    pub(super) fn new(session: &'a Session, label: &str, workload: &WorkloadView, values: &ContainerResources) -> Self {
        // New pods get the injector's values for an injected container.
        let values = values.settings().filter(|value| workload.template.contains_key(&value.slot.container)).collect();
        Self { session, label: label.to_owned(), workload: workload.clone(), values }
    }

    /// Names what is wrong, and returns the outcome if that fails the command.
    async fn failure(&self, args: &AdoptArgs) -> CommandResult<Option<Outcome>> {
        let Self { session, label, workload: before, values } = self;
        let Some((workload, pods)) = read_live(&session.cluster, &RecordOwner::of(before)).await? else {
            return Ok(None);
        };
        let is_changed = workload.template != before.template;
        if is_changed && !workload.template.gives_all(values) {
            let deployed = restrict_to_keys(&workload.template, values);
            let changes = changes(&deployed, std::slice::from_ref(values), "→").join("; ");
            session.warn(&[format!(
                "the deploy changed the resources of {label} ({changes}): a normal rollout replaces the pods"
            )]);
            return Ok(Some(Outcome::Unconfirmed));
        }

        let record = session.record(&workload).await?;
        let live = Live::of(&workload, pods.iter(), session.clock.now());
        let Some(problem) = live.after_deploy(&record, values, args.allow_unhealthy) else { return Ok(None) };
        session.warn(&[format!("{label}: {problem}")]);
        session.suggest(hint!["for its pods, and the command that helps: ", command("status", &workload.reference)]);

        // Old trouble must not fail a pipeline for the other workloads.
        let is_named = !args.workload.is_empty();
        Ok((is_named || is_changed).then_some(Outcome::Unconfirmed))
    }
}
