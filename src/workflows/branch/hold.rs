//! Asks the preflight of `adopt` whether a workload can be held, so that the gate knows before the merge.
//!
//! A chart that Helm applies client-side and that sets the field of the hold is `NotHeldNow`. Only its release's Secret
//! shows that, and the reviewed plan may not have read the Secret.

use std::time::Duration;

use serde_json::Value;

use crate::cli::session::Session;
use crate::clock::Clock as _;
use crate::core::model::suggestion::Hint;
use crate::core::record::journal::Run;
use crate::core::review::{Decision, Gate, HoldObstacle, Review};
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::core::rollout::adopt::{Adoptable, never_held};
use crate::engine::preflight::PreflightFailure;
use crate::error::CommandResult;
use crate::workflows::validated_values::WorkloadState;

pub(super) async fn obstacle(
    session: &Session,
    present: &WorkloadState,
    review: &Review,
    manifest: &Value,
    gate: Gate,
    allow_unhealthy: bool,
) -> CommandResult<Option<HoldObstacle>> {
    let WorkloadState { workload: Some(workload), record, standing, pods, .. } = present else { return Ok(None) };
    if !review.depends_on_hold() || gate == Gate::Commit {
        return Ok(None);
    }
    let snapshot = session.cluster.snapshot_for_manifest(&workload.reference).await?;
    // A user who may not adopt at all is not the one whose permissions will count.
    if matches!(gate, Gate::Rollout { .. })
        && let Some(problem) = snapshot.as_ref().and_then(|live| live.daemon_set.access_problem.as_ref())
        && session.preflight().require_adopt_permissions(&workload.reference).await.is_err()
    {
        return Ok(Some(HoldObstacle::Unknown(format!("the user who runs `adopt` {problem}"))));
    }

    let reason =
        snapshot.as_ref().and_then(|live| never_held(live).or_else(|| live.unexpected_unit(manifest, &review.changes)));
    if let Some(reason) = reason {
        return Ok(Some(HoldObstacle::Lasting(format!("it {reason}").into())));
    }

    // A DaemonSet that cannot be prepared is merged like any workload that can never be held. For other workloads,
    // `adopt` goes on to this check itself, and its refusal has the next step.
    let is_held = record.active().is_some_and(Run::may_hold_workload);
    let has_fallback = !is_held && snapshot.is_some_and(|snapshot| snapshot.hold_field_in_manifest().is_some());
    if (matches!(gate, Gate::Merge { .. }) && !has_fallback) || review.decision != Decision::Validated {
        return Ok(None);
    }
    let options = AdoptOptions { hold_timeout: Some(Duration::ZERO), allow_unhealthy, ..AdoptOptions::default() };
    let now = session.clock.now();
    let checked = match Adoptable::check(workload.clone(), record, standing, pods, options, session.version.minor, now)
    {
        Ok(adoptable) => session.preflight().check_template(adoptable, pods, options).await,
        Err(refusal) => Err(PreflightFailure::Refused(refusal)),
    };
    match checked {
        Ok(_) => Ok(None),
        Err(PreflightFailure::Refused(refusal)) if !has_fallback && standing.needs_hold(workload, pods) => {
            Ok(Some(HoldObstacle::Passing(Hint::from(&refusal))))
        }
        Err(PreflightFailure::Refused(refusal)) => Ok(Some(HoldObstacle::Lasting(Hint::from(&refusal)))),
        Err(failure) => Err(failure.into()),
    }
}
