//! OOM kills: the limit at which they happened, and the values that give a container more.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::core::base::name_list::name_list;
use crate::core::model::pod::resize::{applied_resources, raises_memory_limit};
use crate::core::model::pod::{PodView, QosClass};
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{OomKill, RunSummary};

const MAX_LISTED_PODS: usize = 3;

/// A container's last termination, if that was an OOM kill.
pub(crate) struct LastKill {
    /// A kill without a time counts as one of now.
    pub at: Timestamp,
    /// The limit at that time, if it has been raised or restored since.
    pub earlier_limit: Option<u64>,
    /// kapr has resized the pod since, and the record of that run is gone.
    is_limit_unknown: bool,
}

impl LastKill {
    pub(crate) fn of(runs: &[RunSummary], pod: &PodView, name: &str, now: Timestamp) -> Option<Self> {
        let exit = pod.containers.get(name)?.last_termination().filter(|exit| exit.is_oom_kill())?;
        let at = exit.finished_at.unwrap_or(now);
        Some(Self {
            at,
            earlier_limit: runs.iter().find_map(|run| limit_raised_by(run, pod, name, at)),
            is_limit_unknown: runs.is_empty() && pod.is_resized_by_kapr() && pod.resized_at >= Some(at),
        })
    }

    /// Also counts a raise of the template since a pod has ended, and a later resize by another client, if the pod has
    /// more than the template. Only the time of the last resize is known, so it must be the only one.
    pub(crate) fn given_template(mut self, pod: &PodView, name: &str, workload: Option<&WorkloadView>) -> Self {
        let (Some(workload), Some(container)) = (workload, pod.containers.get(name)) else { return self };
        let in_template = workload
            .template
            .get(name)
            .and_then(|values| values.get(ResourceKey::LimitsMemory))
            .or(workload.pod_level.get(ResourceKey::LimitsMemory));
        let current = container.desired.get(ResourceKey::LimitsMemory).or(pod.pod_level.get(ResourceKey::LimitsMemory));
        let is_resized_once_since = !pod.is_resized_by_kapr()
            && pod.generation <= 2
            && pod.resized_at >= Some(self.at)
            && pod.resize_pending.is_none();

        if !pod.is_live() && current < in_template {
            self.earlier_limit = self.earlier_limit.or(current);
        } else if is_resized_once_since {
            self.earlier_limit = self.earlier_limit.or(in_template.filter(|limit| Some(*limit) < current));
        }
        self
    }

    pub(crate) fn at_current_limit(self) -> Option<Timestamp> {
        (self.earlier_limit.is_none() && !self.is_limit_unknown).then_some(self.at)
    }
}

/// The limit that the run, or its rollback, has raised since the kill.
fn limit_raised_by(run: &RunSummary, pod: &PodView, name: &str, killed_at: Timestamp) -> Option<u64> {
    let target = run.started.target.get(name)?;
    let current = applied_resources(pod.containers.get(name)?);
    // Pod status has whole seconds.
    let second = killed_at.as_second();

    if run.outcome.cause().is_some() {
        // The pods had the values before a run that undoes an earlier change.
        let is_cut_older = !run.undone_edits.is_empty();
        let was_at_cut = second <= run.ended.as_second() && (is_cut_older || second >= run.at.as_second());
        return target.get(ResourceKey::LimitsMemory).filter(|_| was_at_cut && raises_memory_limit(target, &current));
    }

    let completed = run.validated_at().unwrap_or(run.ended);
    let is_earlier = second < completed.as_second() && !run.started.is_outgrown_by(&pod.uid, name);
    let lower =
        run.values_before().filter_map(|before| before.get(name)).find(|old| raises_memory_limit(old, target))?;
    lower
        .get(ResourceKey::LimitsMemory)
        .filter(|_| is_earlier && target.get(ResourceKey::LimitsMemory) == current.get(ResourceKey::LimitsMemory))
}

/// The values that give the container at least this limit. They lower it in no pod, and keep the `QoS` class.
pub(crate) fn with_limit<'a>(
    name: &str,
    key: ResourceKey,
    limit: u64,
    pods: impl Iterator<Item = &'a PodView>,
) -> Resources {
    let mut values = Resources::default();
    values.set(key, Some(limit));

    let mut is_guaranteed = false;
    for pod in pods.filter(|pod| pod.is_live()) {
        let current = pod.containers.get(name).and_then(|container| container.desired.get(key));
        values.set(key, values.get(key).max(current));
        is_guaranteed |= pod.qos == QosClass::Guaranteed;
    }

    if is_guaranteed {
        values.requests = values.limits;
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
