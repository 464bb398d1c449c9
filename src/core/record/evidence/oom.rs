//! OOM kills: the limit at which they happened, and the values that give a container more.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::core::base::name_list::name_list;
use crate::core::model::pod::{PodView, QosClass};
use crate::core::model::resize::{applied_resources, raises_memory_limit};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::record::journal::{OomKill, RunSummary};

const MAX_LISTED_PODS: usize = 3;

/// The time of the container's last termination, if that was an OOM kill and none of the `runs` has raised the limit
/// since. A kill without a time counts as one of `now`.
pub(crate) fn kill_at_current_limit(
    runs: &[RunSummary],
    pod: &PodView,
    name: &str,
    now: Timestamp,
) -> Option<Timestamp> {
    let container = pod.containers.get(name)?;
    let exit = container.last_termination().filter(|exit| exit.is_oom_kill())?;
    let killed_at = exit.finished_at.unwrap_or(now);
    let current = applied_resources(container);

    // Pod status has whole seconds.
    let second = killed_at.as_second();
    let has_raised_since = |run: &RunSummary| {
        let Some(target) = run.started.target.get(name) else { return false };
        if run.outcome.cause().is_some() {
            // The pods had the values before a run that undoes an earlier change.
            let is_cut_older = !run.undone_edits.is_empty();
            let was_at_cut = second <= run.ended.as_second() && (is_cut_older || second >= run.at.as_second());
            return was_at_cut && raises_memory_limit(target, &current);
        }
        let was_lower =
            |before: &ContainerResources| before.get(name).is_some_and(|old| raises_memory_limit(old, target));
        let has_raised = target.limits.memory == current.limits.memory && run.values_before().any(was_lower);
        let completed = run.validated_at().unwrap_or(run.ended);
        has_raised && second < completed.as_second() && !run.started.is_outgrown_by(&pod.uid, name)
    };
    (!runs.iter().any(has_raised_since)).then_some(killed_at)
}

/// The values that give the container at least this memory limit. They lower it in no pod, and keep the `QoS` class.
pub(crate) fn with_memory_limit<'a>(name: &str, limit: u64, pods: impl Iterator<Item = &'a PodView>) -> Resources {
    let mut values = Resources::default();
    values.set(ResourceKey::LimitsMemory, Some(limit));
    let mut is_guaranteed = false;
    for pod in pods.filter(|pod| pod.is_live()) {
        let current = pod.containers.get(name).and_then(|container| container.desired.limits.memory);
        values.limits.memory = values.limits.memory.max(current);
        is_guaranteed |= pod.qos == QosClass::Guaranteed;
    }
    if is_guaranteed {
        values.requests.memory = values.limits.memory;
    }
    values
}

impl OomKill {
    /// `OOM-killed at the old limit of 64Mi`.
    pub(crate) fn phrase(&self) -> String {
        let which = if self.is_at_new_limit { "new" } else { "old" };
        format!("OOM-killed at the {which} limit of {}", ResourceKey::LimitsMemory.display(self.limit))
    }
}

/// One sentence for each container and limit.
pub(crate) fn describe_kills<'a>(kills: impl IntoIterator<Item = &'a OomKill>) -> Vec<String> {
    let mut pods_by_event = BTreeMap::<String, Vec<&str>>::new();
    for kill in kills {
        let event = format!("container {} was {}", kill.container, kill.phrase());
        pods_by_event.entry(event).or_default().push(&kill.pod);
    }
    pods_by_event.into_iter().map(|(event, pods)| format!("{event} in {}", name_list(pods, MAX_LISTED_PODS))).collect()
}
