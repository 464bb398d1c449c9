//! The pod templates that a workload has had, from its ReplicaSets or `ControllerRevision`s.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::{ListParams, ObjectMeta};
use kube::{Api, Client};
use serde::Deserialize as _;

use super::workloads::{is_owned_by, revision_number};
use crate::cluster::api_time::from_api;
use crate::cluster::wire::convert::template_resources;
use crate::cluster::wire::partial_pod::Spec;
use crate::cluster::wire::partial_workload::PartialWorkload;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::template_revision::TemplateRevision;

/// Argo Rollouts numbers its ReplicaSets with this annotation.
const ROLLOUT_REVISION: &str = "rollout.argoproj.io/revision";

/// A ReplicaSet or a `ControllerRevision`.
#[derive(Clone)]
pub(super) struct StoredTemplate {
    number: u64,
    template: ContainerResources,
    created: Option<Timestamp>,
    last_written: Option<Timestamp>,
    is_replica_set: bool,
    /// The numbers that a ReplicaSet has had before, oldest first.
    earlier_numbers: Vec<u64>,
}

impl StoredTemplate {
    fn new(meta: &ObjectMeta, number: u64, spec: &Spec, is_replica_set: bool) -> Self {
        let writes = meta.managed_fields.iter().flatten().filter_map(|entry| Some(from_api(entry.time.as_ref()?.0)));
        let created = meta.creation_timestamp.as_ref().map(|time| from_api(time.0));
        let history = meta.annotations.iter().flatten().filter(|(key, _)| key.ends_with("/revision-history"));
        let earlier_numbers = history.flat_map(|(_, list)| list.split(',')).filter_map(|text| text.parse().ok());
        Self {
            number,
            template: template_resources(spec),
            created,
            last_written: writes.max(),
            is_replica_set,
            earlier_numbers: earlier_numbers.collect(),
        }
    }

    pub(super) fn of_replica_set(set: &PartialWorkload) -> Option<Self> {
        let number = replica_set_revision(&set.metadata);
        Some(Self::new(&set.metadata, number, set.spec.template.as_ref()?.spec.as_ref()?, true))
    }

    pub(super) fn of_controller_revision(revision: &ControllerRevision) -> Option<Self> {
        let spec = Spec::deserialize(&revision.data.0["spec"]["template"]["spec"]).ok()?;
        Some(Self::new(&revision.metadata, u64::try_from(revision.revision?).ok()?, &spec, false))
    }

    /// A return to an earlier template reuses its object, and gives it a new number. A `ControllerRevision` is written
    /// only for that. A ReplicaSet is also written when it scales, but its predecessor was last written as it scaled down.
    fn released(&self, earlier: &[Self]) -> Option<Timestamp> {
        if !self.is_replica_set {
            return self.last_written.or(self.created);
        }
        match earlier.last() {
            Some(predecessor) if self.is_reused(earlier) => predecessor.last_written,
            Some(_) | None => self.created,
        }
    }

    fn is_reused(&self, earlier: &[Self]) -> bool {
        !self.earlier_numbers.is_empty() || earlier.iter().any(|other| other.created > self.created)
    }
}

/// Its number in the history of its Deployment or Rollout.
pub(super) fn replica_set_revision(meta: &ObjectMeta) -> u64 {
    let annotation = meta.annotations.as_ref().and_then(|all| all.get(ROLLOUT_REVISION));
    annotation.and_then(|text| text.parse().ok()).unwrap_or_else(|| revision_number(meta))
}

/// Oldest first. `None` if one of them could not be read.
pub(super) fn in_order(stored: impl Iterator<Item = Option<StoredTemplate>>) -> Option<Vec<TemplateRevision>> {
    let mut stored = stored.collect::<Option<Vec<_>>>()?;
    stored.sort_by_key(|one| one.number);
    let revisions = stored.iter().enumerate().map(|(index, one)| TemplateRevision {
        number: one.number,
        since: one.released(&stored[..index]),
        first_released: if one.is_reused(&stored[..index]) { one.created } else { None },
        template: one.template.clone(),
    });
    let mut revisions = revisions.collect::<Vec<_>>();

    revisions.extend(stored.iter().flat_map(|one| earlier_returns(one, &stored)));
    revisions.sort_by_key(|revision| revision.number);
    Some(revisions)
}

/// The returns to a template before its last one. Without them, the revisions on both sides would look consecutive.
fn earlier_returns<'a>(one: &'a StoredTemplate, all: &'a [StoredTemplate]) -> impl Iterator<Item = TemplateRevision> {
    one.earlier_numbers.iter().skip(1).filter_map(|&number| {
        let predecessor = all.iter().rfind(|other| other.number < number)?;
        let since = predecessor.last_written;
        Some(TemplateRevision { number, since, first_released: None, template: one.template.clone() })
    })
}

/// Those of a StatefulSet or DaemonSet. `None` if they cannot be listed.
pub(super) async fn controller_revisions(client: &Client, workload: &WorkloadView) -> Option<Vec<ControllerRevision>> {
    let api = Api::<ControllerRevision>::namespaced(client.clone(), &workload.reference.namespace);
    let mut listed = api.list(&ListParams::default().labels(&workload.selector)).await.ok()?.items;
    listed.retain(|revision| is_owned_by(&revision.metadata, &workload.uid));
    Some(listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Option<Timestamp> {
        Timestamp::from_second(second).ok()
    }

    fn set(number: u64, created: i64, last_written: i64) -> StoredTemplate {
        StoredTemplate {
            number,
            template: ContainerResources::new(),
            created: at(created),
            last_written: at(last_written),
            is_replica_set: true,
            earlier_numbers: Vec::new(),
        }
    }

    #[test]
    fn a_reused_replica_set_is_dated_by_the_end_of_its_predecessor() {
        let revisions = in_order([set(3, 10, 90), set(2, 20, 30)].into_iter().map(Some)).unwrap();
        assert_eq!(revisions.iter().map(|revision| revision.since).collect::<Vec<_>>(), [at(20), at(30)]);
    }

    #[test]
    fn each_return_to_a_template_is_a_revision() {
        let reused = StoredTemplate { earlier_numbers: vec![1, 3], ..set(5, 10, 90) };

        let revisions = in_order([reused, set(2, 20, 30), set(4, 40, 50)].into_iter().map(Some)).unwrap();

        let dates = revisions.iter().map(|revision| (revision.number, revision.since)).collect::<Vec<_>>();
        assert_eq!(dates, [(2, at(20)), (3, at(30)), (4, at(40)), (5, at(50))]);
    }
}
