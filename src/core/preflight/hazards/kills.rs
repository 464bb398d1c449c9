//! The OOM kills in pod status that speak against a lowered memory limit.

use jiff::Timestamp;

use super::{Evidence, Facts};

use crate::core::model::pod::PodView;
use crate::core::model::resources::{Setting, Slot};
use crate::core::record::evidence::last_kill::LastKill;

struct Kill<'a> {
    pod: &'a PodView,
    limit: u64,
    is_new: bool,
}

/// Whether the pod's status has an OOM kill after this time. Without a time, any kill counts.
pub(crate) fn was_killed_since(pod: &PodView, since: Option<Timestamp>) -> bool {
    pod.containers.iter().any(|(name, _)| killed_at(pod, name) > since)
}

/// When the container was last OOM-killed, if its status says so.
pub(super) fn killed_at(pod: &PodView, container: &str) -> Option<Timestamp> {
    pod.containers.get(container)?.last_termination().filter(|exit| exit.is_oom_kill())?.finished_at
}

/// The new kills if there are any, and of those the ones at the highest limit.
pub(super) fn find(limit: &Setting, facts: &Facts<'_>) -> Option<Evidence> {
    let kills = facts.pods.iter().filter_map(|pod| kill_against(limit, pod, facts)).collect::<Vec<_>>();
    let worst = kills.iter().max_by_key(|kill| (kill.is_new, kill.limit))?;

    let alike = kills.iter().filter(|kill| kill.is_new == worst.is_new && kill.limit == worst.limit);
    let mut pods = alike.map(|kill| kill.pod.name.clone()).collect::<Vec<_>>();
    pods.sort();
    Some(Evidence::Killed { pods, limit: worst.limit, is_new: worst.is_new })
}

fn kill_against<'a>(new_limit: &Setting, pod: &'a PodView, facts: &Facts<'_>) -> Option<Kill<'a>> {
    let container = &new_limit.slot.container;
    let limit = limit_at_kill(&new_limit.slot, pod, facts).filter(|limit| *limit >= new_limit.amount)?;

    let confirmed = facts.seen.filter(|seen| seen.is_confirmed).map(|seen| &seen.amounts);
    let is_unseen = confirmed.is_some_and(|confirmed| killed_at(pod, container) > confirmed.last_kill);
    let is_new = is_unseen && limit > new_limit.amount;
    let is_rechecked = facts.rechecked.iter().any(|known| known.pod == pod.name && known.container == *container);
    (is_new || !is_rechecked).then_some(Kill { pod, limit, is_new })
}

/// `None` without a kill, or without a known limit.
fn limit_at_kill(slot: &Slot, pod: &PodView, facts: &Facts<'_>) -> Option<u64> {
    let kill = LastKill::of(facts.runs, pod, &slot.container, Some(facts.workload), facts.now)?;
    kill.highest_limit()
}
