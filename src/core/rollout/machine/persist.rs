//! The persistence phase of a run: persists validated values with an admission policy, and restores the previous
//! admission policy on rollback.

use std::collections::BTreeSet;

use super::reconciler::{PendingOutput, Rollout};
use super::result::current_template;
use crate::core::base::level::Level;
use crate::core::model::pod::PodView;
use crate::core::model::suggestion::hint;
use crate::core::record::journal::Entry;
use crate::core::record::persist::{Persist, PersistOutcome, PersistRequest};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::rollout::event::Event;
use crate::core::rollout::observation::{Observation, ObservedWorkload};

/// The run's outcome, the journal entry and the user notice for a persistence result.
pub(super) fn outcome(
    rollout: &Rollout,
    persist_outcome: &PersistOutcome,
) -> (RunOutcome, Option<Entry>, Option<Event>) {
    match persist_outcome {
        PersistOutcome::Pending => (RunOutcome::ValidatedAwaitingPersistence, None, None),
        PersistOutcome::InTemplate => {
            let revision = rollout.run.started.revision.clone();
            (RunOutcome::Persisted, Some(Entry::Persisted { revision }), None)
        }
        PersistOutcome::Failed { message, policy_may_remain } => {
            let message = hint!["the values are not persisted: ", message];
            let notice = Event::Notice { level: Level::Warning, message };
            let cleared = (!policy_may_remain).then_some(Entry::PersistenceCleared);
            (RunOutcome::ValidatedWithoutPersistence, cleared, Some(notice))
        }
    }
}

/// The request to install the admission policy, with the owners of the pods that the run selected.
pub(super) fn request(rollout: &Rollout, observation: &Observation<'_>) -> PersistRequest {
    let started = &rollout.run.started;
    let selected = rollout.run.pods.iter().filter(|(_, recorded)| recorded.disposition.is_selected());
    let owner_of = |uid| Some(observation.pods.get(uid)?.owner_uid.as_deref()?.to_owned());
    let mut owners = selected.filter_map(|(uid, _)| owner_of(uid)).collect::<BTreeSet<_>>();
    // Every validated pod may have been replaced by now.
    if let ObservedWorkload::Present(workload) = observation.workload
        && owners.is_empty()
    {
        owners.clone_from(&workload.pod_owners);
    }
    let baselines = rollout.run.distinct_baselines();
    let mut request = PersistRequest::of(&rollout.workload, started, &rollout.run.by, &baselines);
    // Runs on different containers add up.
    let template = current_template(rollout, observation);
    let mut others = rollout.kept_values(observation);
    others.retain(|name, _| !started.target.contains_key(name) && template.contains_key(name));
    request.target.extend(others.clone());
    request.validated.extend(others);
    PersistRequest { owners, ..request }
}

/// Extends the rollback to the pods that got the new values from the run's admission policy.
pub(super) fn roll_back_mutated_pods(rollout: &mut Rollout, observation: &Observation<'_>, out: &mut PendingOutput) {
    let (run, target) = (&rollout.run, &rollout.run.started.target);
    if run.started.policy.persist != Persist::Pods || current_template(rollout, observation).gives_all(target) {
        return;
    }
    let is_new =
        |pod: &&PodView| pod.is_live() && pod.created_at.is_some_and(|at| at.as_second() >= run.at.as_second());
    let pods = observation.pods.values().filter(is_new).collect::<Vec<_>>();
    rollout.add_to_rollback(&pods, observation, out);
}

/// An earlier run's admission policy that this run removed.
#[derive(Clone, Debug)]
pub(super) struct RemovedPolicy {
    /// The request that reinstalls it.
    pub request: PersistRequest,
    pub state: RestoreState,
}

/// Progress in restoring a removed policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RestoreState {
    Removed,
    Requested,
    Restored,
    Failed,
}

impl RemovedPolicy {
    /// Whether the restore has yet to succeed or fail.
    pub(crate) const fn needs_restore(&self) -> bool {
        matches!(self.state, RestoreState::Removed | RestoreState::Requested)
    }
}

/// Restores the removed policy during a rollback. Returns `true` once nothing is left to restore.
pub(super) fn restore_removed_policy(
    rollout: &mut Rollout,
    observation: &Observation<'_>,
    out: &mut PendingOutput,
) -> bool {
    let Some(removed_policy) = rollout.removed_policy.as_mut().filter(|removed_policy| removed_policy.needs_restore())
    else {
        return true;
    };
    if let ObservedWorkload::Gone(_) = observation.workload {
        return true;
    }
    let revision = &removed_policy.request.revision;
    let (state, level, message) = match &observation.persist_outcome {
        // No result of this request yet. Send the request once, then wait.
        None => {
            if std::mem::replace(&mut removed_policy.state, RestoreState::Requested) == RestoreState::Removed {
                let owners = observation.pods.values().filter_map(|pod| pod.owner_uid.as_deref().map(str::to_owned));
                out.persist_request =
                    Some(PersistRequest { owners: owners.collect(), ..removed_policy.request.clone() });
            }
            return false;
        }
        // `InTemplate` is not recorded here: the next command that reads the template records it.
        Some(PersistOutcome::Pending | PersistOutcome::InTemplate) => {
            out.entries.push(Entry::PersistenceRestored);
            let message = format!("restored the admission policy of revision {revision}").into();
            (RestoreState::Restored, Level::Info, message)
        }
        Some(PersistOutcome::Failed { message, policy_may_remain }) => {
            let verb = if *policy_may_remain { "may no longer be" } else { "is no longer" };
            let message = hint![
                format!("revision {revision} {verb} persisted: "),
                message,
                "; to restore it, roll out its values with --persist"
            ];
            (RestoreState::Failed, Level::Warning, message)
        }
    };
    out.events.push(Event::Notice { level, message });
    removed_policy.state = state;
    true
}

#[cfg(test)]
mod tests;
