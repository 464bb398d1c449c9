//! The earlier pod templates of a workload, from its ReplicaSets or `ControllerRevision`s.

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::ListParams;
use kube::{Api, Client};
use serde::Deserialize as _;

use super::workloads::{is_owned_by, revision_number};
use crate::cluster::KubeCluster;
use crate::cluster::wire::convert::template_resources;
use crate::cluster::wire::partial_pod::Spec;
use crate::cluster::wire::partial_workload::{Status, api};
use crate::core::early_deploy::EarlierTemplates;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadKind, WorkloadView};

/// Argo Rollouts numbers its ReplicaSets with this annotation.
const ROLLOUT_REVISION: &str = "rollout.argoproj.io/revision";

struct Revision {
    number: u64,
    template: ContainerResources,
}

impl KubeCluster {
    pub(crate) async fn earlier_templates(&self, workload: &WorkloadView) -> EarlierTemplates {
        let mut revisions = match workload.reference.kind {
            WorkloadKind::Deployment | WorkloadKind::Rollout => of_replica_sets(&self.read, workload).await?,
            WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => of_controller(&self.read, workload).await?,
            // A deploy does not replace their pods.
            WorkloadKind::ReplicaSet | WorkloadKind::Job => return Some(Vec::new()),
        };
        revisions.sort_by_key(|revision| revision.number);
        // The controller may not have made a revision of the current template yet.
        let current = revisions.pop_if(|newest| newest.template == workload.template);
        if revisions.is_empty() && current.is_some_and(|current| current.number > 1) {
            return None;
        }
        Some(revisions.into_iter().rev().map(|revision| revision.template).collect())
    }
}

async fn of_replica_sets(client: &Client, workload: &WorkloadView) -> Option<Vec<Revision>> {
    let api = api::<Status>(client, WorkloadKind::ReplicaSet, &workload.reference.namespace);
    let sets = api.list(&ListParams::default().labels(&workload.selector)).await.ok()?;
    let owned = sets.items.iter().filter(|set| is_owned_by(&set.metadata, &workload.uid));
    let revisions = owned.map(|set| {
        let annotation = set.metadata.annotations.as_ref().and_then(|all| all.get(ROLLOUT_REVISION));
        let number = annotation.and_then(|text| text.parse().ok()).unwrap_or_else(|| revision_number(&set.metadata));
        Some(Revision { number, template: template_resources(set.spec.template.as_ref()?.spec.as_ref()?) })
    });
    revisions.collect()
}

async fn of_controller(client: &Client, workload: &WorkloadView) -> Option<Vec<Revision>> {
    let api = Api::<ControllerRevision>::namespaced(client.clone(), &workload.reference.namespace);
    let listed = api.list(&ListParams::default().labels(&workload.selector)).await.ok()?;
    let owned = listed.items.iter().filter(|revision| is_owned_by(&revision.metadata, &workload.uid));
    let revisions = owned.map(|revision| {
        let spec = Spec::deserialize(&revision.data.0["spec"]["template"]["spec"]).ok()?;
        Some(Revision { number: u64::try_from(revision.revision?).ok()?, template: template_resources(&spec) })
    });
    revisions.collect()
}
