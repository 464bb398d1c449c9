//! Operators that own a workload, from its owner references. Some set pod resources from their own custom resource and
//! revert other changes on the next reconcile.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::core::model::workload::{ConflictingController, WorkloadKind, WorkloadRef, WorkloadView};

/// The owner of a workload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OperatorOwner {
    /// The API group, such as `apps.kruise.io`.
    pub group: String,
    /// Empty in a record.
    #[serde(skip)]
    pub version: String,
    pub kind: String,
    pub name: String,
    /// Where the operator takes pod resources from; `None` if its behavior is unknown.
    #[serde(rename = "writes")]
    pub resource_source: Option<ResourceSource>,
    /// It is the workload's controller, and of a kind that kapr does not itself support.
    #[serde(skip)]
    pub is_controller: bool,
}

impl fmt::Display for OperatorOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

/// The field from which an operator sets pod resources.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResourceSource {
    /// The operator's project name.
    #[serde(rename = "by")]
    pub operator: String,
    /// The field to change.
    pub field: String,
    /// The object that has the field: `Service hello`.
    #[serde(rename = "of")]
    pub object: String,
}

impl ResourceSource {
    /// A field such as `spec.resources` sets only the main container.
    pub(crate) fn sets_every_container(&self) -> bool {
        [TEMPLATE, IN_TEMPLATE, IN_NODE_SETS, IN_POD_TEMPLATE, ENTITY_OPERATOR].contains(&self.field.as_str())
    }
}

/// Kinds whose controller sets pod resources.
struct KnownOperator {
    project: &'static str,
    group: &'static str,
    kinds: &'static [&'static str],
    field: &'static str,
    /// The object that has the field, or [`ON_OWNER`].
    object: &'static str,
}

const KNATIVE: &str = "serving.knative.dev";
const STRIMZI: &str = "kafka.strimzi.io";
const TEMPLATE: &str = "spec.template.spec.containers[].resources";
const IN_TEMPLATE: &str = "the containers' resources in spec.template";
const IN_NODE_SETS: &str = "the containers' resources in spec.nodeSets[].podTemplate";
const IN_POD_TEMPLATE: &str = "the containers' resources in spec.podTemplate";
const ENTITY_OPERATOR: &str = "spec.entityOperator.topicOperator.resources and userOperator.resources";
/// A sentinel for `KnownOperator::object`: the field is on the workload's owner itself.
const ON_OWNER: &str = "";

const KNOWN_OPERATORS: [KnownOperator; 13] = [
    known(
        "OpenKruise",
        "apps.kruise.io",
        &["CloneSet", "StatefulSet", "DaemonSet", "BroadcastJob"],
        TEMPLATE,
        ON_OWNER,
    ),
    known("OpenKruise", "apps.kruise.io", &["UnitedDeployment"], IN_TEMPLATE, ON_OWNER),
    known(
        "Strimzi",
        "core.strimzi.io",
        &["StrimziPodSet"],
        "spec.resources",
        "its KafkaNodePool, KafkaConnect or KafkaMirrorMaker2",
    ),
    known("Strimzi", STRIMZI, &["Kafka"], "spec.kafka.resources", ON_OWNER),
    known(
        "Strimzi",
        STRIMZI,
        &["KafkaNodePool", "KafkaConnect", "KafkaMirrorMaker2", "KafkaBridge"],
        "spec.resources",
        ON_OWNER,
    ),
    known("CloudNativePG", "postgresql.cnpg.io", &["Cluster"], "spec.resources", ON_OWNER),
    known("CloudNativePG", "postgresql.cnpg.io", &["Pooler"], TEMPLATE, ON_OWNER),
    known("Knative", KNATIVE, &["Service", "Configuration"], TEMPLATE, ON_OWNER),
    known("Knative", KNATIVE, &["Revision"], TEMPLATE, "its Service"),
    known(
        "Prometheus Operator",
        "monitoring.coreos.com",
        &["Prometheus", "PrometheusAgent"],
        "spec.resources",
        ON_OWNER,
    ),
    known("Prometheus Operator", "monitoring.coreos.com", &["Alertmanager", "ThanosRuler"], "spec.resources", ON_OWNER),
    known("Elastic Cloud on Kubernetes", "elasticsearch.k8s.elastic.co", &["Elasticsearch"], IN_NODE_SETS, ON_OWNER),
    known("Elastic Cloud on Kubernetes", "kibana.k8s.elastic.co", &["Kibana"], IN_POD_TEMPLATE, ON_OWNER),
];

/// Strimzi's auxiliary Deployments: the name suffix, and the field of the `Kafka` that sets their resources.
const KAFKA_COMPONENTS: [(&str, &str); 3] = [
    ("-entity-operator", ENTITY_OPERATOR),
    ("-kafka-exporter", "spec.kafkaExporter.resources"),
    ("-cruise-control", "spec.cruiseControl.resources"),
];

const fn known(
    project: &'static str,
    group: &'static str,
    kinds: &'static [&'static str],
    field: &'static str,
    object: &'static str,
) -> KnownOperator {
    KnownOperator { project, group, kinds, field, object }
}

impl OperatorOwner {
    /// Reads the owner from a workload's `metadata`. Built-in controllers are ignored: a ReplicaSet's Deployment is
    /// handled separately, and a `CronJob` never changes an existing Job.
    pub fn of(meta: &Value) -> Option<Self> {
        let references = meta["ownerReferences"].as_array()?.iter().filter_map(|reference| {
            let (group, version) = reference["apiVersion"].as_str()?.split_once('/')?;
            let (kind, name) = (reference["kind"].as_str()?, reference["name"].as_str()?);
            let resource_source = find_resource_source(group, kind, name, meta);
            let is_rollout = group == WorkloadKind::Rollout.group() && kind == WorkloadKind::Rollout.name();
            let is_controller = reference["controller"] == true && !is_rollout;
            let owner = Self {
                group: group.to_owned(),
                version: version.to_owned(),
                kind: kind.to_owned(),
                name: name.to_owned(),
                resource_source,
                is_controller,
            };
            (!matches!(group, "apps" | "batch")).then_some(owner)
        });
        // Prefer a known operator to the controller reference: not every operator sets `controller: true`.
        references.max_by_key(|owner| (owner.resource_source.is_some(), owner.is_controller))
    }

    /// The custom resource itself.
    pub(crate) fn reference(&self, namespace: &str) -> Option<WorkloadRef> {
        let kind = WorkloadKind::custom(&format!("{}/{}", self.group, self.version), &self.kind)?;
        Some(WorkloadRef { kind, namespace: namespace.to_owned(), name: self.name.clone() })
    }

    pub(crate) const fn decides_template(&self) -> bool {
        self.is_controller || self.resource_source.is_some()
    }

    /// Why the workload's pods must not be resized, as the rest of a sentence that starts with the workload's name.
    pub(crate) fn managed_reason(&self) -> Option<String> {
        let ResourceSource { operator, field, object } = self.resource_source.as_ref()?;
        let (kind, name) = (&self.kind, &self.name);
        Some(format!(
            "belongs to {kind} {name}, and {operator} sets the resources of its pods: change {field} of {object}"
        ))
    }
}

fn find_resource_source(group: &str, kind: &str, name: &str, workload_meta: &Value) -> Option<ResourceSource> {
    let known = KNOWN_OPERATORS.iter().find(|known| known.group == group && known.kinds.contains(&kind))?;
    let service_label = workload_meta["labels"][format!("{KNATIVE}/service")].as_str();
    let knative_service = service_label.filter(|_| group == KNATIVE).map(|name| format!("Service {name}"));
    let owner = if known.object == ON_OWNER { format!("{kind} {name}") } else { known.object.to_owned() };
    let workload_name = workload_meta["name"].as_str().unwrap_or_default();
    let is_kafka = group == STRIMZI && kind == "Kafka";
    let component = KAFKA_COMPONENTS.iter().find(|(suffix, _)| is_kafka && workload_name.ends_with(suffix));
    Some(ResourceSource {
        operator: known.project.to_owned(),
        field: component.map_or(known.field, |(_, field)| field).to_owned(),
        object: knative_service.unwrap_or(owner),
    })
}

/// If a known operator manages the `TYPE` of a `TYPE/NAME` argument, returns its kind and the field to change instead.
pub(crate) fn operator_managed_type(resource_type: &str) -> Option<(&'static str, ResourceSource)> {
    let lower = resource_type.to_ascii_lowercase();
    let lower = if lower == "ksvc" { format!("service.{KNATIVE}") } else { lower };
    let (resource, group) = lower.split_once('.').unwrap_or((&lower, ""));
    let matches_type = |known: &KnownOperator, kind: &str| {
        let kind = kind.to_ascii_lowercase();
        let is_named = resource == kind || resource == format!("{kind}s") || resource == format!("{kind}es");
        // A bare `service` is the core Service. `group` may start with a version, as in `v1.postgresql.cnpg.io`.
        let is_in_group = if group.is_empty() { kind != "service" } else { group.ends_with(known.group) };
        is_named && is_in_group
    };
    let (known, kind) = KNOWN_OPERATORS
        .iter()
        .find_map(|known| known.kinds.iter().find(|kind| matches_type(known, kind)).map(|kind| (known, kind)))?;
    let object = if known.object == ON_OWNER { "this object" } else { known.object };
    let source =
        ResourceSource { operator: known.project.to_owned(), field: known.field.to_owned(), object: object.to_owned() };
    Some((*kind, source))
}

/// The object that owns the workload, unless it is of a built-in kind.
pub(crate) fn operator_owner(workload: &WorkloadView) -> Option<&OperatorOwner> {
    workload.conflicting_controllers.iter().find_map(|controller| match controller {
        ConflictingController::Owner(owner) => Some(owner),
        ConflictingController::Hpa { .. } | ConflictingController::Vpa { .. } => None,
    })
}

/// The custom resource whose operator decides the workload's template. Only that resource keeps new values.
pub(crate) fn controlling_operator(workload: &WorkloadView) -> Option<&OperatorOwner> {
    operator_owner(workload).filter(|owner| owner.decides_template())
}

/// The warning that an unknown owner or the cluster's provider may overwrite the template.
pub(crate) fn unknown_owner_warning(workload: &WorkloadView) -> Option<String> {
    overwrite_risk(workload).map(|risk| format!("{} {risk}", workload.reference))
}

/// That warning, as the rest of a sentence that starts with the workload's name.
pub(crate) fn overwrite_risk(workload: &WorkloadView) -> Option<String> {
    let reference = &workload.reference;
    if let Some(add_on) = workload.add_on {
        return Some(format!(
            "is an add-on ({}): its provider's next reconciliation undoes a change of its template, \
             which replaces the pods and loses the values",
            add_on.mark()
        ));
    }
    let owner = operator_owner(workload)
        .filter(|owner| owner.resource_source.is_none() && !reference.kind.has_immutable_template())?;
    let effect = if owner.is_controller { ", which replaces the pods and loses the values" } else { "" };
    Some(format!("belongs to {owner} ({}), whose controller may overwrite its template{effect}", owner.group))
}

#[cfg(test)]
mod tests;
