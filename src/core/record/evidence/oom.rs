//! OOM kills in messages, and the values that give a container more.

use std::collections::BTreeMap;

use crate::core::base::name_list::name_list;
use crate::core::model::pod::{PodView, QosClass};
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::record::journal::OomKill;

const MAX_LISTED_PODS: usize = 3;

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
