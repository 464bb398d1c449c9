//! Reads what decides whether the pods of a namespace can be moved with `--surge`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::Client;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use serde_json::{Value, json};

use crate::cluster::ClusterError;
use crate::cluster::json_api::{core_requests, get_workload, list_items, send_json_opt};
use crate::cluster::resources::pdbs::PdbList;
use crate::cluster::resources::workloads::selects;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::refusal::SurgeFacts;
use crate::core::model::pod::POD_TEMPLATE_HASH;
use crate::core::model::workload::WorkloadRef;

pub(crate) struct SurgeReader<'a> {
    client: &'a Client,
    budgets: PdbList,
    selectors: Vec<NamedSelector>,
    /// Those that adopt any matching pod without a controller.
    controllers: Vec<NamedSelector>,
}

struct NamedSelector {
    /// `Kind name`.
    object: String,
    selector: LabelSelector,
}

impl NamedSelector {
    fn of(kind: &str, object: &Value, selector: &Value) -> Option<Self> {
        let object = format!("{kind} {}", object["metadata"]["name"].as_str()?);
        Some(Self { object, selector: serde_json::from_value(selector.clone()).ok()? })
    }
}

impl<'a> SurgeReader<'a> {
    pub(crate) async fn new(client: &'a Client, namespace: &str) -> Result<Self, ClusterError> {
        let list = async |api: &str, resource: &str| {
            let request = Request::new(format!("{api}/namespaces/{namespace}/{resource}")).list(&ListParams::default());
            let read = send_json_opt(client, request).await;
            read.map(list_items).map_err(|error| ClusterError::of(format!("cannot list {resource}"), &error))
        };

        let budgets = PdbList::list(client, namespace).await?;
        let mut selectors = Vec::new();
        for (name, selector) in budgets.selectors() {
            selectors.push(NamedSelector { object: format!("PodDisruptionBudget {name}"), selector: selector.clone() });
        }
        for service in list("/api/v1", "services").await? {
            selectors.extend(NamedSelector::of(
                "Service",
                &service,
                &json!({"matchLabels": service["spec"]["selector"]}),
            ));
        }
        for policy in list("/apis/networking.k8s.io/v1", "networkpolicies").await? {
            selectors.extend(
                pod_selectors(&policy["spec"]).filter_map(|one| NamedSelector::of("NetworkPolicy", &policy, one)),
            );
        }

        let mut controllers = Vec::new();
        for (kind, resource) in [("DaemonSet", "daemonsets"), ("ReplicaSet", "replicasets")] {
            let sets = list("/apis/apps/v1", resource).await?;
            controllers.extend(sets.iter().filter_map(|set| NamedSelector::of(kind, set, &set["spec"]["selector"])));
        }
        for controller in list("/api/v1", "replicationcontrollers").await? {
            let selector = json!({"matchLabels": controller["spec"]["selector"]});
            controllers.extend(NamedSelector::of("ReplicationController", &controller, &selector));
        }
        Ok(Self { client, budgets, selectors, controllers })
    }

    pub(crate) async fn deployment(&self, workload: &WorkloadRef) -> Result<Option<Value>, ClusterError> {
        get_workload(self.client, workload).await
    }

    /// The facts that differ between the pods of a workload.
    pub(crate) async fn facts(&self, workload: &WorkloadRef, pod: &TargetPod) -> Result<SurgeFacts, ClusterError> {
        let mut claims = Vec::new();
        for name in &pod.claims {
            let request = core_requests(workload, "persistentvolumeclaims").get(name, &GetParams::default());
            let read = send_json_opt(self.client, request).await;
            claims.extend(read.map_err(|error| ClusterError::of(format!("cannot read claim {name}"), &error))?);
        }

        let mut detached = pod.labels.clone();
        detached.remove(POD_TEMPLATE_HASH);
        let differs = |one: &&NamedSelector| selects(&one.selector, &pod.labels) != selects(&one.selector, &detached);
        let selected_by_hash = self.selectors.iter().find(differs).map(|one| one.object.clone());
        let adopter =
            self.controllers.iter().find(|one| selects(&one.selector, &detached)).map(|one| one.object.clone());
        Ok(SurgeFacts {
            adopter,
            claims,
            selected_by_hash,
            budgets: self.budgets.covering(&pod.labels),
            ..SurgeFacts::default()
        })
    }
}

/// A `NetworkPolicy` selects the pods that it protects, and their peers.
fn pod_selectors(spec: &Value) -> impl Iterator<Item = &Value> {
    let peers = |direction: &str, side: &'static str| {
        let rules = spec[direction].as_array().into_iter().flatten();
        rules.filter_map(move |rule| rule[side].as_array()).flatten()
    };
    std::iter::once(spec).chain(peers("ingress", "from")).chain(peers("egress", "to")).map(|one| &one["podSelector"])
}
