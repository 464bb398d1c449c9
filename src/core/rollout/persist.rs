//! The persistence phase of a run: persists validated values, and restores the previous policy on rollback.

use std::collections::BTreeSet;

use super::event::{Event, Level};
use super::observation::{Observation, WorkloadSighting};
use super::outcome::Ending;
use super::step::{Out, Rollout, warning};
use crate::core::journal::{Entry, Fate};
use crate::core::persist::{Kept, Order};

/// The run's ending, the journal entry and the user notice for a persistence result.
pub(super) fn outcome(rollout: &Rollout, kept: &Kept) -> (Ending, Option<Entry>, Option<Event>) {
    match kept {
        Kept::Waiting => (Ending::ValidatedAwaitingPersistence, None, None),
        Kept::Carried => {
            let revision = rollout.run.started.revision.clone();
            (Ending::Persisted, Some(Entry::Persisted { revision }), None)
        }
        // Only occurs with adopt.
        Kept::Template(_) => (Ending::ValidatedWithoutPersistence, None, None),
        Kept::Failed { message, left } => {
            let told = warning(format!("the values are not persisted: {message}"));
            (Ending::ValidatedWithoutPersistence, (!left).then_some(Entry::PersistenceCleared), Some(told))
        }
    }
}

pub(super) fn order(rollout: &Rollout, observation: &Observation<'_>) -> Order {
    let started = &rollout.run.started;
    let taken = rollout.run.intents.iter().filter(|(_, intent)| matches!(intent.fate, Fate::Taken { .. }));
    let owner = |uid| Some(observation.pods.get(uid)?.owner_uid.as_deref()?.to_owned());
    let owners = taken.filter_map(|(uid, _)| owner(uid)).collect::<BTreeSet<_>>();
    let baselines = rollout.run.baseline_blocks();
    Order { owners, ..Order::of(&rollout.workload, started, &rollout.run.by, &baselines) }
}

/// An earlier run's policy that this run removed.
#[derive(Clone, Debug)]
pub(super) struct Displaced {
    pub order: Order,
    pub stands: Stands,
}

/// Progress in restoring that policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stands {
    Away,
    Ordered,
    Back,
    /// Restoring failed.
    Lost,
}

impl Displaced {
    pub const fn is_due(&self) -> bool {
        matches!(self.stands, Stands::Away | Stands::Ordered)
    }
}

/// Restores the displaced policy during a rollback. Returns `true` once nothing is left to restore.
pub(super) fn is_restored(rollout: &mut Rollout, observation: &Observation<'_>, out: &mut Out) -> bool {
    let Some(displaced) = rollout.displaced.as_mut().filter(|displaced| displaced.is_due()) else { return true };
    if let WorkloadSighting::Gone(_) = observation.workload {
        return true;
    }
    let revision = &displaced.order.revision;
    let (stands, level, message) = match &observation.kept {
        None | Some(Kept::Template(_)) => {
            if std::mem::replace(&mut displaced.stands, Stands::Ordered) == Stands::Away {
                let owners = observation.pods.values().filter_map(|pod| pod.owner_uid.as_deref().map(str::to_owned));
                out.order = Some(Order { owners: owners.collect(), ..displaced.order.clone() });
            }
            return false;
        }
        // If the values reached the template meanwhile, the next command that observes this records it.
        Some(Kept::Waiting | Kept::Carried) => {
            out.entries.push(Entry::PersistenceRestored);
            let message = format!("restored the admission policy of revision {revision}");
            (Stands::Back, Level::Info, message)
        }
        Some(Kept::Failed { message, left }) => {
            let is = if *left { "may no longer be" } else { "is no longer" };
            let message = format!(
                "revision {revision} {is} persisted: {message}; to restore it, roll out its values with --persist"
            );
            (Stands::Lost, Level::Warning, message)
        }
    };
    out.events.push(Event::Notice { level, message });
    displaced.stands = stands;
    true
}

#[cfg(test)]
#[path = "persist_tests.rs"]
mod tests;
