//! Reads what decides whether the pods of a namespace can be moved with `--surge`.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::Client;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use kube::core::{Selector, SelectorExt as _};
use serde_json::{Value, json};

use crate::cluster::ClusterError;
use crate::cluster::json_api::{core_requests, get_workload, list_items, send_json_opt};
use crate::cluster::resources::pdbs::PdbList;
use crate::cluster::resources::quotas::quotas;
use crate::cluster::wire::convert::template_resources;
use crate::cluster::wire::partial_pod::Spec;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::creation::CreationFailure;
use crate::core::eviction::surge::pins::{NodePin, is_closed};
use crate::core::eviction::surge::route::{PlacementRule, RuleKind, SurgeFacts};
use crate::core::model::pod::POD_TEMPLATE_HASH;
use crate::core::model::workload::WorkloadRef;
use serde::Deserialize as _;

pub(crate) struct SurgeReader {
    client: Client,
    budgets: PdbList,
    selectors: Vec<NamedSelector>,
    /// Those that adopt any matching pod without a controller.
    controllers: Vec<NamedSelector>,
    replica_sets: Vec<RunningSet>,
}

/// A ReplicaSet that has replicas.
struct RunningSet {
    owner: String,
    pod_labels: BTreeMap<String, String>,
}

impl RunningSet {
    fn of(set: &Value) -> Option<Self> {
        set["spec"]["replicas"].as_u64().filter(|replicas| *replicas > 0)?;
        Some(Self {
            owner: set["metadata"]["ownerReferences"][0]["name"].as_str()?.to_owned(),
            pod_labels: serde_json::from_value(set["spec"]["template"]["metadata"]["labels"].clone()).ok()?,
        })
    }
}

struct NamedSelector {
    /// `Kind name`.
    object: String,
    selector: Selector,
}

impl NamedSelector {
    fn of(kind: &str, object: &Value, selector: &Value) -> Option<Self> {
        let object = format!("{kind} {}", object["metadata"]["name"].as_str()?);
        Some(Self { object, selector: parse_selector(selector)? })
    }
}

fn parse_selector(selector: &Value) -> Option<Selector> {
    serde_json::from_value::<LabelSelector>(selector.clone()).ok()?.try_into().ok()
}

async fn list(client: &Client, namespace: &str, api: &str, resource: &str) -> Result<Vec<Value>, ClusterError> {
    let request = Request::new(format!("{api}/namespaces/{namespace}/{resource}")).list(&ListParams::default());
    let read = send_json_opt(client, request).await;
    read.map(list_items).map_err(|error| ClusterError::of(format!("cannot list {resource}"), &error))
}

impl SurgeReader {
    pub(crate) async fn new(client: &Client, namespace: &str) -> Result<Self, ClusterError> {
        let budgets = PdbList::list(client, namespace).await?;
        let mut selectors = Vec::new();
        for (name, selector) in budgets.selectors() {
            let object = format!("PodDisruptionBudget {name}");
            selectors.extend(selector.clone().try_into().ok().map(|selector| NamedSelector { object, selector }));
        }
        for service in list(client, namespace, "/api/v1", "services").await? {
            selectors.extend(NamedSelector::of(
                "Service",
                &service,
                &json!({"matchLabels": service["spec"]["selector"]}),
            ));
        }
        for policy in list(client, namespace, "/apis/networking.k8s.io/v1", "networkpolicies").await? {
            selectors.extend(
                pod_selectors(&policy["spec"]).filter_map(|one| NamedSelector::of("NetworkPolicy", &policy, one)),
            );
        }

        let mut controllers = Vec::new();
        let mut replica_sets = Vec::new();
        for (kind, resource) in [("DaemonSet", "daemonsets"), ("ReplicaSet", "replicasets")] {
            let sets = list(client, namespace, "/apis/apps/v1", resource).await?;
            replica_sets.extend(sets.iter().filter_map(RunningSet::of));
            controllers.extend(sets.iter().filter_map(|set| NamedSelector::of(kind, set, &set["spec"]["selector"])));
        }
        for controller in list(client, namespace, "/api/v1", "replicationcontrollers").await? {
            let selector = json!({"matchLabels": controller["spec"]["selector"]});
            controllers.extend(NamedSelector::of("ReplicationController", &controller, &selector));
        }
        Ok(Self { client: client.clone(), budgets, selectors, controllers, replica_sets })
    }

    pub(crate) async fn deployment(&self, workload: &WorkloadRef) -> Result<Option<Value>, ClusterError> {
        get_workload(&self.client, workload).await
    }

    pub(crate) async fn facts(
        &self,
        workload: &WorkloadRef,
        deployment: &Value,
        pod: &TargetPod,
    ) -> Result<SurgeFacts, ClusterError> {
        let mut claims = Vec::new();
        for name in &pod.claims {
            let request = core_requests(workload, "persistentvolumeclaims").get(name, &GetParams::default());
            let read = send_json_opt(&self.client, request).await;
            claims.extend(read.map_err(|error| ClusterError::of(format!("cannot read claim {name}"), &error))?);
        }

        let mut detached = pod.labels.clone();
        detached.remove(POD_TEMPLATE_HASH);
        let differs = |one: &&NamedSelector| one.selector.matches(&pod.labels) != one.selector.matches(&detached);
        let selected_by_hash = self.selectors.iter().find(differs).map(|one| one.object.clone());
        let adopter = self.controllers.iter().find(|one| one.selector.matches(&detached)).map(|one| one.object.clone());
        let spec = &deployment["spec"];
        Ok(SurgeFacts {
            strategy: spec["strategy"].clone(),
            replicas: spec["replicas"].as_u64().unwrap_or(1),
            rules: self.placement_rules(&spec["template"]["spec"], workload, &detached),
            adopter,
            claims,
            selected_by_hash,
            budgets: self.budgets.covering(&pod.labels),
            ..SurgeFacts::default()
        })
    }
    /// The nodes to which a pod spec is pinned, if all are cordoned or being emptied. An unreadable node may take pods.
    pub(crate) async fn closed_pins(&self, spec: &Value, emptied: &[String]) -> Option<Vec<String>> {
        let pins = NodePin::all_of(spec)?;
        for pin in pins.iter().filter(|pin| !emptied.contains(&pin.name)) {
            let selector = format!("{}={}", pin.key, pin.name);
            let all = ListParams::default();
            let selected = if pin.is_label() { all.labels(&selector) } else { all.fields(&selector) };
            let nodes =
                list_items(send_json_opt(&self.client, Request::new("/api/v1/nodes").list(&selected)).await.ok()?);
            if !nodes.iter().all(|node| is_closed(node, emptied)) {
                return None;
            }
        }
        Some(pins.into_iter().map(|pin| pin.name).collect())
    }

    /// The required rules of a pod spec that count a detached pod with these labels.
    fn placement_rules(
        &self,
        spec: &Value,
        workload: &WorkloadRef,
        labels: &BTreeMap<String, String>,
    ) -> Vec<PlacementRule> {
        let mut rules = Vec::new();
        for spread in spec["topologySpreadConstraints"].as_array().into_iter().flatten() {
            if spread["whenUnsatisfiable"] == "DoNotSchedule" && !has_item(&spread["matchLabelKeys"], POD_TEMPLATE_HASH)
            {
                rules.extend(self.placement_rule(RuleKind::Spread, spread, workload, labels));
            }
        }

        let terms = &spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        for term in terms.as_array().into_iter().flatten() {
            if term["namespaces"][0].is_null()
                || has_item(&term["namespaces"], &workload.namespace)
                || term["namespaceSelector"].is_object()
            {
                rules.extend(self.placement_rule(RuleKind::AntiAffinity, term, workload, labels));
            }
        }
        rules
    }

    fn placement_rule(
        &self,
        kind: RuleKind,
        rule: &Value,
        workload: &WorkloadRef,
        labels: &BTreeMap<String, String>,
    ) -> Option<PlacementRule> {
        let selector = parse_selector(&rule["labelSelector"]).filter(|selector| selector.matches(labels))?;
        let is_shared =
            self.replica_sets.iter().any(|set| set.owner != workload.name && selector.matches(&set.pod_labels));
        Some(PlacementRule { kind, topology_key: rule["topologyKey"].as_str()?.to_owned(), is_shared })
    }
}

fn has_item(list: &Value, item: &str) -> bool {
    list.as_array().is_some_and(|items| items.iter().any(|one| one == item))
}

/// The API server's reason, if the ReplicaSet is known to fail at creating pods.
pub(crate) async fn creation_failure(client: &Client, namespace: &str, replica_set: &str) -> Option<CreationFailure> {
    let request = Request::new(format!("/apis/apps/v1/namespaces/{namespace}/replicasets"))
        .get(replica_set, &GetParams::default());
    let set = send_json_opt(client, request).await.ok()??;
    let failure = set["status"]["conditions"]
        .as_array()?
        .iter()
        .find(|one| one["reason"] == "FailedCreate" && one["status"] == "True")?;
    let spec = Spec::deserialize(&set["spec"]["template"]["spec"]).ok()?;
    Some(CreationFailure {
        message: failure["message"].as_str()?.to_owned(),
        template: template_resources(&spec),
        quotas: quotas(client, namespace).await.unwrap_or_default(),
    })
}

/// A `NetworkPolicy` selects the pods that it protects, and their peers.
fn pod_selectors(spec: &Value) -> impl Iterator<Item = &Value> {
    let peers = |direction: &str, side: &'static str| {
        let rules = spec[direction].as_array().into_iter().flatten();
        rules.filter_map(move |rule| rule[side].as_array()).flatten()
    };
    std::iter::once(spec).chain(peers("ingress", "from")).chain(peers("egress", "to")).map(|one| &one["podSelector"])
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::protected_pods(json!({"podSelector": "web"}))]
    #[case::ingress_peer(json!({"ingress": [{"from": [{"podSelector": "web"}]}]}))]
    #[case::egress_peer(json!({"egress": [{"to": [{"podSelector": "web"}]}]}))]
    fn every_pod_selector_of_a_network_policy_counts(#[case] spec: Value) {
        assert!(pod_selectors(&spec).any(|selector| selector == "web"));
    }
}
