//! The final check of workloads that finished while others were still running.

use std::time::Duration;

use futures::stream::{StreamExt as _, iter};
use tokio::time::timeout;

use super::Target;
use crate::cli::session::CONCURRENT_READS;
use crate::cli::ui::signals;
use crate::cli::ui::streams::warn;
use crate::clock::Clock as _;
use crate::core::preflight::RunSpec;
use crate::core::rollout::final_check::check_again;
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::engine::final_check::read_live;
use crate::error::{CommandError, CommandResult};
use crate::store::{RecordOwner, Store as _};

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the index, the new outcome and the problem of each workload whose success no longer holds. A signal or a failed
/// read ends the check, and leaves the other outcomes as their own final checks found them.
pub(crate) async fn check_finished<'a>(
    finished: impl Iterator<Item = (usize, (&'a Target<'a>, &'a Outcome))>,
) -> Vec<(usize, Outcome, String)> {
    let (mut changed, Ok(signals)) = (Vec::new(), signals::current()) else { return Vec::new() };
    let done = finished.filter_map(|(index, (target, outcome))| match outcome {
        Outcome::Done(goal) if *goal != Goal::Aborted => Some((index, target, *goal)),
        _ => None,
    });
    let check = |(index, target, goal)| async move { (index, timeout(READ_TIMEOUT, check(target, goal)).await) };
    let mut checks = iter(done).map(check).buffered(CONCURRENT_READS);
    while let Ok(Some((index, result))) = signals.shutdown.unless_requested(checks.next()).await {
        match result.unwrap_or_else(|_| Err(CommandError::refused("the API server did not answer"))) {
            Ok(found) => changed.extend(found.map(|(outcome, problem)| (index, outcome, problem))),
            Err(error) => {
                warn(&[format!("the finished workloads were not checked again: {:#}", error.error)]);
                break;
            }
        }
    }
    changed
}

/// The informers of a large fleet answer for most workloads. They may lag, so the server confirms a problem.
async fn check(target: &Target<'_>, goal: Goal) -> CommandResult<Option<(Outcome, String)>> {
    let (session, revision) = (target.session, target.spec().map(RunSpec::revision));
    let judge = |record: &_, workload: &_, pods: &[_]| {
        check_again(record, (goal, revision.as_ref()), workload, pods, session.clock.now())
    };
    let gone = || Ok((goal != Goal::Undone).then(|| (Outcome::Unconfirmed, "it was deleted".to_owned())));
    let Some(workload) = session.cluster.get_cached(target.workload()).await? else { return gone() };
    if judge(&session.record(&workload).await?, &workload, &session.cluster.cached_pods(&workload).await?).is_none() {
        return Ok(None);
    }
    let owner = RecordOwner::of(&workload);
    let Some((workload, pods)) = read_live(&session.cluster, &owner).await? else { return gone() };
    Ok(judge(&session.store.read(&owner).await?.record, &workload, &pods))
}
