//! The pods of a run: previous values, current values and restarts.

use std::collections::BTreeMap;

use super::account::Wanted;
use crate::core::health::{Restarts, restarts};
use crate::core::journal::{Fate, Intent, Run};
use crate::core::persist::Delivery;
use crate::core::pod::{PodUid, PodView};
use crate::core::resources::ContainerResources;

/// The live state of a workload at report time.
#[derive(Clone, PartialEq, Debug)]
pub enum Live {
    Seen {
        template: ContainerResources,
        /// The tool that manages its manifest.
        delivery: Option<Delivery>,
        pods: BTreeMap<PodUid, PodView>,
    },
    /// The workload was deleted.
    Gone,
    /// The read error.
    Unread(String),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Pods {
    /// The pods of the last run, ordered by step.
    Listed(Vec<PodRow>),
    /// For earlier runs, the record keeps only the count.
    Counted(usize),
}

#[derive(Clone, PartialEq, Debug)]
pub struct PodRow {
    pub name: Box<str>,
    pub fate: Fate,
    /// Millicores or bytes, in the order of the target values; `None` if unset.
    pub before: Vec<Option<u64>>,
    pub now: Now,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Now {
    Seen {
        /// Actual values, in the order of the target values; `None` if unset or not reported.
        values: Vec<Option<u64>>,
        /// Container restarts since the run selected the pod.
        restarts: u32,
    },
    Gone,
    Unread,
}

pub(super) fn listed(run: &Run, wanted: &[Wanted], live: &Live) -> Vec<PodRow> {
    let row = |(uid, intent): (&PodUid, &Intent)| PodRow {
        name: intent.name.clone(),
        fate: intent.fate,
        before: wanted.iter().map(|one| intent.baseline.get(&one.container)?.get(one.key)).collect(),
        now: match live {
            Live::Seen { pods, .. } => pods.get(uid).map_or(Now::Gone, |pod| now(pod, &intent.restarts, wanted)),
            Live::Gone => Now::Gone,
            Live::Unread(_) => Now::Unread,
        },
    };
    let mut rows = run.intents.iter().map(row).collect::<Vec<_>>();
    rows.sort_by(|a, b| (step(a.fate), &a.name).cmp(&(step(b.fate), &b.name)));
    rows
}

/// The zero-based step that selected the pod. Excluded pods sort last.
const fn step(fate: Fate) -> usize {
    match fate {
        Fate::Taken { step } => step,
        Fate::Released | Fate::Skipped | Fate::Evicted | Fate::Foreign => usize::MAX,
    }
}

fn now(pod: &PodView, before: &Restarts, wanted: &[Wanted]) -> Now {
    let count = |restarts: &Restarts| restarts.values().fold(0_u32, |all, count| all.saturating_add(*count));
    Now::Seen { values: values(pod, wanted), restarts: count(&restarts(pod)).saturating_sub(count(before)) }
}

fn values(pod: &PodView, wanted: &[Wanted]) -> Vec<Option<u64>> {
    let value = |one: &Wanted| pod.containers.get(one.container.as_str())?.actual?.get(one.key);
    wanted.iter().map(value).collect()
}

/// The number of current pods, and of those without the target values.
pub(super) fn without(pods: &BTreeMap<PodUid, PodView>, wanted: &[Wanted]) -> (usize, usize) {
    let target = wanted.iter().map(|one| Some(one.value)).collect::<Vec<_>>();
    (pods.len(), pods.values().filter(|pod| values(pod, wanted) != target).count())
}
